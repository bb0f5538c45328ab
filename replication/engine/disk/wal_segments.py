"""Tracks the files of the write-ahead log, and which of them can be removed."""

from dataclasses import dataclass
from typing import Final

SUFFIX: Final = ".wal"


@dataclass(slots=True)
class _Segment:
    """One file of the log.

    Attributes:
        start: The log position of its first byte.
        last_index: The highest index of any entry in it, or 0 if all of its entries are void.
    """

    start: int
    last_index: int = 0

    @property
    def name(self) -> str:
        return f"{self.start:016x}{SUFFIX}"


class Segments:
    """The segments of the log, oldest first."""

    def __init__(self) -> None:
        self._all: list[_Segment] = []

    @property
    def is_empty(self) -> bool:
        return not self._all

    @property
    def newest_start(self) -> int:
        return self._all[-1].start if self._all else 0

    @property
    def oldest_start(self) -> int:
        return self._all[0].start if self._all else 0

    def begin(self, start: int) -> str:
        """Add a segment, and return the name of its file."""
        self._all.append(_Segment(start))
        return self._all[-1].name

    def drop_newest(self) -> None:
        self._all.pop()

    def hold(self, index: int) -> None:
        self._all[-1].last_index = max(self._all[-1].last_index, index)

    def make_void(self) -> None:
        for segment in self._all:
            segment.last_index = 0

    def take_unneeded(self, keep_from: int, synced_position: int) -> list[str]:
        """Remove and return the names of the oldest files with only entries before `keep_from`.

        A file is returned only after its successor is on disk.
        """
        unneeded: list[str] = []
        while (
            len(self._all) > 1
            and self._all[0].last_index < keep_from
            and self._all[1].start < synced_position
        ):
            unneeded.append(self._all.pop(0).name)
        return unneeded
