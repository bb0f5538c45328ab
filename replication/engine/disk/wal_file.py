"""Appends to the newest segment of the log, and begins new segments."""

from replication.engine.disk.files import AppendOnlyFile, Directory
from replication.engine.disk.wal_flush import Chunk


class WalFile:
    """Implements `Appender`. One thread at a time uses it, which need not be the event loop's."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._file: AppendOnlyFile | None = None

    def reopen(self, name: str, end: int) -> None:
        """Open an existing segment for appending."""
        self._file = self._directory.open(name, end, preallocate=True)

    def write_chunk(self, chunk: Chunk) -> None:
        if chunk.new_segment is not None:
            if self._file is not None:
                self._file.finish()
            self._file = self._directory.create(chunk.new_segment, preallocate=True)
            self._directory.sync()
        assert self._file is not None
        self._file.append(chunk.data)

    def sync_file(self) -> None:
        assert self._file is not None
        self._file.sync()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
