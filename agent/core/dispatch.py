"""Dispatches events, timers and the leader's orders to their handlers.

Every order carries its leader's epoch. The highest epoch seen is on disk before an order of that
epoch is executed, so the agent refuses the orders of a deposed leader even after a restart.
"""

from typing import assert_never

from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.connection import (
    close_link,
    on_id_written,
    on_link_closed,
    on_link_opened,
    on_master_timeout,
    on_ping,
    on_welcome,
)
from trimast.agent.core.effects import AgentEffect, ReconcileVolumes, ReleaseSandbox
from trimast.agent.core.events import (
    DiskSpaceChanged,
    ExecutorMessageReceived,
    ExecutorReported,
    ExecutorSubscribed,
    ExecutorUnsubscribed,
    ProbeCompleted,
    VolumesGone,
)
from trimast.agent.core.executors.calls import (
    on_executor_message,
    on_executor_reported,
    on_executor_subscribed,
    on_executor_unsubscribed,
    on_forward_to_executor,
    on_shut_down_executor,
)
from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.executors.launch import (
    on_executor_started,
    on_shrink_due,
    on_volumes_linked,
    resize_executors,
)
from trimast.agent.core.executors.shutdown import (
    on_executor_ended,
    on_executor_kill_due,
    on_subscription_timeout,
    shut_down,
    watch_idle_executors,
)
from trimast.agent.core.exit_hold import hold_exit, on_stop_expected, release_exits
from trimast.agent.core.gpus import on_gpus_checked
from trimast.agent.core.log_effects import OrderRefusal, RefuseOrder
from trimast.agent.core.records import EpochSeen
from trimast.agent.core.shutdown import (
    COPY_EXIT_CODE,
    begin_stopping,
    continue_stopping,
    on_stop_requested,
)
from trimast.agent.core.state import (
    AgentState,
    EpochWritten,
    ExecutorEndWritten,
    IdWritten,
    ReportsWritten,
    SettlementWritten,
    Stamps,
    StartAllowed,
)
from trimast.agent.core.tasks.checks import (
    on_probe_completed,
    on_probe_due,
    on_process_frozen,
    on_set_time_limit,
    on_time_up,
)
from trimast.agent.core.tasks.cuts import cut_range
from trimast.agent.core.tasks.exceeded_limits import on_disk_exceeded
from trimast.agent.core.tasks.exits import (
    on_disk_was_full,
    on_exit_observed,
    on_omitted_file_read,
    on_process_missing,
)
from trimast.agent.core.tasks.kill import (
    kill_broken_groups,
    on_kill_due,
    on_kill_tasks,
    on_pause_tasks,
    on_process_paused,
)
from trimast.agent.core.tasks.launch import (
    on_image_identified,
    on_process_started,
    on_run_tasks,
    on_start_failed,
    on_start_postponed,
    start,
)
from trimast.agent.core.tasks.ranges import (
    on_process_ended,
    on_range_cut,
    on_settlement_written,
    redirect_to_heir,
)
from trimast.agent.core.tasks.reports import (
    on_reports_acknowledged,
    on_resend_due,
    send_ready,
    set_delays,
    waits_for_next_report,
    write_complete,
    write_deferred,
)
from trimast.agent.core.tasks.task import ProbePurpose, Task
from trimast.agent.core.tasks.uploads import on_checkpoint_taken, on_upload_delayed, on_upload_ended
from trimast.agent.core.timers import TimerKind
from trimast.agent.core.write_ahead import write, written
from trimast.model import agent_link
from trimast.model.access import AccessRules
from trimast.model.agent_link import (
    AgentRejected,
    DiskSpace,
    ExecutorMessage,
    KeepVolumes,
    Ping,
    ReportsTaken,
    ShutDownExecutor,
    VolumesDestroyed,
    Welcome,
)
from trimast.model.ids import ExecutorId, ExecutorKey, TaskKey
from trimast.model.jobs.volumes import VOLUME_ROLE


def executor_at(
    state: AgentState,
    event: ev.ProcessStarted
    | ev.StartFailed
    | ev.ProcessExited
    | ev.ProcessVanished
    | ev.ProcessMissing,
) -> Executor | None:
    """Return the executor that owns this process, or None if it belongs to a task."""
    key = ExecutorKey(event.key.framework_id, ExecutorId(event.key.task_id))
    executor = state.executors.get(key)
    if executor is None or executor.fence != event.fence:
        return None
    return executor


