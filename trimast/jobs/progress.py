"""Shows the progress of a slow transfer on a terminal."""

import sys
import time
from typing import Final, Self

DELAY_S: Final = 0.5
INTERVAL_S: Final = 0.1
_WIDTH: Final = 24
_CLEAR_LINE: Final = "\r\033[K"


class TransferBar:
    """A line on stderr that appears after `DELAY_S`, and is erased at the end of the block."""

    def __init__(self, label: str, total_bytes: int) -> None:
        self._label = label
        self._total_bytes = max(1, total_bytes)
        self._done_bytes = 0
        self._is_terminal = sys.stderr is not None and sys.stderr.isatty()
        self._is_shown = False
        self._due_s = time.monotonic() + DELAY_S

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_shown:
            _replace_line("")

    def advance(self, more_bytes: int) -> None:
        self.move_to(self._done_bytes + more_bytes)

    def move_to(self, done_bytes: int) -> None:
        self._done_bytes = min(done_bytes, self._total_bytes)
        if not self._is_terminal or time.monotonic() < self._due_s:
            return
        self._due_s = time.monotonic() + INTERVAL_S
        self._is_shown = True
        bar = "#" * (_WIDTH * self._done_bytes // self._total_bytes)
        amounts = f"{self._done_bytes / 2**20:.1f} of {self._total_bytes / 2**20:.1f} MiB"
        _replace_line(f"{self._label} [{bar:-<{_WIDTH}}] {amounts}")


def _replace_line(text: str) -> None:
    sys.stderr.write(_CLEAR_LINE + text)
    sys.stderr.flush()
