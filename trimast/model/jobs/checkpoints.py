"""Checkpoints: a directory that is an output of one attempt, and an input of the next.

A checkpoint is taken after the exit of its attempt, or is a copy of the directory at one moment
while the attempt runs. It never changes. The masters record where it is, and choose the one from
which an attempt resumes. Its data goes from agent to agent, or through the job's result store.
"""

from enum import StrEnum
from typing import Final

from trimast.model.ids import JobName
from trimast.model.value import Value

CHECKPOINT_VARIABLE: Final = "TRIMAST_CHECKPOINT"
DIGEST_BYTES: Final = 32
ROUND_WAIT_S: Final = 5.0
"""How long the members of a gang wait for each other at a `RoundStep`."""
DEFAULT_LOST_AFTER_MS: Final = 900_000
"""The default of `lost_after` in `JobSpec`. It is enough for a reboot."""
LOST_AFTER_COPY_MS: Final = 120_000
"""This replaces that default once another agent has a copy from the running attempt."""


class CheckpointId(Value):
    """The attempt that has left a checkpoint.

    Attributes:
        job_index: The log index of the job's submission.
        fence: The log index of the attempt's launch, or for a copy of a running directory, the
            result of `copy_fence`. So agents hold and send both kinds in the same way.
    """

    job: JobName
    job_index: int
    number: int
    attempt: int
    fence: int


class CheckpointHolder(Value):
    """An agent that has a checkpoint. The fields are those of `InputSource`."""

    agent_id: str
    address: str = ""
    key: str | None = None


class CheckpointSource(Value):
    """A checkpoint, and the places from which an agent can get it.

    Attributes:
        digest, size_bytes: As in `TakenCheckpoint`.
        store, prefix: Its directory in a result store, or "" if it is not stored.
    """

    id: CheckpointId
    digest: bytes
    size_bytes: int
    holders: tuple[CheckpointHolder, ...] = ()
    store: str = ""
    prefix: str = ""


class CheckpointPlan(Value):
    """The instructions for the checkpoint directory of one attempt.

    Attributes:
        directory: A path relative to the sandbox.
        id: The id of the checkpoint that this attempt leaves.
        resume: What the directory must contain before the process starts, or None.
        is_taken_after_success: True in a gang, whose successful instances may have to restart.
        changes: In a gang, the members' changes to merge into `resume`, by instance number. Each
            has the digest and the size of only that part of its archive.
        carries_results: Whether its checkpoints also have the results outside the directory.
    """

    directory: str
    id: CheckpointId
    resume: CheckpointSource | None = None
    is_taken_after_success: bool = False
    changes: tuple[CheckpointSource, ...] = ()
    carries_results: bool = False


class TakenCheckpoint(Value):
    """The report that a checkpoint is durable on the agent of its attempt, unless it has `error`.

    Attributes:
        digest: A SHA-256 that covers the names and contents of its files.
        is_stored: Whether it is also complete in the job's result store.
        error: Why the attempt has left no checkpoint, or "".
        is_empty: Whether the directory has no entries.
        changes_digest, changes_bytes: The SHA-256 and the size of the first part of its archive,
            which has what the attempt has changed. The digest may be missing.
        had_conflicts: Whether the attempt began with files that members of its gang had changed
            in different ways.
    """

    digest: bytes = b""
    size_bytes: int = 0
    is_stored: bool = False
    error: str = ""
    is_empty: bool = False
    changes_digest: bytes = b""
    changes_bytes: int = 0
    had_conflicts: bool = False


class RoundStep(StrEnum):
    """The steps in which the members of a gang, or one instance, copy their running directories.

    Each member confirms after LISTED that its directory has not changed since it was listed. So all
    copies show the moment at which the last member has reached that step.
    """

    READY = "ready"
    LISTED = "listed"
    COPIED = "copied"


class RoundReport(Value):
    """The report of a running attempt that it has reached a step.

    Attributes:
        id: That of its `CheckpointPlan`.
        round_ms: The leader's response to READY.
        has_changes: With READY, whether it needs a copy itself.
        copy, is_quiet: With COPIED, its copy, and whether the directory had been still for a while.
    """

    id: CheckpointId
    step: RoundStep
    round_ms: int = 0
    has_changes: bool = False
    copy: TakenCheckpoint | None = None
    is_quiet: bool = False


class CheckpointNeed(StrEnum):
    """The verdict of the leader on a checkpoint on an agent."""

    NEEDED = "needed"
    LEAVING = "leaving"
    """Another agent is about to copy it, so a stopping agent should keep serving it."""
    OBSOLETE = "obsolete"
    """No attempt will ever resume from it."""
    SUPERSEDED = "superseded"
    """It is obsolete, and a later attempt has left a checkpoint or has succeeded."""


class CopyOutcome(StrEnum):
    COPIED = "copied"
    FAILED = "failed"
    """Another try, or another agent, may succeed."""
    LOST = "lost"
    """Every holder has responded, and none has an intact copy."""


def copy_fence(round_ms: int) -> int:
    """Return the fence of the copies of a round. No log index reaches it, even after a restore."""
    return 2**61 + round_ms


def checkpoint_prefix(attempt_prefix: str) -> str:
    """Return the directory of a checkpoint in a store, given that of its attempt's results."""
    return f"{attempt_prefix}.checkpoint"