class Agent(Struct):
    """The entry point of the core, which turns each event into effects."""

    state: AgentState
    stamps: Stamps

    def handle(self, event: ev.AgentEvent, now_ms: int) -> list[AgentEffect]:
        event = redirect_to_heir(self.state, event)
        if hold_exit(self.state, event):
            return []
        effects = self._react(event, now_ms)
        for held_exit in release_exits(self.state):
            effects += self._react(redirect_to_heir(self.state, held_exit), now_ms)
        effects += kill_broken_groups(self.state, self.stamps, now_ms)
        effects += watch_idle_executors(self.state, now_ms)
        effects += resize_executors(self.state, now_ms)
        effects += continue_stopping(self.state, now_ms)
        set_delays(self.state, now_ms)
        return effects

    def next_deadline_ms(self) -> int | None:
        """Return when `DeadlinePassed` is due, on the clock that `handle` receives."""
        return self.state.timers.next_ms()

    def _react(self, event: ev.AgentEvent, now_ms: int) -> list[AgentEffect]:
        state = self.state
        stamps = self.stamps
        match event:
            case ev.OrderReceived():
                return on_order_received(state, event, stamps, now_ms)
            case ev.RecordsWritten():
                return _on_records_written(state, event, stamps, now_ms)
            case ev.ProcessStarted():
                executor = executor_at(state, event)
                if executor is not None:
                    return on_executor_started(state, executor, event, now_ms)
                return on_process_started(state, event, stamps, now_ms)
            case ev.StartPostponed():
                return on_start_postponed(state, event, stamps)
            case ev.ImageIdentified():
                return on_image_identified(state, event, stamps)
            case ev.ExitObserved():
                return on_exit_observed(state, event, stamps)
            case ev.ProcessPaused():
                return on_process_paused(state, event, stamps)
            case ev.ProcessFrozen():
                return on_process_frozen(state, event)
            case ExecutorSubscribed():
                return on_executor_subscribed(state, event, stamps, now_ms)
            case ExecutorUnsubscribed():
                return on_executor_unsubscribed(state, event)
            case ExecutorReported():
                return on_executor_reported(state, event)
            case ExecutorMessageReceived():
                return on_executor_message(state, event)
            case ProbeCompleted():
                return on_probe_completed(state, event, stamps, now_ms)
            case (
                ev.StartFailed() | ev.ProcessExited() | ev.ProcessVanished() | ev.ProcessMissing()
            ) if (executor := executor_at(state, event)) is not None:
                return on_executor_ended(state, executor, event, stamps)
            case ev.StartFailed():
                return on_start_failed(state, event, stamps)
            case ev.ProcessExited() | ev.ProcessVanished():
                return on_process_ended(state, event, stamps, now_ms)
            case ev.RangeCut():
                return on_range_cut(state, event)
            case ev.UploadDelayed():
                return on_upload_delayed(state, event, stamps)
            case ev.UploadEnded():
                return on_upload_ended(state, event, stamps)
            case ev.CheckpointTaken():
                return on_checkpoint_taken(state, event, stamps)
            case ev.ProcessMissing():
                return on_process_missing(state, event, stamps)
            case ev.DiskExceeded():
                return on_disk_exceeded(state, event)
            case ev.GpusChecked():
                return on_gpus_checked(state, event)
            case ev.DiskWasFull():
                return on_disk_was_full(state, event)
            case ev.OmittedFileRead():
                return on_omitted_file_read(state, event)
            case ev.DiskSpaceChanged():
                return on_disk_space_changed(state, event)
            case ev.HealthChanged():
                return on_health_changed(state, event)
            case ev.StallChanged():
                return on_stall_changed(state, event)
            case ev.VolumesGone():
                return on_volumes_gone(state, event)
            case ev.VolumesLinked():
                return on_volumes_linked(state, event, stamps)
            case ev.LinkOpened():
                return on_link_opened(state, event, now_ms)
            case ev.LinkClosed():
                return on_link_closed(state, event)
            case ev.StopExpected():
                on_stop_expected(state, now_ms)
                return []
            case ev.StopRequested():
                return on_stop_requested(state, event, stamps, now_ms)
            case ev.DeadlinePassed():
                return _on_deadline_passed(state, stamps, now_ms)
            case _:
                assert_never(event)


