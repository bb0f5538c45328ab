"""The commands of the autopilot, and the masters that it may use."""

from typing import Final

from msgspec.structs import replace

from trimast.master.registry.command import Command, Commit
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.master.registry.state import RegistryState
from trimast.model.access import IdentityRecord
from trimast.model.identity import IdentityKind

SIZE_DEFAULT: Final = 3


class ConfigureAutopilot(Command):
    """Changes the given settings of the autopilot.

    Attributes:
        is_on, size: See `AutopilotRecord`. None keeps the setting.
        remove, admit: The masters that may no longer be spares, and those that may again.
    """

    is_on: bool | None = None
    size: int | None = None
    remove: tuple[str, ...] = ()
    admit: tuple[str, ...] = ()

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        record = state.autopilot
        if self.is_on is not None:
            record = replace(record, is_on=self.is_on)
        if self.size is not None:
            record = replace(record, size=self.size)
        removed = {*record.removed, *self.remove}.difference(self.admit)
        # A revoked master cannot return, so it need not be remembered.
        removed.intersection_update(state.access.master_ids)
        state.autopilot = replace(record, removed=tuple(sorted(removed)))
        return APPLIED

    def __str__(self) -> str:
        changes = [f"without {name}" for name in self.remove]
        changes += [f"with {name}" for name in self.admit]
        if self.is_on is not None:
            changes.append("on" if self.is_on else "off")
        if self.size is not None:
            changes.append(f"size {self.size}")
        return f"configure the autopilot: {', '.join(changes) or 'no change'}"


class RecordAutopilotDecision(Command):
    """Adds a decision of the autopilot to the events of all masters.

    Attributes:
        state: An `Action`, `refused`, or a `WaitReason`.
        detail: The decision in words.
        is_wait: Whether it is a decision to change nothing, which the registry does not keep.
    """

    state: str
    detail: str
    is_wait: bool = False

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        if not self.is_wait:
            state.autopilot = replace(
                state.autopilot, last_decision=self.detail, decided_at_ms=commit.at_ms
            )
        return APPLIED

    def __str__(self) -> str:
        return f"autopilot: {self.detail}"


def list_roster(state: RegistryState) -> list[IdentityRecord]:
    """Return the masters that the autopilot may use, in the order of their last join or move."""
    names = [name for name in state.access.master_ids if is_on_roster(state, name)]
    return [state.access.identities[IdentityKind.MASTER, name] for name in names]


def is_on_roster(state: RegistryState, master_id: str) -> bool:
    """Return whether the autopilot may use a master that has an identity."""
    return state.autopilot.size > 0 and master_id not in state.autopilot.removed
