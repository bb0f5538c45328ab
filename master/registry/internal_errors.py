"""A leader's record of a request that it could not handle because of a bug."""

from master.registry.command import Command, Commit
from master.registry.outcome import APPLIED, Outcome
from master.registry.state import RegistryState
from trimast.model.ids import MasterId


class RecordInternalError(Command):
    """Lets all masters refuse the same request for a while. Changes nothing in the registry.

    Attributes:
        request: the digest of the request, see `master.leader.requests`.
        master_id: the master whose log has the details.
    """

    request: bytes
    master_id: MasterId

    def apply(self, _state: RegistryState, _commit: Commit) -> Outcome:
        return APPLIED

    def __str__(self) -> str:
        return f"record an internal error of {self.master_id}"