def _on_records_written(
    state: AgentState, event: ev.RecordsWritten, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    effects: list[AgentEffect] = []
    to_send: dict[TaskKey, Task] = {}
    for consequence in written(state, event.batch_id):
        match consequence:
            case StartAllowed():
                effects += start(state, consequence, stamps)
            case ExecutorEndWritten():
                effects.append(ReleaseSandbox(consequence.key, consequence.fence))
            case ReportsWritten():
                task = state.tasks.get(consequence.key)
                if task is not None and task.fence == consequence.fence:
                    task.stream.mark_written(consequence.sequence)
                    if not waits_for_next_report(state, task, now_ms):
                        to_send[task.key] = task
            case SettlementWritten():
                effects += on_settlement_written(state, consequence, stamps, now_ms)
            case EpochWritten():
                effects += on_epoch_written(state, consequence, stamps, now_ms)
            case IdWritten():
                effects += on_id_written(state, consequence)
            case _:
                assert_never(consequence)
    return effects + send_ready(state, to_send.values(), now_ms)


def _on_deadline_passed(state: AgentState, stamps: Stamps, now_ms: int) -> list[AgentEffect]:
    effects: list[AgentEffect] = []
    to_resend: list[Task] = []
    slow_to_start: list[Task] = []
    for timer in state.timers.pop_due(now_ms):
        match timer.kind:
            case TimerKind.MASTER_TIMEOUT:
                effects += on_master_timeout(state, now_ms)
            case TimerKind.KILL:
                assert isinstance(timer.key, TaskKey)
                effects += on_kill_due(state.tasks[timer.key])
            case TimerKind.RESEND:
                assert isinstance(timer.key, TaskKey)
                to_resend.append(state.tasks[timer.key])
            case TimerKind.STARTING:
                assert isinstance(timer.key, TaskKey)
                slow_to_start.append(state.tasks[timer.key])
            case TimerKind.HELD_REPORTS:
                effects += write_complete(state, now_ms)
            case TimerKind.DEFERRED:
                effects += write_deferred(state)
            case TimerKind.COMPLETION:
                assert isinstance(timer.key, TaskKey)
                effects += on_time_up(state, state.tasks[timer.key], stamps, now_ms)
            case TimerKind.CUT:
                assert isinstance(timer.key, TaskKey)
                effects += cut_range(state, state.tasks[timer.key])
            case TimerKind.HEALTH_CHECK:
                assert isinstance(timer.key, TaskKey)
                effects += on_probe_due(state, state.tasks[timer.key], ProbePurpose.HEALTH, now_ms)
            case TimerKind.CHECK:
                assert isinstance(timer.key, TaskKey)
                effects += on_probe_due(state, state.tasks[timer.key], ProbePurpose.CHECK, now_ms)
            case TimerKind.EXECUTOR_SUBSCRIPTION:
                assert isinstance(timer.key, ExecutorKey)
                effects += on_subscription_timeout(state.executors[timer.key], now_ms)
            case TimerKind.EXECUTOR_KILL:
                assert isinstance(timer.key, ExecutorKey)
                effects += on_executor_kill_due(state.executors[timer.key])
            case TimerKind.EXECUTOR_IDLE:
                assert isinstance(timer.key, ExecutorKey)
                executor = state.executors[timer.key]
                effects += shut_down(state, executor, now_ms, reports_killed=True)
            case TimerKind.EXECUTOR_SHRINK:
                assert isinstance(timer.key, ExecutorKey)
                on_shrink_due(state.executors[timer.key])
            case TimerKind.STOP | TimerKind.EXIT_HOLD:
                pass  # `continue_stopping` and `release_exits` run after every event.
            case _:
                assert_never(timer.kind)
    effects += send_ready(state, slow_to_start, now_ms)
    return effects + on_resend_due(state, to_resend, now_ms)


def on_disk_space_changed(state: AgentState, event: DiskSpaceChanged) -> list[AgentEffect]:
    state.disk_shortage = event.shortage
    if state.link is None:
        return []  # The next hello contains it.
    return [DiskSpace(state.link.link_id, is_short=bool(state.disk_shortage))]


def on_stall_changed(state: AgentState, event: ev.StallChanged) -> list[AgentEffect]:
    state.stall = event.reason
    if state.link is None:
        return []  # The next hello contains it.
    return [agent_link.Stall(state.link.link_id, event.reason)]


def on_health_changed(state: AgentState, event: ev.HealthChanged) -> list[AgentEffect]:
    state.health_error = event.error
    if state.link is None:
        return []  # The next hello contains it.
    return [agent_link.Health(state.link.link_id, event.error)]


def on_keep_volumes(state: AgentState, order: KeepVolumes) -> list[AgentEffect]:
    for record in order.volumes:
        if record.volume.role == VOLUME_ROLE:
            state.job_volumes[record.volume.persistence_id] = not record.is_doomed
    return [ReconcileVolumes(order.volumes)]


def on_volumes_gone(state: AgentState, event: VolumesGone) -> list[AgentEffect]:
    """Report destroyed volumes. Without a link, the next leader resends its order instead."""
    if state.link is None or not state.is_registered:
        return []
    return [VolumesDestroyed(state.link.link_id, event.volumes)]


# Orders from the leader.


def on_order_received(
    state: AgentState, event: ev.OrderReceived, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    link = state.link
    if link is None or link.link_id != event.link_id:
        return []  # Received after the link was closed.
    if event.epoch < state.epoch_seen:
        reason = f"the master's epoch {event.epoch} is older than epoch {state.epoch_seen}"
        refusal = RefuseOrder(OrderRefusal.STALE_EPOCH, event.epoch)
        return [refusal, *close_link(state, reason)]

    link.last_message_ms = now_ms
    effects: list[fx.AgentEffect] = []
    if event.epoch > state.epoch_seen:
        state.epoch_seen = event.epoch
        effects.append(write(state, [EpochSeen(event.epoch)], [EpochWritten(event.epoch)]))
    # An order must not overtake those that still wait for their epoch to reach the disk.
    is_next = event.epoch == state.epoch_written and not state.held_orders
    # A ping changes nothing. If it waited for a hung disk, a new leader would keep dropping the
    # link on which the agent reports that disk.
    if is_next or isinstance(event.order, Ping):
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
        case Ping() as order:
            return on_ping(state, link, order)
        case agent_link.RouteService() as order:
            return [order]
        case agent_link.VerifyResults() as order:
            return [fx.CheckResults(link.link_id, order)]
        case agent_link.WriteManifest() as order:
            return [fx.StoreManifest(link.link_id, order)]
        case agent_link.CopyCheckpoint() as order:
            return [fx.FetchCheckpoint(link.link_id, order)]
        case agent_link.CopyResults() as order:
            return [fx.FetchResults(link.link_id, order)]
        case Welcome() as order:
            return on_welcome(state, order, event.epoch, now_ms)
        case AgentRejected() as order:
            return _on_rejected(state, order, stamps, now_ms)
        case ev.UnreadableOrder() as order:
            return _execute_remainder(state, event, order, stamps, now_ms)
        case ReportsTaken() as order:
            return on_reports_acknowledged(state, order, now_ms)
        case ev.RunTasks() | ev.KillTasks() | ev.PauseTasks() if not is_registered:
            return [RefuseOrder(OrderRefusal.NOT_WELCOMED, event.epoch)]
        case ev.RunTasks() as order:
            return on_run_tasks(state, order, event.epoch, stamps)
        case ev.KillTasks() as order:
            return on_kill_tasks(state, order, event.epoch, stamps, now_ms)
        case ev.PauseTasks() as order:
            return on_pause_tasks(state, order, event.epoch)
        case agent_link.SetTimeLimit() as order:
            return on_set_time_limit(state, order)
        case ExecutorMessage() | ShutDownExecutor() | KeepVolumes() if not is_registered:
            return [RefuseOrder(OrderRefusal.NOT_WELCOMED, event.epoch)]
        case KeepVolumes() as order:
            return on_keep_volumes(state, order)
        case AccessRules() as order:
            state.record_accounts(order.accounts)
            return [fx.SaveAccessRules(order)]
        case agent_link.FrameworkChanged() as order:
            state.record_framework(order.framework_id, order.framework)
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
        RefuseOrder(OrderRefusal.UNREADABLE, event.epoch, detail=error) for error in order.errors
    ]
    if order.rest is None:
        return refusals
    return refusals + _execute(state, replace(event, order=order.rest), stamps, now_ms)


def _on_rejected(
    state: AgentState, order: AgentRejected, stamps: Stamps, now_ms: int
) -> list[fx.AgentEffect]:
    reason = f"rejected by the master: {order.reason}"
    effects = close_link(state, reason)
    if order.is_copy:
        state.is_refused_copy = True
        # Nobody could stop its own tasks later. Inherited ones may be processes of the original.
        live = (task for task in state.tasks.values() if task.is_live)
        end_tasks = not any(state.is_inherited(task.metadata) for task in live)
        effects += begin_stopping(
            state, stamps, now_ms, exit_code=COPY_EXIT_CODE, reason=reason, end_tasks=end_tasks
        )
    elif order.is_permanent:
        effects += begin_stopping(
            state, stamps, now_ms, exit_code=1, reason=reason, end_tasks=False
        )
    return effects
