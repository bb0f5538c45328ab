"""The base class of access control commands."""

from master.registry.access.state import AccessState
from master.registry.command import Command, Commit
from master.registry.outcome import APPLIED, Outcome, refused
from master.registry.state import RegistryState
from trimast.model.refusal import RefusalReason, Refused


class AccessCommand(Command):
    """A command that changes identities or permissions."""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Apply the change to a copy of the access state, which has no undo log.

        Copying is affordable because the access state rarely changes.
        """
        access = state.access.copy()
        outcome = self.change(access, commit.at_ms)
        if outcome is APPLIED:
            state.access = access
        return outcome

    def change(self, access: AccessState, at_ms: int) -> Outcome:
        outcome = self._change(access, at_ms)
        if outcome is APPLIED:
            access.version += 1
        return outcome

    def _change(self, access: AccessState, at_ms: int) -> Outcome:
        """Change `access` as the command requires, or return a refusal."""
        raise NotImplementedError


class RecordAction(AccessCommand):
    """Records an action in the audit log without changing the registry.

    Attributes:
        action: A description, such as "transfer-leader m2".
    """

    action: str

    def change(self, _access: AccessState, _at_ms: int) -> Outcome:
        return APPLIED

    def __str__(self) -> str:
        return self.action


def nothing(detail: str) -> Refused:
    return refused(RefusalReason.NOTHING_TO_DO, detail)


def invalid(detail: str) -> Refused:
    return refused(RefusalReason.INVALID, detail)
