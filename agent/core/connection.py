"""Registers the agent with the leader, and shuts the agent down."""

from trimast.agent.core import effects as fx
from trimast.agent.core.effects import AgentEffect, ExitAgent
from trimast.agent.core.events import LinkClosed, LinkOpened, StopRequested
from trimast.agent.core.executors.shutdown import shut_down
from trimast.agent.core.log_effects import LogRegistered
from trimast.agent.core.records import AgentRegistered
from trimast.agent.core.state import AgentState, IdWritten, Link, PendingStop, Stamps
from trimast.agent.core.tasks.kill import grace_of, kill_task, revoke
from trimast.agent.core.tasks.reports import resend_all, write_everything
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import write
from trimast.model import agent_link
from trimast.model.agent import HeldTask, inventory_digest
from trimast.model.agent_link import Welcome
from trimast.model.jobs.choices import KILL_GRACE_S
from trimast.model.jobs.info import JOBS


def on_link_opened(state: AgentState, event: LinkOpened, now_ms: int) -> list[fx.AgentEffect]:
    link_timeout_ms = state.rules.link_timeout_ms
    state.link = Link(event.link_id, last_message_ms=now_ms, link_timeout_ms=link_timeout_ms)
    state.timers.set(Timer(TimerKind.MASTER_TIMEOUT), now_ms + link_timeout_ms)
    digest = inventory_digest(inventory(state))
    is_short = bool(state.launch_obstacle)
    return [
        agent_link.Hello(
            link_id=event.link_id,
            agent_id=state.agent_id,
            info=state.info,
            digest=digest,
            epoch_seen=state.epoch_seen,
            is_short_of_space=is_short,
            can_bridge=state.rules.can_bridge,
            volume_roots=state.rules.volume_roots,
            broken_gpus=state.broken_gpus,
            stall=state.stall,
        )
    ]


def on_link_closed(state: AgentState, event: LinkClosed) -> list[fx.AgentEffect]:
    if state.link is None or state.link.link_id != event.link_id:
        return []  # The agent itself has closed it.
    return _reconnect(state)


def on_welcome(state: AgentState, order: Welcome, epoch: int, now_ms: int) -> list[fx.AgentEffect]:
    link = state.link
    assert link is not None
    if state.agent_id not in {None, order.agent_id}:
        # The tasks, sandboxes and reports here belong to the agent with the recorded id.
        return close_link(state, f"registered as {order.agent_id}, but this is {state.agent_id}")
    effects: list[fx.AgentEffect] = []
    is_new = state.agent_id is None
    if is_new:
        state.agent_id = order.agent_id
        consequences = []
        if order.send_inventory:
            consequences.append(IdWritten(link.link_id))
        effects.append(write(state, [AgentRegistered(order.agent_id)], consequences))
    link.master_id = order.master_id
    link.link_timeout_ms = order.link_timeout_ms
    link.next_ping_ms = order.ping_ms
    state.timers.set(Timer(TimerKind.MASTER_TIMEOUT), now_ms + order.link_timeout_ms)
    effects.append(LogRegistered(order.agent_id, order.master_id, epoch, order.distrusted))
    # A new agent sends its inventory in `on_id_written`, once its id is durable.
    if order.send_inventory and not is_new:
        effects.append(agent_link.Inventory(link.link_id, inventory(state)))
    return effects + resend_all(state, now_ms)


def on_id_written(state: AgentState, written: IdWritten) -> list[fx.AgentEffect]:
    """Send the inventory now that the agent id is on disk. The master may then send tasks."""
    if state.link is None or state.link.link_id != written.link_id:
        return []
    return [agent_link.Inventory(written.link_id, inventory(state))]


