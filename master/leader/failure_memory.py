"""The leader's memory of its own commands that have raised; see `failed_commands.py`."""

from typing import Literal, NamedTuple

from msgspec import Struct, field

from trimast.model.ids import JobName
from trimast.model.refusal import Refused


class Scope(NamedTuple):
    """The part of the cluster that a command concerns."""

    kind: Literal["job", "pool", "cluster"]
    name: str = ""


class FailureMemory(Struct):
    """The commands that this leader does not propose again.

    Attributes:
        refusals: The outcome of each such command, by its scope and its signature.
        kinds: The classes of all commands that have raised. Others need no signature.
        suspects: The jobs whose reports were in a command that raised. Each gets commands of its
            own, so that the reports of the others are committed.
    """

    refusals: dict[Scope, dict[str, Refused]] = field(default_factory=dict)
    kinds: set[type] = field(default_factory=set)
    suspects: set[JobName] = field(default_factory=set)

    def find(self, scope: Scope, signature: str) -> Refused | None:
        return self.refusals.get(scope, {}).get(signature)

    def describe(self, scope: Scope) -> str:
        """Return the first error in a scope, or "" if there is none."""
        refusals = self.refusals.get(scope, {}).values()
        return next((refusal.detail for refusal in refusals), "")
