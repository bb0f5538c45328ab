"""A range of bytes in a file, which agents and result stores interpret in the same way."""

from typing import NamedTuple


class FileRange(NamedTuple):
    """At most `length` bytes from `offset` on, or without an offset the last bytes of a file.

    An offset also counts the bytes that log rotation has deleted, so that it stays valid.
    """

    offset: int | None
    length: int

    def clip(self, size: int, dropped: int = 0) -> tuple[int, int]:
        """Return the start and the end of this range within the `size` bytes that were kept."""
        if self.offset is None:
            wanted = size - self.length
        else:
            wanted = self.offset - dropped
        begin = min(max(0, wanted), size)
        return begin, min(begin + self.length, size)
