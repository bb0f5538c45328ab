"""The agent's core: calls the handler of each event and of each timer."""

from dataclasses import dataclass
from typing import assert_never

from agent import events as ev
from agent.disk_space import on_disk_space_changed
from agent.effects import AgentEffect, ReleaseSandbox
from agent.events import (
    ExecutorMessageReceived,
    ExecutorReported,
    ExecutorSubscribed,
    ExecutorUnsubscribed,
    ProbeCompleted,
)
from agent.executors.ending import (
    on_executor_ended,
    on_executor_kill_due,
    on_subscription_timeout,
    shut_down,
    watch_idle_executors,
)
from agent.executors.forwarding import on_executor_message
from agent.executors.launching import on_executor_started, on_volumes_linked
from agent.executors.reporting import on_executor_reported
from agent.executors.resizing import resize_executors
from agent.executors.subscribing import on_executor_subscribed, on_executor_unsubscribed
from agent.held.executor import Executor
from agent.held.task import ProbePurpose, Task
from agent.isolation.gpus import on_gpus_checked
from agent.journaling import written
from agent.master_orders import on_epoch_written, on_order_received
from agent.registering import on_id_written, on_link_closed, on_link_opened, on_master_timeout
from agent.reports.batching import set_delays, waits_for_next_report, write_complete, write_deferred
from agent.reports.exceeded_limits import on_disk_exceeded
from agent.reports.reporting import on_resend_due, send_ready
from agent.state import (
    AgentState,
    EpochWritten,
    ExecutorEndWritten,
    IdWritten,
    ReportsWritten,
    Stamps,
    StartAllowed,
)
from agent.stopping import continue_stopping, on_stop_requested
from agent.tasks.groups import end_broken_groups
from agent.tasks.killing import on_kill_due
from agent.tasks.launching import on_process_started, on_start_failed, start
from agent.tasks.pausing import on_process_paused
from agent.tasks.reaping import on_process_exited, on_process_missing, on_process_vanished
from agent.tasks.watching import on_probe_completed, on_probe_due, on_time_up
from agent.timers import TimerKind
from agent.volumes.forwarding import on_volumes_gone
from trimast.model.ids import ExecutorId, ExecutorKey, TaskKey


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
    return executor if executor is not None and executor.fence == event.fence else None


@dataclass(slots=True)
class Agent:
    state: AgentState
    stamps: Stamps

    def handle(self, event: ev.AgentEvent, now_ms: int) -> list[AgentEffect]:
        effects = self._react(event, now_ms)
        effects += end_broken_groups(self.state, self.stamps, now_ms)
        effects += watch_idle_executors(self.state, now_ms)
        effects += resize_executors(self.state)
        effects += continue_stopping(self.state, now_ms)
        set_delays(self.state, now_ms)
        return effects

    def next_deadline_ms(self) -> int | None:
        """Return when `DeadlinePassed` is due, on the clock that `handle` receives."""
        return self.state.timers.next_ms()

    def _react(self, event: ev.AgentEvent, now_ms: int) -> list[AgentEffect]:
        state, stamps = self.state, self.stamps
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
            case ev.ProcessPaused():
                return on_process_paused(state, event, stamps)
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
            case ev.ProcessExited():
                return on_process_exited(state, event, stamps)
            case ev.ProcessVanished():
                return on_process_vanished(state, event, stamps)
            case ev.ProcessMissing():
                return on_process_missing(state, event, stamps)
            case ev.DiskExceeded():
                return on_disk_exceeded(state, event)
            case ev.GpusChecked():
                return on_gpus_checked(state, event)
            case ev.DiskSpaceChanged():
                return on_disk_space_changed(state, event)
            case ev.VolumesGone():
                return on_volumes_gone(state, event)
            case ev.VolumesLinked():
                return on_volumes_linked(state, event, stamps)
            case ev.LinkOpened():
                return on_link_opened(state, event, now_ms)
            case ev.LinkClosed():
                return on_link_closed(state, event)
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
                effects += start(state, consequence)
            case ExecutorEndWritten():
                effects.append(ReleaseSandbox(consequence.key, consequence.fence))
            case ReportsWritten():
                task = state.tasks.get(consequence.key)
                if task is not None and task.fence == consequence.fence:
                    task.stream.mark_written(consequence.sequence)
                    if not waits_for_next_report(state, task, now_ms):
                        to_send[task.key] = task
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
            case TimerKind.SILENCE:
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
            case TimerKind.HEALTH_CHECK | TimerKind.CHECK:
                assert isinstance(timer.key, TaskKey)
                of = ProbePurpose.CHECK if timer.kind is TimerKind.CHECK else ProbePurpose.HEALTH
                effects += on_probe_due(state, state.tasks[timer.key], of, now_ms)
            case TimerKind.EXECUTOR_SILENT:
                assert isinstance(timer.key, ExecutorKey)
                effects += on_subscription_timeout(state.executors[timer.key], now_ms)
            case TimerKind.EXECUTOR_KILL:
                assert isinstance(timer.key, ExecutorKey)
                effects += on_executor_kill_due(state.executors[timer.key])
            case TimerKind.EXECUTOR_IDLE:
                assert isinstance(timer.key, ExecutorKey)
                executor = state.executors[timer.key]
                effects += shut_down(state, executor, now_ms, by_order=True)
            case TimerKind.STOP:
                pass  # `continue_stopping` checks the time after every event.
            case _:
                assert_never(timer.kind)
    effects += send_ready(state, slow_to_start, now_ms)
    return effects + on_resend_due(state, to_resend, now_ms)
