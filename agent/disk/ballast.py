"""Occupies half of the agent's reserve, so that even the fastest writer cannot take it."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import PRIVATE
from trimast.model.units import MIB

PIECES: Final = 512
"""There are many files, because the ballast also holds inodes."""


class Ballast:
    """Preallocated files without contents. Deleting them needs no space."""

    def __init__(self, directory: Path, reserve_bytes: int) -> None:
        self._directory = directory
        self._piece_bytes = min(MIB, max(1, reserve_bytes // 2 // PIECES))
        self.count = 0
        with suppress(OSError):
            self.count = len(os.listdir(directory))

    @property
    def size(self) -> Size:
        return Size(self.count * self._piece_bytes, self.count)

    def resize(self, count: int) -> None:
        """Keep this many pieces, or as many as the disk permits. This blocks."""
        with suppress(OSError):
            while self.count > count:
                (self._directory / str(self.count - 1)).unlink(missing_ok=True)
                self.count -= 1
            while self.count < count:
                self._add_piece()

    def _add_piece(self) -> None:
        if not self.count:
            self._directory.mkdir(PRIVATE, exist_ok=True)
        with (self._directory / str(self.count)).open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, self._piece_bytes)
        self.count += 1
