"""Registers the agent with the leader."""

from msgspec.structs import replace

from trimast.agent.core import effects as fx
from trimast.agent.core.events import LinkClosed, LinkOpened
from trimast.agent.core.log_effects import LogRegistered
from trimast.agent.core.records import AgentRegistered
from trimast.agent.core.state import AgentState, IdWritten, Link
from trimast.agent.core.tasks.reports import resend_all
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import write
from trimast.model import agent_link
from trimast.model.agent import SERVICE_TASKS_MAX, HeldTask, ServiceTask, inventory_digest
from trimast.model.agent_link import Welcome
from trimast.model.status_update import is_ready_status


def on_link_opened(state: AgentState, event: LinkOpened, now_ms: int) -> list[fx.AgentEffect]:
    link_timeout_ms = state.rules.link_timeout_ms
    state.link = Link(event.link_id, last_message_ms=now_ms, link_timeout_ms=link_timeout_ms)
    if state.is_refused_copy:
        # It would get the id if the original were rebooting now, and then neither would have it.
        return close_link(state, "this agent is a copy of another one, and is stopping")
    state.timers.set(Timer(TimerKind.MASTER_TIMEOUT), now_ms + link_timeout_ms)
    hello = replace(
        describe_agent(state),
        link_id=event.link_id,
        digest=inventory_digest(inventory(state)),
        epoch_seen=state.epoch_seen,
    )
    return [hello]


def describe_agent(state: AgentState) -> agent_link.Hello:
    """Return the part of a hello that rarely changes, which followers keep for a failover."""
    volumes = dict.fromkeys(state.rules.job_volumes, True) | state.job_volumes
    return agent_link.Hello(
        link_id=agent_link.LinkId(0),
        agent_id=state.agent_id,
        info=state.info,
        digest=b"",
        epoch_seen=0,
        is_short_of_space=bool(state.disk_shortage),
        can_bridge=state.rules.can_bridge,
        can_be_node=state.rules.can_be_node,
        has_shared_mounts=state.rules.has_shared_mounts,
        shares_account=state.rules.shares_account,
        served_users=state.rules.served_users,
        volume_roots=state.rules.volume_roots,
        moved_from=state.rules.moved_from,
        job_volumes=tuple(volume_id for volume_id, exists in volumes.items() if exists),
        broken_gpus=state.broken_gpus,
        stall=state.stall,
        health_error=state.health_error,
        incarnation=state.incarnation,
        is_stopping=state.is_ending_tasks,
        cluster_uuid=state.cluster_uuid,
    )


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
    # A leader welcomes an agent with another cluster id only if a restore has lost that id.
    if is_new or state.cluster_uuid != order.cluster_uuid:
        state.agent_id = order.agent_id
        state.cluster_uuid = order.cluster_uuid
        consequences = []
        if is_new and order.send_inventory:
            consequences.append(IdWritten(link.link_id))
        record = AgentRegistered(order.agent_id, order.cluster_uuid)
        effects.append(write(state, [record], consequences))
    link.master_id = order.master_id
    link.link_timeout_ms = order.link_timeout_ms
    link.next_ping_ms = order.ping_ms
    state.timers.set(Timer(TimerKind.MASTER_TIMEOUT), now_ms + order.link_timeout_ms)
    effects.append(LogRegistered(order.agent_id, order.master_id, epoch, order.distrusted))
    # A new agent sends its inventory in `on_id_written`, once its id is durable.
    if order.send_inventory and not is_new:
        effects.append(agent_link.Inventory(link.link_id, inventory(state), _list_services(state)))
    return effects + resend_all(state, now_ms)


def on_ping(state: AgentState, link: Link, ping: agent_link.Ping) -> list[fx.AgentEffect]:
    """Respond to a ping, and record the id that the cluster has got since the welcome."""
    link.next_ping_ms = ping.next_ms
    effects: list[fx.AgentEffect] = [agent_link.Pong(link.link_id, probe=ping.probe)]
    if state.is_registered and ping.cluster_uuid and not state.cluster_uuid:
        assert state.agent_id is not None
        state.cluster_uuid = ping.cluster_uuid
        effects.append(write(state, [AgentRegistered(state.agent_id, ping.cluster_uuid)]))
    return effects


def on_id_written(state: AgentState, written: IdWritten) -> list[fx.AgentEffect]:
    """Send the inventory now that the agent id is on disk. The master may then send tasks."""
    if state.link is None or state.link.link_id != written.link_id:
        return []
    return [agent_link.Inventory(written.link_id, inventory(state), _list_services(state))]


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
        if not state.is_unannounced(task)
    )


def _list_services(state: AgentState) -> tuple[ServiceTask, ...]:
    """Describe the tasks with addresses, of which restored masters may know nothing."""
    services: list[ServiceTask] = []
    for task in state.tasks.values():
        ports = task.metadata.service_ports
        if not ports or not task.is_live or task.kill is not None:
            continue
        watch = task.metadata.watch
        is_checked = watch is not None and watch.health_check is not None
        is_ready = is_ready_status(
            task.state, is_paused=task.is_paused, is_checked=is_checked, healthy=task.healthy
        )
        services.append(ServiceTask(task.key.task_id, ports, is_checked, is_ready))
    return tuple(services[:SERVICE_TASKS_MAX])


def _reconnect(state: AgentState) -> list[fx.AgentEffect]:
    state.link = None
    state.held_orders.clear()
    state.timers.cancel(Timer(TimerKind.MASTER_TIMEOUT))
    return [fx.OpenLink(epoch_min=state.epoch_seen)]
