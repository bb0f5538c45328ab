"""The records of the agent's journal. Replayed in order, they restore the agent's state.

Class names and the order of fields are the format: see docs/decisions/0044-formats-of-an-agent.md.
"""

from collections.abc import Iterable
from typing import Final

from trimast.agent.core.executors.executor import ExecutorMetadata
from trimast.agent.core.tasks.task import NO_METADATA, TaskMetadata
from trimast.agent.launcher.json_codec import Decoder, encode
from trimast.model.ids import AgentId, ExecutorKey, TaskKey
from trimast.model.status_update import StatusUpdate
from trimast.model.value import Value


class AgentRegistered(Value, tag=True):
    """The ids of the agent and of its cluster."""

    agent_id: AgentId
    cluster_uuid: str = ""


class AgentConfigured(Value, tag=True):
    """The agent's most recent resources and attributes.

    Attributes:
        resources: The resources as a string.
        attributes: Sorted pairs of name and value.
    """

    resources: str
    attributes: tuple[tuple[str, str], ...]


class EpochSeen(Value, tag=True):
    """A new epoch. The record is on disk before any order of that epoch is executed."""

    epoch: int


class TaskAccepted(Value, tag=True):
    """A new task. The record is on disk before the task is started.

    It is written again when the time limit changes, and with the settlement of a range.

    Attributes:
        settled: The sequence number up to which all of the task's reports are acknowledged.
    """

    key: TaskKey
    fence: int
    settled: int = 0
    metadata: TaskMetadata = NO_METADATA


class ProcessSpawned(Value, tag=True):
    """The identity of a process, which stays unique even if its pid is reused.

    Attributes:
        start_ticks: When the process started, in clock ticks since boot.
        boot_id: The kernel's boot id at that time.
    """

    key: TaskKey
    fence: int
    pid: int
    start_ticks: int
    boot_id: str


class StatusReported(Value, tag=True):
    """A status report. The record is on disk before the report is sent."""

    update: StatusUpdate


class ReportsAcknowledged(Value, tag=True):
    """The masters have committed these reports. If this record is lost, they are sent once more."""

    uuids: tuple[bytes, ...]


class TasksForgotten(Value, tag=True):
    """Forgotten tasks, with the fence of each, so that they are never started again."""

    ended: tuple[tuple[TaskKey, int], ...]


class ExecutorAccepted(Value, tag=True):
    """A new executor, recorded before it is started. `ProcessSpawned` records its process."""

    key: ExecutorKey
    fence: int
    metadata: ExecutorMetadata


class ExecutorEnded(Value, tag=True):
    """The executor's process has exited."""

    key: ExecutorKey
    fence: int


class StatusesAcknowledged(Value, tag=True):
    """Acknowledged statuses that a task's executor may still resend."""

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
