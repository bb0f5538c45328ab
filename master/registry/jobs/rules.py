"""Versions of the rules by which commands change jobs.

A command must have the same result on every master, also when the log is read again later. So a
changed rule does not count at once, but from `AdoptRules` on, which the leader proposes as soon as
every master knows the rule. Until then, all of them follow the earlier one.
"""

from typing import Final

from master.registry.command import Command, Commit
from master.registry.outcome import APPLIED, Outcome, refused
from master.registry.state import RegistryState
from trimast.model.refusal import RefusalReason

NEWEST: Final = 11
"""A version has the number of the command version that came with it."""


class AdoptRules(Command):
    """From here on, commands change jobs by the rules of this version: see `rules.py`."""

    SUBJECT = "the newest rules for jobs"

    version: int

    def apply(self, state: RegistryState, _commit: Commit) -> Outcome:
        if self.version <= state.jobs.rules:
            return refused(RefusalReason.NOTHING_TO_DO, f"rules {state.jobs.rules} apply already")
        state.jobs.rules = self.version
        return APPLIED

    def __str__(self) -> str:
        return f"adopt version {self.version} of the rules for jobs"

    @property
    def since(self) -> int:
        return self.version
