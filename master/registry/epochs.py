"""Commands that a leader issues about itself: the start of its epoch, and internal errors.

Raft alone does not do this. A deposed leader may have proposed a command that a later leader still
commits; it was decided on a state that no longer holds.
"""

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.state import RegistryState
from trimast.model.ids import MasterId
from trimast.model.refusal import RefusalReason


class BeginEpoch(Command):
    """First command of a new leader. From here on, commands of earlier leaders are refused.

    Attributes:
        cause: Why the epoch begins, for display only.
    """

    leader_id: MasterId
    cause: str = ""

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        state.epoch += 1
        state.leader_id = self.leader_id
        return APPLIED

    def __str__(self) -> str:
        return f"{self.leader_id} leads"


class ConfirmQuorum(Command):
    """A no-op whose commit proves that the leader has a quorum."""

    def apply(self, _state: RegistryState, _commit: Commit) -> Outcome:
        return APPLIED

    def __str__(self) -> str:
        return "check that a majority follows"


def stale_epoch(state: RegistryState, epoch: int) -> Outcome:
    return refused(
        RefusalReason.STALE_EPOCH,
        f"the command is from epoch {epoch}; the current epoch is {state.epoch}",
    )


class RecordInternalError(Command):
    """Lets all masters refuse the same request for a while. Changes nothing in the registry.

    Attributes:
        request: The digest of the request, see `trimast.master.leader.requests`.
        master_id: The master whose log has the details.
    """

    request: bytes
    master_id: MasterId

    def apply(self, _state: RegistryState, _commit: Commit) -> Outcome:
        return APPLIED

    def __str__(self) -> str:
        return f"record an internal error of {self.master_id}"
