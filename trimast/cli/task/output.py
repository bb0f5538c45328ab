"""Reads a task's stdout or stderr while it grows and is rotated."""

import itertools
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple
from urllib.parse import quote

from trimast.cli.errors import Failed
from trimast.cli.task.agent_http import AgentConnection, fetch_from_agent
from trimast.model.jobs.choices import ROTATED
from trimast.net.http_peer import HttpPeer
from trimast.net.short_http import HttpResponse

PIECE_BYTES: Final = 1024 * 1024
"""The most that an agent returns for one request."""
ROTATING_TRIES: Final = 20
ROTATING_PAUSE_S: Final = 0.05
SIZE_HEADER: Final = "trimast-file-bytes"
DROPPED_HEADER: Final = "trimast-file-dropped-bytes"


class Chunk(NamedTuple):
    """A chunk of an output file.

    Attributes:
        file_bytes: The current size of the file.
        dropped_bytes: The total that rotation has removed from its start.
    """

    data: bytes
    file_bytes: int
    dropped_bytes: int

    @property
    def end(self) -> int:
        return self.dropped_bytes + self.file_bytes


class TaskOutput:
    """A reader of one output file of a task.

    Args:
        fence: Identifies the launch, since task ids are reused; 0 for the latest.
        holds: Ask the agent to postpone the rotation, so that no output is missed.

    Attributes:
        missed_bytes: Output that was rotated away and deleted before it was read.
    """

    def __init__(
        self,
        agent: HttpPeer | AgentConnection,
        framework_id: str,
        task_id: str,
        name: str,
        *,
        fence: int = 0,
        holds: bool = False,
    ) -> None:
        self.missed_bytes = 0
        parts = (framework_id, task_id, name)
        self._fetch: Callable[..., HttpResponse]
        if isinstance(agent, HttpPeer):
            self._fetch = partial(fetch_from_agent, agent)
        else:
            self._fetch = agent.fetch
        self._path = "/sandbox/" + "/".join(quote(part, safe="") for part in parts)
        self._query: dict[str, int] = {}
        if fence:
            self._query["fence"] = fence
        if holds:
            self._query["hold"] = 1
        self._position = 0
        self._dropped = 0

    @property
    def position(self) -> int:
        """Position in the whole output: bytes read, skipped or missed."""
        return self._position

    def written_bytes(self) -> int:
        """Return the total size of the output so far. Raises Failed."""
        chunk = self._read(0, 0)
        return chunk.dropped_bytes + chunk.file_bytes

    def skip_to_last(self, lines: int) -> None:
        """Continue at the last `lines` lines. Raises Failed."""
        chunk = self._read(0, 0)
        self._dropped = self._position = chunk.dropped_bytes
        begin = chunk.file_bytes
        found = 0
        while begin > 0:
            length = min(PIECE_BYTES, begin)
            data = self._read(begin - length, length).data
            if begin == chunk.file_bytes:
                data = data.removesuffix(b"\n")  # A final line break does not start another line.
            for index in reversed(range(len(data))):
                if data[index] == 0x0A and (found := found + 1) == lines:
                    self._position = chunk.dropped_bytes + begin - length + index + 1
                    return
            begin -= length
        if lines == 0:
            self._position = chunk.dropped_bytes + chunk.file_bytes

    def read(self) -> bytes:
        """Return the next bytes, or b"" if there are none yet. Raises Failed."""
        while True:
            chunk = self._read(max(0, self._position - self._dropped), PIECE_BYTES)
            if chunk.dropped_bytes == self._dropped:
                break
            if data := self._read_rotated(chunk.dropped_bytes):
                self._position += len(data)
                return data
            self._dropped = chunk.dropped_bytes
            self._miss_until(self._dropped)
        if not chunk.data and self._position > self._dropped + chunk.file_bytes:
            # Truncated by another program, or by an agent that does not know the amount.
            self._position = self._dropped
            if not chunk.file_bytes:
                return b""
            return self.read()
        self._position += len(chunk.data)
        return chunk.data

    def _read_rotated(self, end: int) -> bytes:
        """Read the next bytes from rotated files, which contain the output up to `end`."""
        tries = ROTATING_TRIES
        while self._position < end and tries > 0:
            older = list(self._rotated_files())
            for suffix, chunk in older:
                if chunk.dropped_bytes <= self._position < chunk.end:
                    offset = self._position - chunk.dropped_bytes
                    found = self._read(offset, PIECE_BYTES, suffix)
                    if found.dropped_bytes == chunk.dropped_bytes:
                        return found.data
                    break
            else:
                if older and older[0][1].end == end:
                    # No rotated file has this position anymore, so skip to the next that exists.
                    starts = [rotated.dropped_bytes for _, rotated in older]
                    starts_ahead = [start for start in starts if start > self._position]
                    self._miss_until(min(starts_ahead, default=end))
                    continue
            # Rotation is renaming the files right now.
            tries -= 1
            time.sleep(ROTATING_PAUSE_S)
        return b""

    def _miss_until(self, position: int) -> None:
        self.missed_bytes += max(0, position - self._position)
        self._position = max(self._position, position)

    def _rotated_files(self) -> Iterator[tuple[str, Chunk]]:
        for number in itertools.count(1):
            try:
                yield f"{ROTATED}{number}", self._read(0, 0, f"{ROTATED}{number}")
            except Failed:
                return

    def _read(self, offset: int, length: int, suffix: str = "") -> Chunk:
        path = self._path + suffix
        response = self._fetch(path, offset=offset, length=length, **self._query)
        size = int(response.headers.get(SIZE_HEADER, 0))
        return Chunk(response.body, size, int(response.headers.get(DROPPED_HEADER, 0)))
