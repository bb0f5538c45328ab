"""Registers the agent with the leader, and closes the link if the leader is unresponsive."""

from agent import effects as fx
from agent.checkpoints.records import AgentRegistered
from agent.events import LinkClosed, LinkOpened
from agent.journaling import write
from agent.log_notes import LogRegistered
from agent.reports.reporting import resend_all
from agent.state import AgentState, IdWritten, Link
from agent.timers import Timer, TimerKind
from trimast.model import agent_link
from trimast.model.agent_link import Welcome
from trimast.model.inventory import HeldTask, inventory_digest


def on_link_opened(state: AgentState, event: LinkOpened, now_ms: int) -> list[fx.AgentEffect]:
    link_timeout_ms = state.rules.link_timeout_ms
    state.link = Link(event.link_id, last_message_ms=now_ms, link_timeout_ms=link_timeout_ms)
    state.timers.set(Timer(TimerKind.SILENCE), now_ms + link_timeout_ms)
    digest = inventory_digest(inventory(state))
    is_short = bool(state.disk_shortage)
    return [
        agent_link.Hello(
            event.link_id,
            state.agent_id,
            state.info,
            digest,
            state.epoch_seen,
            is_short,
            can_bridge=state.rules.can_bridge,
            broken_gpus=state.broken_gpus,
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
        then = [IdWritten(link.link_id)] if order.send_inventory else []
        effects.append(write(state, [AgentRegistered(order.agent_id)], then))
    link.master_id = order.master_id
    link.link_timeout_ms = order.link_timeout_ms
    state.timers.set(Timer(TimerKind.SILENCE), now_ms + order.link_timeout_ms)
    effects.append(LogRegistered(order.agent_id, order.master_id, epoch, order.distrusted))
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
    if idle_ms < link.link_timeout_ms:
        state.timers.set(Timer(TimerKind.SILENCE), link.last_message_ms + link.link_timeout_ms)
        return []
    return close_link(state, f"the master has been silent for {idle_ms} ms")


def close_link(state: AgentState, why: str) -> list[fx.AgentEffect]:
    assert state.link is not None
    return [fx.CloseLink(state.link.link_id, why), *_reconnect(state)]


def inventory(state: AgentState) -> tuple[HeldTask, ...]:
    return tuple(
        HeldTask(task.key.framework_id, task.key.task_id, task.fence)
        for task in state.tasks.values()
    )


def _reconnect(state: AgentState) -> list[fx.AgentEffect]:
    state.link = None
    state.held_orders.clear()
    state.timers.cancel(Timer(TimerKind.SILENCE))
    return [fx.OpenLink(epoch_min=state.epoch_seen)]
