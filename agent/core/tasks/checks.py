"""Schedules the checks and time limits of running tasks, and kills the tasks that fail them."""

from typing import Final

from msgspec.structs import replace

from trimast.agent.core.effects import AgentEffect, RunProbe, WriteTimeLimit
from trimast.agent.core.events import ProbeCompleted, ProcessFrozen
from trimast.agent.core.records import TaskAccepted
from trimast.agent.core.state import AgentState, Stamps
from trimast.agent.core.tasks.kill import grace_of, kill_task
from trimast.agent.core.tasks.reports import make_report, write_report
from trimast.agent.core.tasks.task import Phase, ProbePurpose, ProbeState, Task, TaskMonitoring
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import write
from trimast.model.agent_link import SetTimeLimit
from trimast.model.checks import Check, CheckResult, HealthCheck
from trimast.model.ids import JOBS
from trimast.model.jobs.choices import SLURM_SIGNAL
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import duration_text

TICK_MS = 10
"""The unit of `start_ticks`: Linux reports start times in hundredths of a second."""

TIMER_OF = {ProbePurpose.HEALTH: TimerKind.HEALTH_CHECK, ProbePurpose.CHECK: TimerKind.CHECK}
STALL_MS: Final = 1_000
"""A timer that fires this late shows that the agent has not been running."""


def begin_watching(state: AgentState, task: Task, now_ms: int, *, is_recovered: bool) -> None:
    """Start the timers for a task's checks, and note when its time limit began to count.

    Args:
        is_recovered: True if the task was started before the agent restarted.
    """
    if is_recovered:
        started_ms = min(now_ms, task.start_ticks * TICK_MS + task.metadata.lead_ms)
    else:
        started_ms = now_ms
    task.watched_since_ms = started_ms
    watch = task.metadata.watch
    if watch is None:
        return
    if watch.check is not None and task.check is None:
        task.check = CheckResult(watch.check.probe.kind)
    for purpose in ProbePurpose:
        check = _check_of(watch, purpose)
        if check is not None:
            task.probes[purpose] = ProbeState(started_ms, was_healthy=bool(task.healthy))
            delay_ms = 0 if is_recovered else check.delay_ms
            state.timers.set(Timer(TIMER_OF[purpose], task.key), now_ms + delay_ms)


def apply_time_limit(state: AgentState, task: Task) -> list[AgentEffect]:
    """Set the timer for the time limit of a task, if its process runs."""
    watch = task.metadata.watch
    if watch is None or watch.max_completion_ms is None or task.watched_since_ms is None:
        return []
    timer = Timer(TimerKind.COMPLETION, task.key)
    if task.is_frozen:
        state.timers.cancel(timer)
        return []
    limit_ms = watch.max_completion_ms + task.frozen_ms
    task.limit_due_ms = task.watched_since_ms + limit_ms
    state.timers.set(timer, task.limit_due_ms)
    if SLURM_SIGNAL not in dict(watch.environment):
        return []
    assert state.agent_id is not None
    return [WriteTimeLimit(state.agent_id, *task.process, limit_ms)]


def on_process_frozen(state: AgentState, event: ProcessFrozen) -> list[AgentEffect]:
    """Stop or continue the clock of a task's time limit."""
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence:
        return []
    task.is_frozen = event.is_frozen
    task.frozen_ms = event.frozen_ms
    return apply_time_limit(state, task) if task.kill is None else []


def on_set_time_limit(state: AgentState, order: SetTimeLimit) -> list[AgentEffect]:
    task = state.tasks.get(order.key)
    if task is None or not task.is_live or task.exit is not None or task.kill is not None:
        return []
    watch = task.metadata.watch or TaskMonitoring()
    if watch.max_completion_ms == order.limit_ms:
        return []
    watch = replace(watch, max_completion_ms=order.limit_ms)
    task.metadata = replace(task.metadata, watch=watch)
    record = TaskAccepted(task.key, task.fence, task.stream.settled, task.metadata)
    return [write(state, [record]), *apply_time_limit(state, task)]


def stop_watching(state: AgentState, task: Task) -> None:
    """End the checks and the time limit of a task whose process has exited.

    Otherwise, they could turn its success into a failure while its termination is delayed.
    """
    state.timers.cancel(Timer(TimerKind.COMPLETION, task.key))
    task.watched_since_ms = None
    task.probes.clear()  # This also discards the result of a probe in progress.


def on_time_up(state: AgentState, task: Task, stamps: Stamps, now_ms: int) -> list[AgentEffect]:
    """Kill a task that has reached its maximum run time."""
    if task.metadata.needs_lease and now_ms > task.limit_due_ms + STALL_MS:
        # The agent has stalled, so the launcher's report that the task is frozen may be unread.
        task.limit_due_ms = now_ms + STALL_MS
        state.timers.set(Timer(TimerKind.COMPLETION, task.key), task.limit_due_ms)
        return []
    effects = kill_task(state, task, grace_of(state, task), stamps, now_ms, reports_killed=False)
    if task.kill is not None and not task.kill.reports_killed:
        task.kill.failure_reason = StatusReason.MAX_COMPLETION_TIME_REACHED
    return effects


