"""Derives the events of the event stream from committed commands.

Every master derives the same events under the same log index, so a client can continue the stream
at any of them. Like `apply`, this reads no clock and depends on nothing but the log.
"""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final, assert_never

from msgspec.structs import replace

from master.registry.agents import (
    AdmitAgent,
    DrainAgent,
    MarkAgentUnreachable,
    RecordBrokenGpus,
    RemoveAgent,
    TrustAgent,
)
from master.registry.command import Entry
from master.registry.epochs import BeginEpoch
from master.registry.frameworks import AdmitFramework, MarkFrameworkDisconnected, RemoveFramework
from master.registry.internal_errors import RecordInternalError
from master.registry.jobs.lining_up import PrefetchInstances
from master.registry.jobs.reporting import UpdateInstanceStatuses
from master.registry.jobs.schedules import RunCronJob, time_text
from master.registry.jobs.starting import StartInstances
from master.registry.jobs.stopping import StopInstances
from master.registry.jobs.submitting import ControlJob, SubmitJob
from master.registry.jobs.updating import FinishUpdate
from master.registry.launches import LaunchGroup, LaunchTask
from master.registry.outcome import Outcome
from master.registry.records import AgentRecord, TaskRecord
from master.registry.reservations import ConvertResources
from master.registry.state import RegistryState
from master.registry.tasks import MarkTaskGone, RequestKill, UpdateTaskStatus
from trimast.model.ids import TaskKey
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusUpdate
from trimast.model.value import Value

DETAIL_MAX: Final = 300
LAUNCHED: Final = "staging"
"""The state of a newly launched task. The index of this event is the task's fence."""


class Subject(StrEnum):
    LEADER = "leader"
    AGENT = "agent"
    FRAMEWORK = "framework"
    JOB = "job"
    TASK = "task"


class LogEvent(Value):
    """A change to one agent, framework, job or task, or to the leader.

    Attributes:
        index: The log index. Several events may share it.
        at_ms: The leader's wall-clock time, for display only.
        state: The subject's new state.
        detail: Untrusted text from a client. It may be empty.
        agent_id, framework_id: Set for tasks, and "" otherwise.
    """

    index: int
    at_ms: int
    subject: Subject
    id: str
    state: str
    detail: str = ""
    agent_id: str = ""
    framework_id: str = ""


def log_events(
    registry: RegistryState, index: int, entry: Entry, outcome: Outcome
) -> Sequence[LogEvent]:
    """Return the events that a command causes. Call this right after applying it."""
    if isinstance(outcome, Refused):
        return ()
    command, at = entry.command, (index, entry.at_ms)
    match command:
        case UpdateTaskStatus() | MarkTaskGone() | UpdateInstanceStatuses():
            return [_reported(at, update) for update in outcome.reports]
        case LaunchTask() | LaunchGroup():
            keys = [TaskKey(command.framework_id, task.task_id) for task in command.tasks]
            return [_launched(at, registry.tasks[key]) for key in keys]
        case StartInstances() | PrefetchInstances():
            return [_launched(at, task) for task in outcome.tasks]
        case RequestKill():
            assert outcome.task is not None
            return [_killing(at, outcome.task, "kill requested")]
        case StopInstances():
            return [_killing(at, task, command.why) for task in outcome.tasks]
        case BeginEpoch():
            epoch = f"epoch {registry.epoch}"
            return [LogEvent(*at, Subject.LEADER, command.leader_id, "leading", epoch)]
        case RecordInternalError():
            detail = f"search its log for {command.request.hex()[:8]}"
            return [LogEvent(*at, Subject.LEADER, command.master_id, "internal error", detail)]
        case SubmitJob() | ControlJob() | FinishUpdate() | RunCronJob():
            return [_job_event(at, command)]
        case AdmitAgent():
            return [_admitted(at, registry.agents[command.agent_id])]
        case TrustAgent():
            trusted = str(command.trusted.resources)
            return [LogEvent(*at, Subject.AGENT, command.agent_id, "trusted", trusted[:DETAIL_MAX])]
        case MarkAgentUnreachable() | DrainAgent() | ConvertResources() | RecordBrokenGpus():
            return [_agent_event(at, command)]
        case RemoveAgent():
            return [LogEvent(*at, Subject.AGENT, command.agent_id, "removed")]
        case AdmitFramework() | MarkFrameworkDisconnected() | RemoveFramework():
            return [_framework_event(at, command)]
        case _:
            return ()  # Changes to access control appear in the audit log instead.


_At = tuple[int, int]
"""The log index and the wall-clock time."""


def _launched(at: _At, task: TaskRecord) -> LogEvent:
    info = task.info
    return LogEvent(*at, Subject.TASK, info.task_id, LAUNCHED, "", info.agent_id, task.framework_id)


def _reported(at: _At, update: StatusUpdate) -> LogEvent:
    return LogEvent(
        *at,
        Subject.TASK,
        update.task_id,
        update.state.value,
        update.message[:DETAIL_MAX],
        update.agent_id,
        update.framework_id,
    )


def _killing(at: _At, task: TaskRecord, why: str) -> LogEvent:
    return replace(_launched(at, task), state="killing", detail=str(why))


def _job_event(at: _At, command: SubmitJob | ControlJob | FinishUpdate | RunCronJob) -> LogEvent:
    if isinstance(command, RunCronJob):
        return LogEvent(*at, Subject.JOB, command.job, "due", time_text(command.due_ms))
    if isinstance(command, FinishUpdate):
        state = "update failed" if command.error else "updated"
        detail = f"version {command.version}{': ' * bool(command.error)}{command.error}"
        return LogEvent(*at, Subject.JOB, command.job, state, detail[:DETAIL_MAX])
    if isinstance(command, ControlJob):
        why = command.why[:DETAIL_MAX]
        return LogEvent(*at, Subject.JOB, command.job, command.order.value, why)
    count = f"{command.info.count} instance{'s' * (command.info.count != 1)}"
    return LogEvent(*at, Subject.JOB, command.info.name, "submitted", count)


def _admitted(at: _At, agent: AgentRecord) -> LogEvent:
    more = f", not trusted with {agent.distrusted}" if agent.distrusted else ""
    detail = f"{agent.info.hostname}{more}"
    return LogEvent(*at, Subject.AGENT, agent.agent_id, "active", detail[:DETAIL_MAX])


def _agent_event(
    at: _At, command: MarkAgentUnreachable | DrainAgent | ConvertResources | RecordBrokenGpus
) -> LogEvent:
    match command:
        case MarkAgentUnreachable():
            state, detail = "unreachable", ""
        case DrainAgent():
            state, detail = "activated" if command.drain is None else "draining", ""
        case RecordBrokenGpus():
            state = "GPUs broken" if command.gpus else "GPUs repaired"
            detail = ",".join(each.gpu for each in command.gpus)
        case ConvertResources():
            state, detail = command.operation.kind.value, str(command.operation.resources)
        case _:
            assert_never(command)
    return LogEvent(*at, Subject.AGENT, command.agent_id, state, detail[:DETAIL_MAX])


def _framework_event(
    at: _At, command: AdmitFramework | MarkFrameworkDisconnected | RemoveFramework
) -> LogEvent:
    match command:
        case AdmitFramework():
            state, detail = "subscribed", command.info.name
        case MarkFrameworkDisconnected():
            state, detail = "disconnected", ""
        case RemoveFramework():
            state, detail = "removed", ""
        case _:
            assert_never(command)
    return LogEvent(*at, Subject.FRAMEWORK, command.framework_id, state, detail[:DETAIL_MAX])
