"""Reads and writes the agent's journal. Records that arrive together share one fsync."""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.core.records import Record, records_from_bytes, records_to_bytes
from trimast.agent.launcher.journal_format import (
    JournalDamagedError,
    JournalVersionError,
    Preallocator,
    frame,
    free_bytes,
    read_frames,
)
from trimast.agent.launcher.json_codec import DecodeError
from trimast.process.durable_files import DISK_FULL_ERRNOS, sync_directory, write_all
from trimast.process.fatal import abort_process, start_critical_task

log = structlog.get_logger()

FULL_DISK_WAIT_S: Final = 1.0
_NEW_SUFFIX: Final = ".new"


class JournalUnusable(Exception):
    """The journal is corrupt or has an incompatible version. The message gives the remedy."""


def read_journal(path: Path) -> list[Record]:
    """Read all records, and truncate an incomplete last write.

    Raises JournalUnusable, OSError.
    """
    # A crash during compaction leaves a draft. The journal is complete without it.
    path.with_name(path.name + _NEW_SUFFIX).unlink(missing_ok=True)
    journal = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    with open(journal, "rb+", buffering=0) as file:
        data = file.readall()
        try:
            payloads, good_bytes = read_frames(data)
            records = [record for payload in payloads for record in records_from_bytes(payload)]
        except (JournalDamagedError, JournalVersionError, DecodeError) as error:
            raise JournalUnusable(
                f"{path}: {error}. Tasks that are recorded only in this file may still be "
                "running. Move the file away to start as a new agent, which kills these "
                "tasks"
            ) from error
        if good_bytes < len(data):
            file.truncate(good_bytes)
        os.fsync(journal)
    sync_directory(path.parent)
    return records


class JournalWriter:
    """The writer of the agent's journal.

    Args:
        path: The journal, which `read_journal` must have read first.
        bytes_max: The size beyond which the journal is compacted to the result of `all_records`.
        on_written: Called with the id of the last durable batch and the write time in seconds.
    """

    def __init__(
        self,
        path: Path,
        *,
        bytes_max: int,
        all_records: Callable[[], list[Record]],
        on_written: Callable[[int, float], None],
    ) -> None:
        self._path = path
        self._bytes_max = bytes_max
        self._limit = bytes_max
        self._all_records = all_records
        self._on_written = on_written
        self._file = _open_to_append(path)
        self._bytes = os.fstat(self._file).st_size
        self._space = Preallocator(self._file, self._bytes)
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="journal")
        self._pending: list[Record] = []
        self._batch_id = 0
        self._is_busy = False
        self._is_closed = False

    def append(self, batch_id: int, records: tuple[Record, ...]) -> None:
        """Queue a batch of records for writing.

        Batches that arrive in the same event loop iteration, or during a write, share one write.
        """
        self._pending += records
        self._batch_id = batch_id
        if not self._is_busy:
            self._is_busy = True
            asyncio.get_running_loop().call_soon(self._write_pending)

    async def run_after_current_work(self, function: Callable[[], None]) -> None:
        """Call a function in the journal's thread, after the write that is in progress."""
        await asyncio.get_running_loop().run_in_executor(self._pool, function)

    async def close(self) -> None:
        """Close the journal after the current write, or without it if the disk is full."""
        self._is_closed = True
        await asyncio.to_thread(self._pool.shutdown)
        os.close(self._file)

    def _write_pending(self) -> None:
        batch_id = self._batch_id
        if self._bytes > self._limit and self._can_rewrite():
            # The snapshot includes the pending records.
            data = frame(records_to_bytes(self._all_records()))
            write_to_disk = self._rewrite
            # With a fixed limit, a snapshot above `bytes_max` would be rewritten at every write.
            self._limit = max(self._bytes_max, 2 * len(data))
            self._bytes = len(data)
        else:
            data = frame(records_to_bytes(self._pending))
            write_to_disk = self._append
            self._bytes += len(data)
        self._pending = []
        self._writing = start_critical_task(self._write(batch_id, write_to_disk, data))

    def _can_rewrite(self) -> bool:
        """Return whether there is space to compact; if not, the journal uses its reserved space."""
        return free_bytes(str(self._path)) > 2 * self._bytes

    async def _write(
        self, batch_id: int, job: Callable[[bytes], float | None], data: bytes
    ) -> None:
        loop = asyncio.get_running_loop()
        while (took_s := await loop.run_in_executor(self._pool, job, data)) is None:
            await asyncio.sleep(FULL_DISK_WAIT_S)
            if self._is_closed:
                return
        self._is_busy = bool(self._pending)
        if self._is_busy:
            self._write_pending()
        self._on_written(batch_id, took_s)

    def _append(self, data: bytes) -> float | None:
        """Append and sync data. Return the duration in seconds, or None if the disk is full."""
        start_s = time.monotonic()
        try:
            size_bytes = os.fstat(self._file).st_size
            try:
                write_all(self._file, data)
            except OSError as error:
                if error.errno not in DISK_FULL_ERRNOS:
                    raise
                # A failed write can be retried once the partial data is truncated; a failed fsync
                # cannot.
                os.ftruncate(self._file, size_bytes)
                log.error("journal_disk_full", path=str(self._path), error=str(error))
                return None
            os.fdatasync(self._file)
            self._space.extend(size_bytes + len(data))
        except OSError as error:
            # After a failed fsync the kernel may have dropped the data, and a second fsync would
            # succeed without writing it. So the agent exits, and after a restart it reads what is
            # really on disk.
            abort_process("journal_write_failed", path=str(self._path), error=str(error))
        return time.monotonic() - start_s

    def _rewrite(self, data: bytes) -> float | None:
        """Replace the journal atomically. Return the seconds taken, or None if the disk is full."""
        start_s = time.monotonic()
        new_path = self._path.with_name(self._path.name + _NEW_SUFFIX)
        try:
            new_path.unlink(missing_ok=True)
            try:
                new_file = _open_to_append(new_path)
            except OSError as error:
                if error.errno not in DISK_FULL_ERRNOS:
                    raise
                return None
            try:
                write_all(new_file, data)
            except OSError as error:
                if error.errno not in DISK_FULL_ERRNOS:
                    raise
                os.close(new_file)
                new_path.unlink()
                return None
            os.fsync(new_file)
            os.rename(new_path, self._path)
            sync_directory(self._path.parent)
        except OSError as error:
            abort_process("journal_rewrite_failed", path=str(self._path), error=str(error))
        os.close(self._file)
        self._file = new_file
        self._space = Preallocator(new_file, len(data))
        return time.monotonic() - start_s


def _open_to_append(path: Path) -> int:
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
