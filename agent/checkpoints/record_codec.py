"""Converts records to bytes and back: each is a line with a JSON array, its kind first."""

import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, assert_never

from agent.checkpoints import records as rec
from agent.codecs.row_codec import RowCodec
from agent.codecs.value_codec import from_plain, to_json, to_plain
from agent.held.executor import ExecutorNotes
from agent.held.task import TaskNotes
from trimast.model.ids import ExecutorId, ExecutorKey, FrameworkId, TaskId, TaskKey
from trimast.model.status_update import StatusUpdate


class UnreadableRecordError(ValueError):
    """The record is complete, but this version does not know its kind or form."""


_NOTES: Final = RowCodec(
    TaskNotes,
    "boot_id",
    "kill_grace_ms",
    "name",
    "resources",
    "ends_with_agent",
    "executor_id",
    "watch",
    "group",
    "limits",
    "has_own_network",
    "group_size",
    "gpus",
    least=8,
)
_UPDATE: Final = RowCodec(
    StatusUpdate,
    "framework_id",
    "task_id",
    "agent_id",
    "fence",
    "sequence",
    "uuid",
    "state",
    "source",
    "timestamp_ms",
    "reason",
    "message",
    "exit_code",
    "signal",
    "executor_id",
    "healthy",
    "data",
    "labels",
    "check",
    "limitation",
    "is_paused",
    "container",
    least=13,
)


def records_to_bytes(records: Iterable[rec.Record]) -> bytes:
    return "\n".join(to_json(_to_list(record)) for record in records).encode("ascii")


def records_from_bytes(data: bytes) -> list[rec.Record]:
    """Raises UnreadableRecordError."""
    return [_from_line(line) for line in data.split(b"\n")]


def _to_list(record: rec.Record) -> list[Any]:
    match record:
        case rec.AgentAdmitted():
            return ["admitted", record.agent_id]
        case rec.AgentDescribed():
            return ["described", record.resources, *record.attributes]
        case rec.EpochSeen():
            return ["epoch", record.epoch]
        case rec.TaskAccepted():
            place = (*record.key, record.fence, record.settled)
            return ["accepted", *place, *_NOTES.write(record.notes)]
        case rec.ProcessBegun():
            process = (record.pid, record.start_ticks, record.boot_id)
            return ["begun", *record.key, record.fence, *process]
        case rec.ReportMade():
            return ["report", *_UPDATE.write(record.update)]
        case rec.ReportsAcknowledged():
            return ["taken", *(uuid.hex() for uuid in record.uuids)]
        case rec.TasksEnded():
            return ["ended", *([*key, fence] for key, fence in record.ended)]
        case rec.ExecutorAccepted():
            return ["executor", *record.key, record.fence, to_plain(record.notes)]
        case rec.ExecutorEnded():
            return ["executor_ended", *record.key, record.fence]
        case rec.StatusesAcknowledged():
            uuids = (uuid.hex() for uuid in record.uuids)
            return ["acknowledged", *record.key, record.fence, *uuids]
        case _:
            assert_never(record)


def _from_line(line: bytes) -> rec.Record:
    try:
        kind, *rest = json.loads(line)
        return _READERS[kind](*rest)
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        text = f"{line[:200]!r}: {type(error).__name__}: {error}"
        raise UnreadableRecordError(text) from error


def _described(resources: str, *attributes: list[str]) -> rec.AgentDescribed:
    return rec.AgentDescribed(resources, tuple((name, text) for name, text in attributes))


def _accepted(
    framework_id: str, task_id: str, fence: int, settled: int, *notes: Any
) -> rec.TaskAccepted:
    """Earlier versions wrote no notes."""
    return rec.TaskAccepted(_key(framework_id, task_id), fence, settled, _NOTES.read([*notes]))


def _executor(framework_id: str, executor_id: str, fence: int, notes: Any) -> rec.ExecutorAccepted:
    key = ExecutorKey(FrameworkId(framework_id), ExecutorId(executor_id))
    return rec.ExecutorAccepted(key, fence, from_plain(ExecutorNotes, notes))


def _executor_ended(framework_id: str, executor_id: str, fence: int) -> rec.ExecutorEnded:
    return rec.ExecutorEnded(ExecutorKey(FrameworkId(framework_id), ExecutorId(executor_id)), fence)


def _acknowledged(
    framework_id: str, task_id: str, fence: int, *uuids: str
) -> rec.StatusesAcknowledged:
    read = tuple(bytes.fromhex(uuid) for uuid in uuids)
    return rec.StatusesAcknowledged(_key(framework_id, task_id), fence, read)


def _begun(
    framework_id: str, task_id: str, fence: int, pid: int, start_ticks: int, boot_id: str
) -> rec.ProcessBegun:
    return rec.ProcessBegun(_key(framework_id, task_id), fence, pid, start_ticks, boot_id)


def _taken(*uuids: str) -> rec.ReportsAcknowledged:
    return rec.ReportsAcknowledged(tuple(bytes.fromhex(uuid) for uuid in uuids))


def _ended(*ended: list[Any]) -> rec.TasksEnded:
    return rec.TasksEnded(
        tuple((_key(framework_id, task_id), fence) for framework_id, task_id, fence in ended)
    )


def _key(framework_id: str, task_id: str) -> TaskKey:
    return TaskKey(FrameworkId(framework_id), TaskId(task_id))


def _report(*row: Any) -> rec.ReportMade:
    return rec.ReportMade(_UPDATE.read([*row]))


_READERS: Final[Mapping[str, Callable[..., rec.Record]]] = {
    "admitted": rec.AgentAdmitted,
    "described": _described,
    "epoch": rec.EpochSeen,
    "accepted": _accepted,
    "begun": _begun,
    "report": _report,
    "taken": _taken,
    "ended": _ended,
    "executor": _executor,
    "executor_ended": _executor_ended,
    "acknowledged": _acknowledged,
}
