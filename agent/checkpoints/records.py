"""The records of the agent's journal. Replayed in order, they restore the agent's state.

Class names and the order of fields are the format: see docs/decisions/0044-formats-of-an-agent.md.
"""

from collections.abc import Iterable
from typing import Final

from agent.codecs.json_codec import Decoder, encode
from agent.held.executor import ExecutorMetadata
from agent.held.task import NO_METADATA, TaskMetadata
from trimast.model.ids import AgentId, ExecutorKey, TaskKey
from trimast.model.status_update import StatusUpdate
from trimast.model.value import Value


class AgentRegistered(Value, tag=True):
    agent_id: AgentId


class AgentConfigured(Value, tag=True):
    """The resources and attributes that the agent last had.

    Attributes:
        resources: as text.
        attributes: name and text, sorted.
    """

    resources: str
    attributes: tuple[tuple[str, str], ...]


class EpochSeen(Value, tag=True):
    """On disk before an order of that epoch is executed."""

    epoch: int


class TaskAccepted(Value, tag=True):
    """On disk before the task is started.

    Attributes:
        settled: sequence number up to which all reports about it are acknowledged.
    """

    key: TaskKey
    fence: int
    settled: int = 0
    metadata: TaskMetadata = NO_METADATA


class ProcessSpawned(Value, tag=True):
    """Identifies a process, even if its pid is used again later.

    Attributes:
        start_ticks: when the process started, in clock ticks after the kernel did.
        boot_id: of the kernel at that time.
    """

    key: TaskKey
    fence: int
    pid: int
    start_ticks: int
    boot_id: str


class StatusReported(Value, tag=True):
    """On disk before the report is sent."""

    update: StatusUpdate


class ReportsAcknowledged(Value, tag=True):
    """The masters have committed these reports. If this record is lost, they are sent once more."""

    uuids: tuple[bytes, ...]


class TasksForgotten(Value, tag=True):
    """Forgotten tasks, with the fence of each, so that they are never started again."""

    ended: tuple[tuple[TaskKey, int], ...]


class ExecutorAccepted(Value, tag=True):
    """On disk before the executor is started. `ProcessSpawned` records its process."""

    key: ExecutorKey
    fence: int
    metadata: ExecutorMetadata


class ExecutorEnded(Value, tag=True):
    """The process of the executor has ended."""

    key: ExecutorKey
    fence: int


class StatusesAcknowledged(Value, tag=True):
    """Statuses of a task's executor that masters have acknowledged, but that it may repeat."""

    key: TaskKey
    fence: int
    uuids: tuple[bytes, ...]


Record = (
    AgentRegistered
    | AgentConfigured
    | EpochSeen
    | TaskAccepted
    | ProcessSpawned
    | StatusReported
    | ReportsAcknowledged
    | TasksForgotten
    | ExecutorAccepted
    | ExecutorEnded
    | StatusesAcknowledged
)

_DECODER: Final = Decoder[list[Record]](list[Record])


def records_to_bytes(records: Iterable[Record]) -> bytes:
    return encode(list(records))


def records_from_bytes(data: bytes) -> list[Record]:
    """Return the records in a frame's payload, or raise DecodeError."""
    return _DECODER.decode(data)
