"""The sentences that records from before release 1.2 have instead of codes, and what they mean.

They are stored formats, so never reword them: such records stay in the registry for any time.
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
UPDATE_STOPPED: Final = "the update has stopped"
"""How `JobRecord.update_error` ends if no rollback has followed the failure."""


def is_set_aside(hold_reason: str) -> bool:
    return hold_reason.startswith(SET_ASIDE)


def is_held_by_restore(hold_reason: str) -> bool:
    return hold_reason == HELD_BY_RESTORE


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
