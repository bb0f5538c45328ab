"""Commands about backups, the recovery key, and the hold after a restore."""

from msgspec.structs import replace

from trimast.master.registry.access.auth import LOCKOUT_IN_PROGRESS
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.jobs.command import JobCommand, weight_of
from trimast.master.registry.jobs.records import HoldCause
from trimast.master.registry.jobs.submission import ControlJob, JobAction
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName, MasterId
from trimast.model.refusal import RefusalReason


class SetRecoveryKey(Command):
    """Sets the key for which later backups are encrypted, and makes a scheduled backup due.

    Attributes:
        recipient: The public half of the recovery key, in the format of age.
    """

    recipient: str

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        if state.backups.recipient == self.recipient:
            return refused(RefusalReason.NOTHING_TO_DO, "this is the recovery key already")
        if state.access.is_locking_out:  # See `AccessCommand.GIVES_ACCESS`.
            return LOCKOUT_IN_PROGRESS
        self.store(state)
        return APPLIED

    def store(self, state: RegistryState) -> None:
        state.backups = replace(state.backups, recipient=self.recipient, scheduled_at_ms=0)

    def __str__(self) -> str:
        return f"encrypt backups for {self.recipient}"


class RecordBackup(Command):
    """Records that a master has written or sent a complete backup.

    Attributes:
        recipient: The key for which the backup was encrypted, or "".
        path: The URL of a scheduled backup, its file on that master, or "" if a user fetched it.
    """

    master_id: MasterId
    recipient: str
    path: str = ""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        if self.recipient != state.backups.recipient:
            return refused(RefusalReason.NOTHING_TO_DO, "the recovery key has been replaced since")
        backups = replace(
            state.backups, made_at_ms=commit.at_ms, made_by=self.master_id, path=self.path
        )
        if self.path:
            backups = replace(backups, scheduled_at_ms=commit.clock_ms, error="")
        state.backups = backups
        return APPLIED

    def __str__(self) -> str:
        return f"record a backup by {self.master_id}"


class RecordBackupFailure(Command):
    """Records why a scheduled backup has failed."""

    master_id: MasterId
    error: str

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        state.backups = replace(state.backups, error=f"{self.master_id}: {self.error}")
        return APPLIED

    def __str__(self) -> str:
        return f"record a failed backup by {self.master_id}"


class ReleaseHold(JobCommand):
    """Releases a batch of the jobs that a restore has held.

    Attributes:
        is_last: Whether the hold itself ends, so that tasks may be killed and replaced again.
    """

    jobs: tuple[JobName, ...]
    is_last: bool

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        if not state.restore.is_held:
            return refused(RefusalReason.NOTHING_TO_DO, "nothing is held after a restore")
        for name in self.jobs:
            job = state.jobs.records.get(name)
            if job is not None and job.hold_cause is HoldCause.RESTORE:
                ControlJob(name, JobAction.RELEASE).apply(state, commit)
        if self.is_last:
            state.jobs.survivors_on.clear()
            state.jobs.survivors_of.clear()
            state.restore = replace(state.restore, is_held=False)
        return APPLIED

    def __str__(self) -> str:
        if self.is_last:
            return "release the hold after the restore"
        return "release jobs after the restore"

    @property
    def weight(self) -> int:
        return weight_of(len(self.jobs))