def on_master_timeout(state: AgentState, now_ms: int) -> list[fx.AgentEffect]:
    """Close the link if the master is unresponsive.

    The timer is not reset for every message, so it may fire early.
    """
    link = state.link
    if link is None:
        return []
    idle_ms = now_ms - link.last_message_ms
    # In a large cluster, the time between two pings may exceed the link timeout.
    timeout_ms = max(link.link_timeout_ms, link.next_ping_ms + link.link_timeout_ms // 2)
    if idle_ms < timeout_ms:
        state.timers.set(Timer(TimerKind.MASTER_TIMEOUT), link.last_message_ms + timeout_ms)
        return []
    return close_link(state, f"the master has been unresponsive for {idle_ms} ms")


def close_link(state: AgentState, reason: str) -> list[fx.AgentEffect]:
    assert state.link is not None
    return [fx.CloseLink(state.link.link_id, reason), *_reconnect(state)]


def inventory(state: AgentState) -> tuple[HeldTask, ...]:
    return tuple(
        HeldTask(task.key.framework_id, task.key.task_id, task.fence)
        for task in state.tasks.values()
    )


def _reconnect(state: AgentState) -> list[fx.AgentEffect]:
    state.link = None
    state.held_orders.clear()
    state.timers.cancel(Timer(TimerKind.MASTER_TIMEOUT))
    return [fx.OpenLink(epoch_min=state.epoch_seen)]


GIVE_UP_AFTER_MS = 5_000
"""The time beyond the grace period after which the agent exits even if a process or disk hangs."""


def on_stop_requested(
    state: AgentState, event: StopRequested, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    if event.end_tasks:
        reason = "asked to stop and to terminate its tasks"
    else:
        reason = "asked to stop"
    return begin_stopping(
        state, stamps, now_ms, exit_code=0, reason=reason, end_tasks=event.end_tasks
    )


def begin_stopping(
    state: AgentState, stamps: Stamps, now_ms: int, *, exit_code: int, reason: str, end_tasks: bool
) -> list[AgentEffect]:
    """Begin a graceful shutdown.

    Args:
        end_tasks: False to leave the tasks running.
    """
    if state.stopping is not None:
        return []
    ending = (task for task in state.tasks.values() if end_tasks and task.is_live)
    grace_ms = max([state.rules.kill_grace_ms, *(_stop_grace_ms(state, task) for task in ending)])
    give_up_ms = now_ms + grace_ms + state.rules.stop_flush_ms + GIVE_UP_AFTER_MS
    state.stopping = PendingStop(exit_code, reason, end_tasks, give_up_ms)
    state.timers.set(Timer(TimerKind.STOP), give_up_ms)
    effects: list[AgentEffect] = []
    for executor in list(state.executors.values()):
        if end_tasks or executor.metadata.ends_with_agent:
            effects += shut_down(state, executor, now_ms, reports_killed=False)
    for task in list(state.tasks.values()):
        if task.metadata.executor_id is not None and task.phase is not Phase.ACCEPTED:
            continue  # The task terminates with its executor.
        if task.is_live and (end_tasks or task.metadata.ends_with_agent):
            grace_ms = _stop_grace_ms(state, task)
            effects += kill_task(state, task, grace_ms, stamps, now_ms, reports_killed=False)
        elif task.is_live and task.predecessor is not None:
            effects += revoke(state, task, stamps)
    return effects


def _stop_grace_ms(state: AgentState, task: Task) -> int:
    """Return a task's grace period when the agent stops. No task may delay that for long."""
    if task.key.framework_id != JOBS:
        return state.rules.kill_grace_ms
    return min(grace_of(state, task), max(state.rules.kill_grace_ms, KILL_GRACE_S * 1000))


def continue_stopping(state: AgentState, now_ms: int) -> list[AgentEffect]:
    """Exit once nothing is pending. This is called after every event."""
    stopping = state.stopping
    if stopping is None or stopping.is_done:
        return []
    is_late = now_ms >= stopping.give_up_ms
    if not is_late:
        if any(_is_awaited(stopping, task) for task in state.tasks.values()):
            return []
        if stopping.flush_until_ms is None:
            stopping.flush_until_ms = now_ms + state.rules.stop_flush_ms
            state.timers.set(Timer(TimerKind.STOP), stopping.flush_until_ms)
        effects = write_everything(state)
        if state.unwritten:
            # Reports that are not sent by then are sent after a restart.
            state.timers.set(Timer(TimerKind.STOP), stopping.give_up_ms)
            return effects
        if stopping.end_tasks and state.tasks and now_ms < stopping.flush_until_ms:
            state.timers.set(Timer(TimerKind.STOP), stopping.flush_until_ms)
            return []
    stopping.is_done = True
    state.timers.cancel(Timer(TimerKind.STOP))
    return [ExitAgent(stopping.exit_code, stopping.reason)]


def _is_awaited(stopping: PendingStop, task: Task) -> bool:
    """Return whether the shutdown must wait for this task.

    It waits for tasks that are about to start, because a restarted agent would drop them.
    """
    if stopping.end_tasks or task.metadata.ends_with_agent:
        return task.is_live
    return task.phase in {Phase.ACCEPTED, Phase.STARTING, Phase.RECOVERING}
