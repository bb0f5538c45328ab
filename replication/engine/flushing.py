"""Writes and syncs the log, in a thread of its own or on the event loop."""

import asyncio
from collections.abc import Callable
from typing import Final

from replication.engine.disk.sync_placement import SyncPlacement
from replication.engine.disk.wal_flush import Flush
from replication.engine.disk_thread import DiskThread, perform_flush
from replication.engine.engine import Engine
from replication.engine.link.send_queue import SendQueue
from replication.engine.members.membership_store import MembershipStore

_MARKER_AFTER_S: Final = 0.02
"""The delay between a flush and its sync marker, which lets recovery tell corruption from a torn
write.

The marker is written in the thread, since even an unsynced write can take seconds on a busy file
system.
"""


class Flusher:
    """Runs the engine's flushes.

    Args:
        is_busy: Returns whether this process is writing other large files.
        after_flush: Called after a flush in the thread.
        on_failure: Called when a write or sync has failed, which leaves the disk's contents
            unknown.
    """

    def __init__(
        self,
        replica_id: str,
        *,
        engine: Engine,
        membership: MembershipStore,
        send_queue: SendQueue,
        is_busy: Callable[[], bool],
        after_flush: Callable[[], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._engine = engine
        self._membership = membership
        self._send_queue = send_queue
        self._is_busy = is_busy
        self._after_flush = after_flush
        self._on_failure = on_failure
        self._thread = DiskThread(f"raft-disk-{replica_id}", self._on_flush_done)
        self._placement = SyncPlacement(replica_id)
        self._marker_timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Write pending entries unless a flush is in progress, and send pending messages."""
        flush = self._engine.take_flush()
        if flush is not None and not self._is_on_loop():
            self._thread.start(flush)
            flush = None
        # These messages do not depend on the sync, so they are sent in parallel with it.
        self._send_queue.send_all()
        if flush is None:
            return
        try:
            duration_s = perform_flush(flush)
        except Exception as error:
            self._on_failure(error)
        else:
            self._flushed(flush, duration_s)

    def cancel(self) -> None:
        if self._marker_timer is not None:
            self._marker_timer.cancel()
            self._marker_timer = None

    async def stop(self) -> None:
        """Stop after the current flush has finished."""
        self.cancel()
        await self._thread.stop()

    def _is_on_loop(self) -> bool:
        if self._is_busy():
            return False  # Even small syncs are slow while large files are written.
        engine, voters = self._engine, self._membership.configuration.members
        return self._placement.is_on_loop(engine.leader_id, voters, engine.open_sessions)

    def _on_flush_done(self, flush: Flush, result: float | Exception) -> None:
        if isinstance(result, Exception):
            self._on_failure(result)
        elif flush.is_marker:
            self._engine.marker_written()
            self.start()
        else:
            self._flushed(flush, result)
            self._after_flush()

    def _flushed(self, flush: Flush, duration_s: float) -> None:
        self._placement.synced(duration_s)
        self._engine.flushed(flush, duration_s)
        self._send_queue.send_all()
        if self._marker_timer is None:
            self._marker_timer = self._loop.call_later(_MARKER_AFTER_S, self._write_marker)

    def _write_marker(self) -> None:
        self._marker_timer = None
        marker = self._engine.take_marker()
        if marker is not None:
            self._thread.start(marker)
