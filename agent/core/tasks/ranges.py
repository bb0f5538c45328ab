"""Settles ranges: reports their members, and makes the last one that has started a task.

Until the cut, nobody knows which member has the sandbox. So a signal, an exit or a limit waits for
the settlement, and then applies to that member, the *heir*. An heir other than the first member is
a new task, which keeps the process and the sandbox under their old names. The masters learn of it
from the terminal report of the first member, so its own reports wait until that is acknowledged.
"""

import dataclasses
from typing import Final

from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.agent.core.effects import AgentEffect, AssignSandbox, KillProcess
from trimast.agent.core.records import ProcessSpawned, Record, TaskAccepted
from trimast.agent.core.state import AgentState, SettlementWritten, Stamps
from trimast.agent.core.tasks.checks import apply_time_limit, stop_watching
from trimast.agent.core.tasks.cuts import cut_range, write_settlement
from trimast.agent.core.tasks.exits import on_process_exited, on_process_vanished
from trimast.agent.core.tasks.kill import terminate_started
from trimast.agent.core.tasks.reports import finish_task, make_report, report_terminal, write_report
from trimast.agent.core.tasks.task import Exit, Kill, RangeStage, Settlement, Task, UpdateStream
from trimast.agent.core.tasks.uploads import judge_upload
from trimast.model.ids import JOBS, LaunchId, TaskKey
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.model.jobs.ranges import RUNNER_BYTES, SUCCESS_MESSAGE, MemberRun
from trimast.model.status_update import NO_SUMMARY, RunSummary, StatusReason
from trimast.model.task_lifecycle import TaskState

ProcessEnd = ev.ProcessExited | ev.ProcessVanished
_ProcessEvent = (
    ev.ProcessStarted
    | ProcessEnd
    | ev.ProcessMissing
    | ev.ExitObserved
    | ev.ProcessPaused
    | ev.ProcessFrozen
    | ev.DiskExceeded
    | ev.DiskWasFull
    | ev.OmittedFileRead
)
_SUCCESS: Final = Exit(TaskState.FINISHED, None, SUCCESS_MESSAGE, 0, None, None, NO_SUMMARY)


def redirect_to_heir(state: AgentState, event: ev.AgentEvent) -> ev.AgentEvent:
    """Return an event about an inherited process with the key of its heir."""
    if not state.heirs or not isinstance(event, _ProcessEvent):
        return event
    heir = state.heirs.get(LaunchId(event.key, event.fence))
    return event if heir is None else replace(event, key=heir)


