"""Applies one committed command to the registry.

Deterministic: no clock, no randomness, no I/O. Every master applies the same commands in the same
order, and must arrive at the same state. That holds for a command that raises, too: none of its
changes remains. See docs/decisions/0026-commands-that-fail.md.

Each entry carries the epoch of the leader that proposed it. Only `BeginEpoch` is accepted from
another epoch than the current one, so a deposed leader can change nothing.
"""

from trimast.master.registry.access.ownership import OWNED_COMMANDS, validate_access
from trimast.master.registry.clock import ClockReading, ClusterMs
from trimast.master.registry.command import Commit, Entry
from trimast.master.registry.epochs import BeginEpoch, stale_epoch
from trimast.master.registry.outcome import Outcome, refused
from trimast.master.registry.requests import remember_outcome, validate_request
from trimast.master.registry.state import RegistryState
from trimast.model.refusal import RefusalReason
from trimast.model.releases import COMMAND_VERSION


def apply(state: RegistryState, index: int, entry: Entry) -> Outcome:
    """Apply the entry at log position `index` and return its outcome.

    Raises:
        Exception: The command has a bug. The state is rolled back.
    """
    command = entry.command
    version = state.command_version
    slurm_ids = state.slurm_ids
    # Raft may still commit the proposal of a deposed leader, which was decided on an old state.
    if entry.epoch != state.epoch and not isinstance(command, BeginEpoch):
        return stale_epoch(state, entry.epoch)
    # A new leader proposes its epoch before it has applied the whole log, and so has no clock yet.
    if not isinstance(command, BeginEpoch):
        _advance_clock(state, entry)
    # Start a new undo log, so that a rollback undoes only this command.
    state.changes.commit()
    try:
        if version < COMMAND_VERSION:  # `since` walks over all fields of a job.
            state.command_version = max(version, command.since)
        state.at_ms = entry.at_ms
        state.jobs.commit_index = index
        state.jobs.skew_ms = state.clock.skew_ms
        request = entry.client_request
        if request is not None and (refusal := validate_request(state, request)):
            return refusal
        outcome = _apply_if_allowed(state, index, entry)
        if request is not None:
            remember_outcome(state, index, request, command, outcome)
        return outcome
    except Exception:
        state.changes.rollback()
        # The undo log covers only dicts.
        state.command_version = version
        state.slurm_ids = slurm_ids
        raise


def _advance_clock(state: RegistryState, entry: Entry) -> None:
    """Take the time from an entry. It has passed even if the command is refused or raises."""
    clock_ms = max(state.clock_ms, entry.at_ms - entry.skew_ms)
    state.clock = ClockReading(entry.epoch, ClusterMs(clock_ms), entry.at_ms - clock_ms)


def _apply_if_allowed(state: RegistryState, index: int, entry: Entry) -> Outcome:
    command = entry.command
    # The leader checked before it proposed, but owners and permissions may have changed since.
    if entry.is_enrolled and isinstance(command, OWNED_COMMANDS):
        error = validate_access(state, command, entry.by, state.access.grant_of(entry.by))
        if error is not None:
            return refused(RefusalReason.NOT_ALLOWED, error)
    user = state.owner_name(entry.by)
    commit = Commit(
        index, entry.at_ms, user, entry.budget, entry.is_enrolled, skew_ms=state.clock.skew_ms
    )
    return command.apply(state, commit)
