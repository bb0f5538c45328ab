"""Reads a task's stdout or stderr while it grows and is rotated."""

from dataclasses import replace
from typing import Final

from trimast.output.errors import ReadError
from trimast.output.protocol import WHOLE, FileHeader, FileRange
from trimast.output.reader import Reader

PIECE_BYTES: Final = 1024 * 1024


class Tail:
    """A position in one stream of one task. Methods raise ReadError.

    Args:
        name: stdout or stderr.
        holds: Ask the agent to postpone the rotation, so that no output is missed.
        skips_carried: Skip the output of the earlier attempts that this one continues.

    Attributes:
        reader: Replace it when the task has been stored, to continue even if the agent fails.
        position: The bytes that were read, skipped or missed.
        missed_bytes: Output that rotation has deleted before it was read.
        carried_bytes: The output of those earlier attempts, as far as `read` has learned.
    """

    def __init__(
        self, reader: Reader, name: str, *, holds: bool = False, skips_carried: bool = False
    ) -> None:
        self.reader = reader
        self.position = 0
        self.missed_bytes = 0
        self.carried_bytes = 0
        self._name = name
        self._holds = holds
        self._skips_carried = skips_carried
        self._fence = 0
        self._final_bytes: int | None = None

    def written_bytes(self) -> int:
        """Return the total size of the output so far."""
        entry, _ = self._read(0, 0)
        return entry.end

    def skip_to_last(self, lines: int) -> None:
        """Continue at the last `lines` lines."""
        entry, _ = self._read(0, 0)
        self.position = entry.end
        end = entry.end - 1  # A final line break does not start another line.
        while lines and self.position > entry.dropped:
            begin = max(entry.dropped, end - self._piece_bytes)
            entry, data = self._read(begin, end - begin)
            self.position = max(begin, entry.dropped)
            index = max(0, end - self.position)
            while lines and (index := data.rfind(b"\n", 0, index)) >= 0:
                lines -= 1
            end = self.position
            if not lines:
                self.position += index + 1

    def read(self) -> bytes:
        """Return the next bytes, or b"" if there are none yet."""
        if self.position == self._final_bytes:
            return b""
        entry, data = self._read(self.position, self._piece_bytes)
        self.carried_bytes = max(self.carried_bytes, entry.carried)
        if self._skips_carried and self.position < entry.carried:
            self.position = entry.carried
            entry, data = self._read(self.position, self._piece_bytes)
        if self.position > entry.end and not entry.is_stored:
            # The task has truncated the file, or its file system cannot record what rotation has
            # deleted. In both cases, the new output begins with the current file.
            self.position = entry.dropped + entry.rotated
            entry, data = self._read(self.position, self._piece_bytes)
        missed = max(0, entry.dropped - self.position)
        self.missed_bytes += missed
        self.position += missed + len(data)
        return data

    @property
    def _piece_bytes(self) -> int:
        if self.reader.agent is None:
            return WHOLE.length  # A store reads the whole file for any range, to verify it.
        return PIECE_BYTES

    def _read(self, offset: int, length: int) -> tuple[FileHeader, bytes]:
        entry, data = self.reader.read_part(
            self._name, FileRange(offset, length), holds=self._holds
        )
        if entry.is_stored:
            # A stored stream is final, so there is no reason to wait for the agent again.
            self.reader = replace(self.reader, agent=None)
            self._final_bytes = entry.end
            return entry, data
        if entry.fence and self._fence not in (0, entry.fence):
            raise ReadError("a later task with the same id has replaced this task")
        self._fence = entry.fence
        if self.reader.launch is not None:
            self.reader = replace(
                self.reader, launch=self.reader.launch._replace(fence=entry.fence)
            )
        return entry, data
