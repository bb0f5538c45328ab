"""Writes snapshots of the state, and then compacts the log (Ongaro, 2014, section 5.1)."""

from collections.abc import Callable, Iterator

import structlog

from trimast.replication.config import ReplicationConfig
from trimast.replication.membership import Configuration
from trimast.replication.observer import LogObserver
from trimast.replication.state_machine import StateMachine
from trimast.replication.storage.files import Directory
from trimast.replication.storage.job_queue import Job, JobQueue
from trimast.replication.storage.snapshot_file import SnapshotInfo
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.wal import Wal

log = structlog.get_logger(__name__)


class Compactor:
    """Takes a snapshot when one is due, and removes the files that it replaces.

    Args:
        needed_from: Returns the oldest index that replicas will need after a snapshot transfer.
        being_sent: Returns the snapshots that are being sent, whose files must stay.
    """

    def __init__(
        self,
        config: ReplicationConfig,
        *,
        store: SnapshotStore,
        files: Directory,
        state_machine: StateMachine,
        wal: Wal,
        jobs: JobQueue,
        observer: LogObserver,
        now_s: Callable[[], float],
        needed_from: Callable[[], int | None],
        being_sent: Callable[[], set[SnapshotInfo]],
    ) -> None:
        self._config = config
        self._store = store
        self._files = files
        self._state_machine = state_machine
        self._wal = wal
        self._jobs = jobs
        self._observer = observer
        self._now_s = now_s
        self._needed_from = needed_from
        self._being_sent = being_sent
        self._entries = 0
        self._bytes = 0
        self._counted_since_s = now_s()
        self._is_writing = False
        self._not_before_s = float("-inf")
        self._unneeded_names: list[str] = []
        if store.newest is not None:
            # An earlier release may have written the entries before it, which no peer may replay.
            self._unneeded_names = wal.compact(store.newest.index)

    def applied(self, size_bytes: int) -> None:
        self._entries += 1
        self._bytes += size_bytes

    def run(self, applied_index: int, configuration: Configuration) -> None:
        """Start a snapshot of the state after `applied_index`, if one is due.

        Args:
            configuration: The configuration on disk, which must follow every applied seal.
        """
        now_s = self._now_s()
        age_ms = 1000 * (now_s - self._counted_since_s)
        is_old = self._entries > 0 and age_ms >= self._config.snapshot_after_ms
        newest = self._store.newest
        is_wanted = self._config.find_snapshot_index() > (0 if newest is None else newest.index)
        is_large = (
            self._bytes >= self._config.snapshot_after_bytes
            or self._entries >= self._config.snapshot_after_entries
        )
        if not (is_old or is_large or is_wanted) or self._is_writing or now_s < self._not_before_s:
            return
        if is_old or is_wanted:
            # Only whole files are removed, and a quiet log needs many months to fill one.
            self._wal.end_segment()
        self._counted_since_s = now_s
        term = self._wal.term_at(applied_index)
        assert term is not None
        self._is_writing = True
        counted = self._entries, self._bytes
        self._entries = self._bytes = 0
        writes = self._store.write(
            self._state_machine.capture(), applied_index, term, configuration
        )
        self._jobs.add(self._job(writes, applied_index, counted))

    def compact_before(self, info: SnapshotInfo) -> None:
        """Compact the log before a durable snapshot, and remove older snapshots.

        Until the snapshot is durable, the log is the only copy of those commands.
        """
        if self._store.newest is None or info.index > self._store.newest.index:
            self._store.newest = info
        keep_from = self._first_trailing(info.index)
        needed_from = self._needed_from()
        if needed_from is not None:
            keep_from = min(keep_from, needed_from)
        self._unneeded_names += self._wal.compact(keep_from)
        self._clean_up({*self._being_sent(), self._store.newest})

    def _job(
        self, writes: Iterator[SnapshotInfo | None], index: int, counted: tuple[int, int]
    ) -> Job:
        began_s = self._now_s()
        written: list[SnapshotInfo] = []

        def steps() -> Iterator[None]:
            for info in writes:
                if info is not None:
                    written.append(info)
                yield

        def done() -> None:
            self._is_writing = False
            duration_s = self._now_s() - began_s
            info = written[0]
            log.info(
                "snapshot_written",
                index=index,
                size_bytes=info.size_bytes,
                took_ms=round(duration_s * 1000),
            )
            self._observer.snapshot_written(index, info.size_bytes, duration_s)
            self.compact_before(info)

        def failed(error: Exception) -> None:
            if not isinstance(error, OSError):
                raise error
            # N23: on a full disk, wait before trying again. The log works without the snapshot.
            self._is_writing = False
            self._not_before_s = self._now_s() + self._config.snapshot_retry_ms / 1000
            self._entries += counted[0]
            self._bytes += counted[1]
            log.error("snapshot_failed", index=index, error=str(error))
            self._observer.snapshot_failed()

        return Job("write_snapshot", steps(), done, failed)

    def _first_trailing(self, index: int) -> int:
        """Return the first entry to keep before the snapshot, for lagging replicas (N6)."""
        first = index
        bytes_left = self._config.trailing_bytes_max
        for candidate in range(index, max(1, index - self._config.trailing_entries), -1):
            entry = self._wal.entry_at(candidate)
            if entry is None or len(entry[0]) > bytes_left:
                break
            bytes_left -= len(entry[0])
            first = candidate
        return first

    def _clean_up(self, kept: set[SnapshotInfo]) -> None:
        names = list(self._unneeded_names)
        removed: list[str] = []

        def steps() -> Iterator[None]:
            self._store.remove_all_but(kept)
            present = set(self._files.names())
            for name in names:
                yield
                if name in present:
                    self._files.remove(name)
                    self._files.sync()
                removed.append(name)

        def done() -> None:
            self._unneeded_names = [n for n in self._unneeded_names if n not in removed]

        def failed(error: Exception) -> None:
            if not isinstance(error, OSError):
                raise error
            # The files that are left are removed after the next snapshot, the oldest first.
            done()
            log.error("old_log_not_removed", error=str(error))

        self._jobs.add(Job("clean_up", steps(), done, failed))
