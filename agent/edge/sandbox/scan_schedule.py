"""Decides which sandboxes to check in a round. Those that do not change are checked less often."""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

ROUNDS_MAX: Final = 8
"""The maximum number of rounds between two checks of a sandbox."""


@dataclass(slots=True)
class _Backoff:
    """The exponential backoff of one sandbox.

    Attributes:
        size: The size at the last check.
        rounds: The number of rounds between two checks.
        left: The number of rounds until the next check.
    """

    size: int
    rounds: int = 1
    left: int = 0


class ScanSchedule:
    def __init__(self) -> None:
        self._backoffs: dict[Path, _Backoff] = {}

    def due(self, paths: Iterable[Path]) -> list[Path]:
        """Return the paths to check in this round, and forget any that are not in `paths`."""
        backoffs: dict[Path, _Backoff] = {}
        due: list[Path] = []
        for path in paths:
            backoff = self._backoffs.get(path)
            if backoff is None:
                due.append(path)
                continue
            backoffs[path] = backoff
            if backoff.left:
                backoff.left -= 1
            else:
                due.append(path)
        self._backoffs = backoffs
        return due

    def checked(self, path: Path, size: int) -> None:
        """Record the result of checking a path that was due."""
        backoff = self._backoffs.get(path)
        if backoff is None:
            self._backoffs[path] = _Backoff(size)
            return
        backoff.rounds = min(ROUNDS_MAX, 2 * backoff.rounds) if backoff.size == size else 1
        backoff.left = backoff.rounds - 1
        backoff.size = size