def is_time_up(task: Task, now_ms: int) -> bool:
    """Return whether a recovered task has reached its maximum run time."""
    watch = task.metadata.watch
    if watch is None or watch.max_completion_ms is None:
        return False
    started_ms = task.start_ticks * TICK_MS + task.metadata.lead_ms
    return started_ms + watch.max_completion_ms + task.frozen_ms <= now_ms


def on_probe_due(
    state: AgentState, task: Task, purpose: ProbePurpose, now_ms: int
) -> list[AgentEffect]:
    watch = task.metadata.watch
    probe_state = task.probes.get(purpose)
    if watch is None or probe_state is None or task.kill is not None:
        return []  # It is being killed, so its health does not matter.
    check = _check_of(watch, purpose)
    assert check is not None
    assert state.agent_id is not None
    if task.is_paused or task.is_frozen:
        # A paused task cannot respond.
        state.timers.set(Timer(TIMER_OF[purpose], task.key), now_ms + check.interval_ms)
        return []
    probe_state.tries += 1
    probe = RunProbe(
        agent_id=state.agent_id,
        key=task.key,
        fence=task.fence,
        purpose=purpose,
        number=probe_state.tries,
        probe=check.probe,
        timeout_ms=check.timeout_ms,
        environment=watch.environment,
        user=watch.user,
        group=task.metadata.group,
        address=task.address,
        secret_variables=watch.secret_variables,
    )
    return [probe]


def on_probe_completed(
    state: AgentState, event: ProbeCompleted, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or task.phase is not Phase.RUNNING:
        return []
    watch = task.metadata.watch
    probe_state = task.probes.get(event.purpose)
    if (
        watch is None
        or probe_state is None
        or probe_state.tries != event.number
        or task.kill is not None
    ):
        return []
    check = _check_of(watch, event.purpose)
    assert check is not None
    state.timers.set(Timer(TIMER_OF[event.purpose], task.key), now_ms + check.interval_ms)
    if event.purpose is ProbePurpose.CHECK:
        return _record_result(state, task, event.result, stamps)
    assert watch.health_check is not None
    if event.is_healthy:
        probe_state.failures = 0
        probe_state.was_healthy = True
        return _record_health(state, task, True, "", stamps)
    return _record_failure(
        state, task, watch.health_check, detail=event.detail, stamps=stamps, now_ms=now_ms
    )


def _record_failure(
    state: AgentState,
    task: Task,
    health: HealthCheck,
    detail: str,
    stamps: Stamps,
    now_ms: int,
) -> list[AgentEffect]:
    probe_state = task.probes[ProbePurpose.HEALTH]
    # The grace period covers only the startup, so the first success cuts it short.
    if not probe_state.was_healthy:
        if now_ms - probe_state.started_ms <= health.grace_ms:
            return []
        if task.key.framework_id == JOBS:
            detail += (
                f"; no check has passed within {duration_text(health.grace_ms)}, so if it needs"
                " longer to start, raise --health-grace or `health.grace`"
            )
    probe_state.failures += 1
    effects = _record_health(state, task, False, detail, stamps)
    if probe_state.failures >= health.failures_max:
        grace_ms = grace_of(state, task)
        effects += kill_task(state, task, grace_ms, stamps, now_ms, reports_killed=True)
    return effects


def _record_health(
    state: AgentState, task: Task, is_healthy: bool, detail: str, stamps: Stamps
) -> list[AgentEffect]:
    if task.healthy is is_healthy:
        return []
    task.healthy = is_healthy
    reason = StatusReason.TASK_HEALTH_CHECK_STATUS_UPDATED
    return _report(state, task, reason, detail, stamps)


def _record_result(
    state: AgentState, task: Task, result: CheckResult, stamps: Stamps
) -> list[AgentEffect]:
    if task.check == result:
        return []
    task.check = result
    return _report(state, task, StatusReason.TASK_CHECK_STATUS_UPDATED, "", stamps)


def _report(
    state: AgentState, task: Task, reason: StatusReason, message: str, stamps: Stamps
) -> list[AgentEffect]:
    report = make_report(
        state,
        stamps,
        task,
        TaskState.RUNNING,
        source=StatusSource.EXECUTOR,
        reason=reason,
        message=message,
    )
    return write_report(state, task, report)


def _check_of(watch: TaskMonitoring, purpose: ProbePurpose) -> Check | None:
    if purpose is ProbePurpose.CHECK:
        return watch.check
    if watch.health_check is None:
        return None
    return watch.health_check.check
