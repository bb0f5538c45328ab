"""The rounds of a drill, and what the command needs of each kind of drill."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

from trimast.model.canary import Damage


@dataclass(frozen=True, slots=True)
class Round:
    """One fault, and the recovery from it.

    Attributes:
        target: The process that it has hit.
        seconds: The time until each stage of the recovery.
    """

    target: str
    seconds: Mapping[str, float]
    damage: Damage


class Drill(Protocol):
    """A kind of drill. Its methods raise Failed."""

    async def check(self) -> str:
        """Return a description of the fault and its cluster, if the drill is safe."""

    async def run_round(self) -> Round:
        """Cause the fault once, and return the verdict after the recovery."""

    async def close(self) -> None:
        """Clean up after the last round, or after an interruption."""
