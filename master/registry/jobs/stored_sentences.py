"""The sentences that releases 1.0 and 1.1 store instead of codes, and what they mean.

They are stored formats, so never reword them: `apply` recognizes them in old logs and snapshots,
and until all masters run release 1.2. Masters that disagreed about one would diverge.
See docs/decisions/0132-codes-instead-of-sentences.md.
"""

from typing import Final

from trimast.model.ids import AgentId

SET_ASIDE: Final = "set aside because of a bug in Trimast"
"""How `JobRecord.held` begins if a command of the leader about the job has raised."""
HELD_BY_RESTORE: Final = (
    "the cluster was restored from a backup, and this job may have run since (trimast hold list)"
)
"""The value of `JobRecord.held` for the jobs that a restore has held."""
TAG_MOVED: Final = "it ran another image than the rest of its job, because the tag was moved"
"""The message of an attempt that does not count because of its image."""
UPDATE_STOPPED: Final = "the update has stopped"
"""How `JobRecord.update_error` ends if no rollback has followed the failure."""


def is_set_aside(hold_reason: str) -> bool:
    return hold_reason.startswith(SET_ASIDE)


def is_held_by_restore(hold_reason: str) -> bool:
    return hold_reason == HELD_BY_RESTORE


def escape_hold_reason(reason: str) -> str:
    """Return a user's reason, in quotes if the old rules would take it for one of ours."""
    if is_set_aside(reason) or is_held_by_restore(reason):
        return f'"{reason}"'
    return reason


def is_tag_moved(message: str) -> bool:
    return message == TAG_MOVED


def is_update_stopped(update_error: str) -> bool:
    return update_error.endswith(UPDATE_STOPPED)


def without_update_stopped(update_error: str) -> str:
    return update_error.removesuffix(f": {UPDATE_STOPPED}")


def find_failed_machine(pool_error: str) -> AgentId:
    """Return the machine that `PoolRecord.error` is about. Only views depend on it."""
    return AgentId(pool_error.partition(":")[0])


def is_start_postponed(restart_reason: str) -> bool:
    """Return whether an agent has reported a transient error. Only views depend on it."""
    return restart_reason.startswith("waiting to start")