def on_process_ended(
    state: AgentState, event: ProcessEnd, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    """Handle the end of a task's process, once it is known which instance that concerns."""
    task = state.tasks[event.key]
    is_rebooted = state.is_inherited(task.metadata) or (
        isinstance(event, ev.ProcessVanished) and event.reason is ev.VanishReason.MACHINE_RESTARTED
    )
    # A spool is not synced, so after a reboot it may lack members that have started.
    if task.range_stage is not None and not is_rebooted:
        state.range_exits[task.key] = event
        stop_watching(state, task)
        if task.range_stage is RangeStage.SETTLED:
            return _resolve(state, task, stamps, now_ms)
        return cut_range(state, task)
    if isinstance(event, ev.ProcessVanished):
        return on_process_vanished(state, event, stamps)
    if task.metadata.followers or task.metadata.host_id:
        event = _without_runner(event, task)
    return on_process_exited(state, event, stamps)


def _without_runner(event: ev.ProcessExited, task: Task) -> ev.ProcessExited:
    """Return an exit with the figures of the heir alone."""
    summary = replace(
        event.summary,
        run_ms=event.summary.run_ms and max(1, event.summary.run_ms - task.metadata.lead_ms),
        cpu_ms=max(0, event.summary.cpu_ms - task.metadata.lead_cpu_ms),
    )
    memory = event.memory
    if memory is not None and memory.limit is not None:
        peak = max(0, memory.peak - RUNNER_BYTES)
        memory = replace(memory, limit=max(0, memory.limit - RUNNER_BYTES), peak=peak)
        summary = replace(summary, peak_memory_bytes=min(summary.peak_memory_bytes, peak))
    return replace(event, summary=summary, memory=memory)


def on_range_cut(state: AgentState, event: ev.RangeCut) -> list[AgentEffect]:
    task = state.tasks.get(event.key)
    if task is None or task.fence != event.fence or not task.is_live:
        return []
    settlement = _judge_uploads(task, event)
    heir = _find_heir(task, settlement)
    # On a full disk, the writes of any member may have failed.
    if task.full_disk is not None or (heir != task.key and heir in state.tasks):
        settlement = Settlement()
    task.metadata = replace(task.metadata, settlement=settlement)
    return write_settlement(state, task)


def _judge_uploads(task: Task, event: ev.RangeCut) -> Settlement:
    """Return the settlement with the outcome that each member would have had as a task."""
    result = event.settlement.result
    if result is None or not event.uploads:
        return event.settlement
    runs: list[MemberRun] = []
    for run, upload in zip(result.runs, event.uploads, strict=True):
        end = judge_upload(task, _SUCCESS, upload)
        run = replace(run, upload=end.summary.upload)
        if end.state is not TaskState.FINISHED:
            # The masters decide whether a kill of the range applies to a member.
            state = TaskState.FAILED if end.state is TaskState.FAILED else TaskState.LOST
            run = replace(run, state=state, message=end.message, is_silent=False)
        runs.append(run)
    return replace(event.settlement, result=replace(result, runs=tuple(runs)))


def on_settlement_written(
    state: AgentState, written: SettlementWritten, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    task = state.tasks.get(written.key)
    if task is None or task.fence != written.fence or not task.is_live:
        return []
    task.range_stage = RangeStage.SETTLED
    return _resolve(state, task, stamps, now_ms)


def _find_heir(task: Task, settlement: Settlement) -> TaskKey | None:
    if settlement.result is None or settlement.result.heir is None:
        return None
    first = InstanceId.parse(task.key.task_id)
    return TaskKey(JOBS, task_id_of(first.job, settlement.result.heir, first.attempt))


def _resolve(state: AgentState, task: Task, stamps: Stamps, now_ms: int) -> list[AgentEffect]:
    settlement = task.metadata.settlement
    assert settlement is not None
    assert state.agent_id is not None
    heir_key = _find_heir(task, settlement)
    end = state.range_exits.pop(task.key, None)
    if heir_key is None and end is None:
        return [KillProcess(task.key, task.fence)]  # Only the runner is left.
    task.range_stage = None
    if heir_key is None:
        assert end is not None
        return _finish_without_heir(state, task, settlement, end, stamps)
    effects: list[AgentEffect] = [AssignSandbox(state.agent_id, task.key, task.fence, heir_key)]
    heir = task
    if heir_key != task.key:
        heir = _create_heir(state, task, heir_key, settlement)
        records: list[Record] = [TaskAccepted(heir.key, heir.fence, metadata=heir.metadata)]
        if heir.pid:
            records.append(
                ProcessSpawned(heir.key, heir.fence, heir.pid, heir.start_ticks, heir.boot_id)
            )
        summary = RunSummary(max(1, settlement.lead_ms), cpu_ms=settlement.lead_cpu_ms)
        effects += _report_success(state, task, summary, stamps, records)
    if end is not None:
        return effects + on_process_ended(state, replace(end, key=heir.key), stamps, now_ms)
    effects += write_report(state, heir, make_report(state, stamps, heir, TaskState.RUNNING))
    return effects + apply_time_limit(state, heir) + terminate_started(state, heir, now_ms)


def _create_heir(state: AgentState, task: Task, key: TaskKey, settlement: Settlement) -> Task:
    """Add the task of a follower. The masters decide whether a kill of the range applies to it."""
    name = key.task_id.rpartition(".")[0]
    assert settlement.result is not None
    plans = task.metadata.list_plans()
    metadata = replace(
        task.metadata,
        name=name,
        results=plans[len(settlement.result.runs)] if plans else None,
        followers=(),
        follower_outputs=(),
        settlement=None,
        host_id=task.key.task_id,
        lead_ms=settlement.lead_ms,
        lead_cpu_ms=settlement.lead_cpu_ms,
    )
    heir = dataclasses.replace(
        task,
        key=key,
        metadata=metadata,
        info=task.info and replace(task.info, task_id=key.task_id, name=name),
        kill=None,
        probes={},
        stream=UpdateStream(),
        acknowledged={},
    )
    if task.watched_since_ms is not None:
        heir.watched_since_ms = task.watched_since_ms + settlement.lead_ms
    if task.kill is not None and state.is_ending_tasks:
        heir.kill = Kill(task.kill.due_ms, reports_killed=False)
    state.tasks[key] = heir
    state.heirs[heir.process] = key
    return heir


def _finish_without_heir(
    state: AgentState, task: Task, settlement: Settlement, end: ProcessEnd, stamps: Stamps
) -> list[AgentEffect]:
    if settlement.result is None:
        message = "Its outcome is unknown, because the agent could not record it"
        return finish_task(state, stamps, task, TaskState.LOST, reason=None, message=message)
    if not settlement.result.runs:
        is_killed = task.kill is not None and task.kill.reports_killed
        task_state = TaskState.KILLED if is_killed else TaskState.DROPPED
        reason = StatusReason.TASK_KILLED_DURING_LAUNCH
        return finish_task(state, stamps, task, task_state, reason, "It was not started")
    # The range is charged by these figures, so those of the launcher take precedence.
    summary = RunSummary(settlement.lead_ms, cpu_ms=settlement.lead_cpu_ms)
    if isinstance(end, ev.ProcessExited) and end.summary.run_ms:
        summary = RunSummary(end.summary.run_ms, cpu_ms=end.summary.cpu_ms)
    return _report_success(state, task, summary, stamps, [])


def _report_success(
    state: AgentState, task: Task, summary: RunSummary, stamps: Stamps, records: list[Record]
) -> list[AgentEffect]:
    report = make_report(
        state,
        stamps,
        task,
        TaskState.FINISHED,
        message=SUCCESS_MESSAGE,
        exit_code=0,
        summary=summary,
    )
    return report_terminal(state, task, report, *records)
