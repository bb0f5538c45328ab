"""Base of all commands about access to the cluster."""

from master.registry.access.state import AccessState
from master.registry.command import Command, Commit
from master.registry.outcome import APPLIED, Outcome, refused
from master.registry.state import RegistryState
from trimast.model.refusal import RefusalReason, Refused


class AccessCommand(Command):
    """A command that changes identities or permissions."""

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """On a copy, since permissions do not note their changes. They change rarely."""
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
        """The rule of the command."""
        raise NotImplementedError


class RecordAction(AccessCommand):
    """Notes an action that changes nothing in the registry, for the audit log.

    Attributes:
        action: such as "transfer-leader m2".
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
