"""Checks the epoch of each order of a master, then calls the handler of the order.

The highest epoch seen is on disk before an order of that epoch is executed. So even after a
restart, the agent refuses orders of a deposed leader.
"""

from typing import assert_never

from msgspec.structs import replace

from agent import effects as fx
from agent import events as ev
from agent.checkpoints.records import EpochSeen
from agent.executors.forwarding import on_forward_to_executor, on_shut_down_executor
from agent.journaling import write
from agent.log_notes import OrderRefusal, RefuseOrder
from agent.registering import close_link, on_welcome
from agent.reports.reporting import on_reports_acknowledged
from agent.state import AgentState, EpochWritten, Stamps
from agent.stopping import begin_stopping
from agent.tasks.killing import on_kill_tasks
from agent.tasks.launching import on_run_tasks
from agent.tasks.pausing import on_pause_tasks
from agent.volumes.forwarding import on_keep_volumes
from trimast.model import agent_link
from trimast.model.access import AccessRules
from trimast.model.agent_link import (
    AgentRejected,
    ExecutorMessage,
    KeepVolumes,
    Ping,
    ReportsTaken,
    ShutDownExecutor,
    Welcome,
)


def on_order_received(
    state: AgentState, event: ev.OrderReceived, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    link = state.link
    if link is None or link.link_id != event.link_id:
        return []  # Received after the link was closed.
    if event.epoch < state.epoch_seen:
        why = f"the master leads epoch {event.epoch}, but epoch {state.epoch_seen} has begun"
        refusal = RefuseOrder(OrderRefusal.STALE_EPOCH, event.epoch)
        return [refusal, *close_link(state, why)]

    link.last_message_ms = now_ms
    effects: list[fx.AgentEffect] = []
    if event.epoch > state.epoch_seen:
        state.epoch_seen = event.epoch
        effects.append(write(state, [EpochSeen(event.epoch)], [EpochWritten(event.epoch)]))
    if event.epoch == state.epoch_written and not state.held_orders:
        return effects + _execute(state, event, stamps, now_ms)
    if len(state.held_orders) >= state.rules.held_orders_max:
        return effects + close_link(state, "too many orders arrived while the disk was busy")
    state.held_orders.append(event)
    return effects


def on_epoch_written(
    state: AgentState, written: EpochWritten, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    state.epoch_written = max(state.epoch_written, written.epoch)
    effects: list[fx.AgentEffect] = []
    while state.held_orders and state.held_orders[0].epoch <= state.epoch_written:
        effects += _execute(state, state.held_orders.popleft(), stamps, now_ms)
    return effects


def _execute(
    state: AgentState, event: ev.OrderReceived, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    link = state.link
    if link is None or link.link_id != event.link_id:
        return []
    is_registered = link.master_id is not None
    match event.order:
        case Ping():
            return [agent_link.Pong(link.link_id)]
        case Welcome() as order:
            return on_welcome(state, order, event.epoch, now_ms)
        case AgentRejected() as order:
            return _on_rejected(state, order, stamps, now_ms)
        case ev.UnreadableOrder() as order:
            return _execute_remainder(state, event, order, stamps, now_ms)
        case ReportsTaken() as order:
            return on_reports_acknowledged(state, order)
        case ev.RunTasks() | ev.KillTasks() | ev.PauseTasks() if not is_registered:
            return [RefuseOrder(OrderRefusal.NOT_WELCOMED, event.epoch)]
        case ev.RunTasks() as order:
            return on_run_tasks(state, order, event.epoch, stamps)
        case ev.KillTasks() as order:
            return on_kill_tasks(state, order, event.epoch, stamps, now_ms)
        case ev.PauseTasks() as order:
            return on_pause_tasks(state, order, event.epoch)
        case ExecutorMessage() | ShutDownExecutor() | KeepVolumes() if not is_registered:
            return [RefuseOrder(OrderRefusal.NOT_WELCOMED, event.epoch)]
        case KeepVolumes() as order:
            return on_keep_volumes(order)
        case AccessRules() as order:
            return [fx.SaveAccessRules(order)]
        case agent_link.FrameworkChanged() as order:
            state.note_framework(order.framework_id, order.framework)
            return []
        case ExecutorMessage() as order:
            return on_forward_to_executor(state, order)
        case ShutDownExecutor() as order:
            return on_shut_down_executor(state, order, now_ms)
        case _:
            assert_never(event.order)


def _execute_remainder(
    state: AgentState,
    event: ev.OrderReceived,
    order: ev.UnreadableOrder,
    stamps: Stamps,
    now_ms: int,
) -> list[fx.AgentEffect]:
    """Execute the decodable part of an order, and log the errors.

    The link stays open, because the master would resend the order after a reconnect.
    """
    refusals: list[fx.AgentEffect] = [
        RefuseOrder(OrderRefusal.UNREADABLE, event.epoch, detail=error) for error in order.faults
    ]
    if order.rest is None:
        return refusals
    return refusals + _execute(state, replace(event, order=order.rest), stamps, now_ms)


def _on_rejected(
    state: AgentState, order: AgentRejected, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    why = f"rejected by the master: {order.reason}"
    effects = close_link(state, why)
    if order.is_permanent:
        effects += begin_stopping(state, stamps, now_ms, exit_code=1, why=why, end_tasks=False)
    return effects
