"""Keeps a restarted instance from writing its output twice into a pipe or a file."""

from hashlib import sha256
from typing import Final

BLOCK_BYTES: Final = 4096
_DIGEST_BYTES: Final = 16
DIFFERS: Final = "it was restarted, and its attempts have written different output"


class RepeatedOutput:
    """Skips what an attempt repeats of the output that earlier ones have delivered.

    It remembers a digest of each whole block, so the memory is 0.4 % of the output.
    """

    def __init__(self) -> None:
        self._digests = bytearray()
        self._last_block = bytearray()
        """The delivered bytes after the last whole block."""
        self._position = 0
        """How much of the present attempt's output is delivered or skipped."""
        self._undecided = bytearray()
        self._has_diverged = False
        self._read_bytes = 0
        """The length of the present attempt's output so far."""
        self._carried_bytes = 0
        self._earlier_bytes = 0
        """How much was delivered of the output that the present attempt may continue."""

    @property
    def is_exact(self) -> bool:
        """Whether all that was delivered is exactly the output of the present attempt."""
        return not self._has_diverged and self._position == self._delivered_bytes

    @property
    def _whole_bytes(self) -> int:
        return len(self._digests) // _DIGEST_BYTES * BLOCK_BYTES

    @property
    def _delivered_bytes(self) -> int:
        return self._whole_bytes + len(self._last_block)

    @property
    def _shown_bytes(self) -> int:
        """The length of what the present attempt has carried over from delivered output."""
        return min(self._carried_bytes, self._earlier_bytes)

    def begin_attempt(self) -> None:
        if self._read_bytes:
            self._earlier_bytes = max(self._read_bytes, self._shown_bytes)
        self._read_bytes = 0
        self._carried_bytes = 0
        self._position = 0
        self._undecided.clear()

    def select_new(self, data: bytes, carried_bytes: int = 0) -> bytes:
        """Return what to deliver of the next output.

        After a difference, that is all of it, except what a resumed attempt has carried over.

        Args:
            carried_bytes: How much of the attempt's output is from the attempts that it continues.
        """
        self._read_bytes += len(data)
        self._carried_bytes = carried_bytes
        self._undecided += data
        if self._has_diverged:
            return self.flush()
        self._skip_repetition()
        if not self._has_diverged and self._position < self._delivered_bytes:
            return b""
        new = self.flush()
        self._remember(new)
        return new

    def flush(self) -> bytes:
        """Return the output that could not be compared yet. Call this after the last attempt."""
        begin = self._read_bytes - len(self._undecided)
        undecided = bytes(self._undecided[max(0, self._shown_bytes - begin) :])
        self._undecided.clear()
        return undecided

    def _skip_repetition(self) -> None:
        while self._position < self._whole_bytes:
            if len(self._undecided) < BLOCK_BYTES:
                return
            start = self._position // BLOCK_BYTES * _DIGEST_BYTES
            expected = self._digests[start : start + _DIGEST_BYTES]
            if _digest(self._undecided[:BLOCK_BYTES]) != expected:
                self._has_diverged = True
                return
            del self._undecided[:BLOCK_BYTES]
            self._position += BLOCK_BYTES
        rest = self._last_block[self._position - self._whole_bytes :]
        if not rest.startswith(self._undecided[: len(rest)]):
            self._has_diverged = True
        elif len(self._undecided) >= len(rest):
            del self._undecided[: len(rest)]
            self._position += len(rest)

    def _remember(self, data: bytes) -> None:
        self._position += len(data)
        self._last_block += data
        while len(self._last_block) >= BLOCK_BYTES:
            self._digests += _digest(self._last_block[:BLOCK_BYTES])
            del self._last_block[:BLOCK_BYTES]


def _digest(block: bytearray) -> bytes:
    return sha256(block).digest()[:_DIGEST_BYTES]
