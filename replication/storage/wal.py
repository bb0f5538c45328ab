"""The write-ahead log. It implements pysyncobj's journal with entries in memory and on disk.

The event loop only encodes records. `Flush.perform` writes and syncs them, possibly in another
thread. One flush runs at a time, and records that are added meanwhile go into the next one. The
term, the vote and other small files are written by the same flushes, so that the event loop keeps
running when the disk hangs.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from trimast.replication import pinned
from trimast.replication.storage.entry import holds_commands
from trimast.replication.storage.files import Directory
from trimast.replication.storage.snapshot_file import SnapshotInfo
from trimast.replication.storage.term_file import Ballot, TermFile
from trimast.replication.storage.voided_entries import load_voided
from trimast.replication.storage.wal_format import (
    Record,
    RecordKind,
    WalDamaged,
    check_torn_write,
    decode,
    decode_predecessor,
    encode,
    encode_predecessor,
)
from trimast.replication.storage.wal_segments import (
    SUFFIX,
    Chunk,
    Flush,
    Segments,
    WalFile,
    chunks_of,
)

_FORMAT_VERSION: Final = 1
_TRIM_BATCH_ENTRIES: Final = 5_000
_SLICE_ENTRIES_MAX: Final = 500
_TYPE_BYTE: Final = bytes((pinned.NO_OP,))


class Wal(pinned.Journal):  # type: ignore[misc]
    """The log of one replica, recovered together with its newest snapshot (S4, N2).

    The first entry in memory may be a placeholder with the index and term of a compacted entry. It
    is never sent, because pysyncobj sends only the entries after the first.

    Args:
        snapshot: The newest snapshot in the same directory.

    Raises:
        WalDamaged: The disk has lost or changed records that were synced.
    """

    def __init__(
        self, directory: Directory, *, segment_bytes_max: int, snapshot: SnapshotInfo | None = None
    ) -> None:
        self._directory = directory
        self._segment_bytes_max = segment_bytes_max
        self._is_segment_ended = False
        self._voided = load_voided(directory)
        self._term_file = TermFile.open(directory)
        self._ballot = self._term_file.ballot
        self._durable_ballot = self._flushing_ballot = self._ballot
        self._dropped_index = 0
        self._small_writes: dict[str, Callable[[], None]] = {}
        self._entries: list[tuple[bytes, int, int]] = []
        self._file = WalFile(directory)
        self._position = 0
        self._segments = Segments()
        self._keep_from = 0
        self._synced_position = 0
        self._pending: list[bytes] = []
        self._pending_new_segments: dict[int, str] = {}
        self._is_flushing = False
        self._is_marked = True
        self._commit_index = self._commit_index_recorded = 1
        self._durable_index = self._flushing_index = self._flushing_position = 0
        self._recover()
        self._attach_snapshot(snapshot)
        self._durable_index = self.last_index
        if self.last_term > self._ballot.term:
            self.setCurrentTerm(self.last_term, None)

    # Called by the engine.

    @property
    def last_index(self) -> int:
        if not self._entries:
            return 0
        return self._entries[-1][1]

    @property
    def last_term(self) -> int:
        if not self._entries:
            return 0
        return self._entries[-1][2]

    @property
    def durable_index(self) -> int:
        """The highest index up to which the current entries would survive a power failure.

        Only these entries may be acknowledged, by a follower to its leader or by a leader to
        itself.
        """
        return self._durable_index

    @property
    def unsynced_bytes(self) -> int:
        """The size of the records that are not known to be on disk."""
        return self._position - self._synced_position

    @property
    def first_index(self) -> int:
        """The index of the oldest entry whose term is known; 1 if the log was never compacted."""
        if not self._entries:
            return 1
        return self._entries[0][1]

    def entry_at(self, index: int) -> tuple[bytes, int, int] | None:
        at = index - self.first_index
        if 0 <= at < len(self._entries):
            return self._entries[at]
        return None

    def term_at(self, index: int) -> int | None:
        entry = self.entry_at(index)
        if entry is None:
            return None
        return entry[2]

    def restart_after(self, index: int, term: int) -> None:
        """Drop all entries and continue after a snapshot, which must already be durable."""
        self._entries = [(_TYPE_BYTE, index, term)]
        assert self._commit_index < index, "a committed entry would be dropped"
        self._commit_index = index
        self._durable_index = self._flushing_index = index
        self._segments.make_void()
        self._begin_segment()

    def void_after(self, index: int) -> None:
        """Drop the entries after the seal at `index`.

        Even entries that the sealed configuration committed after its seal are void. No replica
        applies them, and their proposers never received `Committed`.
        """
        if self.last_index <= index:
            return
        assert self.first_index <= index, (
            "a snapshot from before a seal never contains entries after it"
        )
        self._drop_from(RecordKind.VOID, index + 1)
        self._commit_index = min(self._commit_index, index)
        self._commit_index_recorded = min(self._commit_index_recorded, index)

    @property
    def is_flushed(self) -> bool:
        """Whether all writes have finished."""
        return not self._has_pending_writes and not self._is_flushing

    @property
    def _has_pending_writes(self) -> bool:
        return bool(self._pending or self._small_writes)

    def end_segment(self) -> None:
        """Have the next record begin a new file, as if the current one were full."""
        self._is_segment_ended = True

    def compact(self, keep_from: int) -> list[str]:
        """Gradually drop the entries before `keep_from`, which a durable snapshot must include.

        Returns:
            The files that can be removed, oldest first. The caller removes them in this order and
                syncs the directory after each, so that a crash leaves a log without gaps.
        """
        self._keep_from = max(self._keep_from, keep_from)
        return self._segments.take_unneeded(keep_from, self._synced_position)

    @property
    def term(self) -> int:
        return self._ballot.term

    @property
    def is_ballot_durable(self) -> bool:
        """Whether the term and the vote are on disk, so that a message may reveal them."""
        return self._durable_ballot is self._ballot

    def durable_state(self) -> tuple[Ballot, int]:
        """Return the ballot on disk, and an index that covers all acknowledgements in its term.

        Entries are dropped before the term or the configuration that replaces them is on disk. A
        peer that saw the shorter log with the older one would take this disk for a stale copy.
        """
        return self._durable_ballot, max(self._durable_index, self._dropped_index)

    def add_small_write(self, key: str, write: Callable[[], None]) -> None:
        """Have the next flush call `write` first. It replaces a pending write with the same key."""
        self._small_writes[key] = write

    def take_flush(self) -> Flush | None:
        """Return the pending writes, or None if there are none or a flush is in progress."""
        self._trim()
        if self._is_flushing or not self._has_pending_writes:
            return None
        chunks = self._take_records()
        small_writes = list(self._small_writes.values())
        self._small_writes.clear()
        self._is_flushing = True
        self._flushing_ballot = self._ballot
        self._flushing_index = self.last_index
        return Flush(self._file, chunks, small_writes=small_writes)

    def _take_records(self) -> list[Chunk]:
        if not self._pending:
            # This flush will not sync the log file, so a marker in that file stays unsynced.
            self._flushing_position = self._synced_position
            return []
        if self._commit_index > self._commit_index_recorded:
            self._record_synced()
        self._flushing_position = self._position
        self._is_marked = False
        chunks = chunks_of(self._pending, self._pending_new_segments)
        self._pending.clear()
        self._pending_new_segments.clear()
        return chunks

    def flushed(self) -> None:
        """Record that the current flush is durable."""
        assert self._is_flushing
        self._is_flushing = False
        self._synced_position = self._flushing_position
        self._durable_index = self._flushing_index
        self._durable_ballot = self._flushing_ballot

    def take_marker(self) -> Flush | None:
        """Return a record that marks the last flush as synced, or None if none is needed.

        The marker lets recovery tell corruption from a torn write. Pending records carry the same
        information. No flush may start before `marker_written`.
        """
        if self._is_marked or not self.is_flushed:
            return None
        self._record_synced()
        chunks = chunks_of(self._pending, {})
        self._pending.clear()
        self._is_flushing = self._is_marked = True
        return Flush(self._file, chunks, is_marker=True)

    def marker_written(self) -> None:
        self._is_flushing = False

    def close(self) -> None:
        self._file.close()

    # Called by pysyncobj.

    def add(self, command: bytes, idx: int, term: int) -> None:
        assert idx == self.last_index + 1, "a gap in the log"
        assert command[:1] == _TYPE_BYTE, "only our own payloads are ever logged"
        self._append(command, idx, term)
        self._record(RecordKind.ENTRY, idx, term, command[1:])
        self._segments.hold(idx)

    def deleteEntriesFrom(self, entryFrom: int) -> None:  # noqa: N802, N803 - pysyncobj's names
        if entryFrom >= len(self._entries):
            return
        index = self._entries[entryFrom][1]
        # Committed entries are never truncated (Ongaro, 2014, section 3.6).
        # `replication/raft/follower.py` ensures this (S2), and the assertion stops the replica if
        # that fails.
        assert index > self._commit_index, "a committed entry would be dropped"
        self._drop_from(RecordKind.TRUNCATE, index)

    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: N802, N803
        raise AssertionError("pysyncobj does not compact this log")

    def clear(self) -> None:
        raise AssertionError("nothing clears this log")

    def __getitem__(self, item: Any) -> Any:
        if isinstance(item, slice) and item.start is not None and item.stop is None:
            # N11: pysyncobj asks for all later entries, and then sends only as many as fit.
            item = slice(item.start, item.start + _SLICE_ENTRIES_MAX)
        return self._entries[item]

    def __len__(self) -> int:
        return len(self._entries)

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803
        self._commit_index = max(self._commit_index, raftCommitIndex)

    def getRaftCommitIndex(self) -> int:  # noqa: N802
        # S12: if a stored commit index survived a crash and the end of the log did not, entries
        # written there later would count as committed. So the commit index is a record in the log,
        # after the entries that it covers.
        return self._commit_index

    def setCurrentTerm(self, term: int, vote: str | None) -> None:  # noqa: N802
        ballot = Ballot(term, vote)
        if ballot == self._ballot:
            return
        self._ballot = ballot
        self.add_small_write("ballot", partial(self._term_file.store, ballot))

    def getCurrentTerm(self) -> int:  # noqa: N802
        return self._ballot.term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802
        return self._ballot.voted_for

    def _destroy(self) -> None:
        self.close()

    # Records.

    def _append(self, command: bytes, index: int, term: int) -> None:
        if self._voided and (index, term) in self._voided and holds_commands(command[1:]):
            command = _TYPE_BYTE
        self._entries.append((command, index, term))

    def _drop_from(self, kind: RecordKind, index: int) -> None:
        self._record(kind, index, self.term_at(index - 1) or 0)
        del self._entries[index - self.first_index :]
        self._dropped_index = max(self._dropped_index, self._durable_index)
        self._durable_index = min(self._durable_index, index - 1)
        self._flushing_index = min(self._flushing_index, index - 1)

    def _record(
        self, kind: RecordKind, index: int = 0, term: int = 0, payload: bytes = b""
    ) -> None:
        is_full = self._position - self._segments.newest_start >= self._segment_bytes_max
        needs_segment = is_full or self._is_segment_ended or self._position == 0
        if kind is not RecordKind.SYNCED and needs_segment:
            # The entry that is being recorded is already in memory, but not yet in a file.
            previous_index = index - 1 if kind is RecordKind.ENTRY else self.last_index
            self._begin_segment(previous_index)
        self._put(kind, index, term, payload)

    def _begin_segment(self, previous_index: int | None = None) -> None:
        index = self.last_index if previous_index is None else previous_index
        name = self._segments.begin(self._position)
        self._is_segment_ended = False
        self._pending_new_segments[len(self._pending)] = name
        payload = encode_predecessor(index, self.term_at(index) or 0)
        self._put(RecordKind.SEGMENT, _FORMAT_VERSION, 0, payload)

    def _record_synced(self) -> None:
        self._record(RecordKind.SYNCED, self._commit_index)
        self._commit_index_recorded = self._commit_index

    def _put(self, kind: RecordKind, index: int, term: int, payload: bytes) -> None:
        record = encode(
            kind,
            position=self._position,
            synced_position=self._synced_position,
            index=index,
            term=term,
            payload=payload,
        )
        self._pending.append(record)
        self._position += len(record)

    def _trim(self) -> None:
        unneeded = min(self._keep_from - self.first_index, _TRIM_BATCH_ENTRIES)
        if unneeded > 0:
            del self._entries[:unneeded]

    # Recovery.

    def _recover(self) -> None:
        names = [name for name in self._directory.names() if name.endswith(SUFFIX)]
        if names:
            self._position = int(names[0].removesuffix(SUFFIX), 16)
        end = 0
        for number, name in enumerate(names):
            start = int(name.removesuffix(SUFFIX), 16)
            data = self._directory.read(name)
            if start != self._position:
                raise WalDamaged(f"the log ends at {self._position}, but continues in {name}")
            self._segments.begin(start)
            end = self._replay(data, start)
            self._position = start + end
            if end < len(data):
                # A segment is synced completely before the next one is created, so damage in it
                # means data loss. Only the last segment may end with zeros or a torn write.
                is_last = number == len(names) - 1
                check_torn_write(data, end, start, was_synced=not is_last)
        if names and end == 0:
            # The segment was created just before a crash, and its first record is incomplete.
            self._directory.remove(names.pop())
            self._directory.sync()
            self._segments.drop_newest()
            if names:
                end = self._position - self._segments.newest_start
        if names:
            self._file.reopen(names[-1], end)
        self._directory.sync()
        self._synced_position = self._position

    def _attach_snapshot(self, snapshot: SnapshotInfo | None) -> None:
        """Keep the entries after the snapshot, if the log contains the snapshot's last entry.

        If the log has a different entry at that index, the replica stopped while it was installing
        a leader's snapshot. The log then conflicts with what was committed, and restarts after the
        snapshot.
        """
        if snapshot is None:
            is_lost = self._segments.is_empty and self._position > 0
            if is_lost or self._segments.oldest_start > 0 or self.first_index > 1:
                raise WalDamaged(
                    f"the log starts after entry {self.first_index}, and there is no "
                    "snapshot of the earlier entries"
                )
            return
        index = snapshot.index
        term = snapshot.term
        if not self._entries or self.first_index > index:
            raise WalDamaged(
                f"the log starts after entry {self.first_index}, but the snapshot ends "
                f"with entry {index}"
            )
        if self.term_at(index) != term:
            if self._commit_index >= index:
                raise WalDamaged(
                    f"entry {index} was committed, but differs from the snapshot's last entry"
                )
            # The replica stopped after the snapshot was durable, but before `restart_after` was.
            self.restart_after(index, term)
        self._commit_index = max(self._commit_index, index)

    def _replay(self, data: bytes, start_position: int) -> int:
        """Apply the intact records of a segment, and return the offset at which they end."""
        at = 0
        while (found := decode(data, at, start_position + at)) is not None:
            record, end, _ = found
            self._replay_record(record, at)
            at = end
        return at

    def _replay_record(self, record: Record, offset: int) -> None:
        match record.kind:
            case RecordKind.ENTRY:
                if record.index != self.last_index + 1:
                    raise WalDamaged(f"entry {record.index} follows entry {self.last_index}")
                self._append(_TYPE_BYTE + record.payload, record.index, record.term)
                self._segments.hold(record.index)
                self._dropped_index = 0  # The configuration after any void entries has begun.
            case RecordKind.TRUNCATE:
                if record.index <= self._commit_index:
                    raise WalDamaged(f"entry {record.index} was committed, but then dropped")
                self._truncate(record.index, record.term)
            case RecordKind.VOID:
                self._dropped_index = max(self._dropped_index, self.last_index)
                self._commit_index = min(self._commit_index, record.index - 1)
                self._commit_index_recorded = self._commit_index
                self._truncate(record.index, record.term)
            case RecordKind.SYNCED:
                if record.index > max(1, self.last_index):
                    raise WalDamaged(f"entry {record.index} was committed, but is not in the log")
                self.setRaftCommitIndex(record.index)
                self._commit_index_recorded = self._commit_index
            case RecordKind.SEGMENT:
                if offset != 0 or record.index != _FORMAT_VERSION:
                    raise WalDamaged(f"the log has format {record.index}, not {_FORMAT_VERSION}")
                if record.payload:
                    self._continue_after(*decode_predecessor(record.payload))
            case _:
                raise WalDamaged(
                    f"the log has records of kind {record.kind}, which a newer release wrote"
                )

    def _truncate(self, index: int, term_before: int) -> None:
        if index <= self.first_index:
            # The start of the log was removed, so only its last position is known.
            self._entries = [(_TYPE_BYTE, index - 1, term_before)]
        else:
            del self._entries[index - self.first_index :]

    def _continue_after(self, index: int, term: int) -> None:
        if (index, term) == (self.last_index, self.last_term):
            return
        # Earlier files were removed, or hold entries that a leader's snapshot has replaced.
        self._entries = [(_TYPE_BYTE, index, term)]
        newest = self._segments.newest_start
        self._segments.drop_newest()
        self._segments.make_void()
        self._segments.begin(newest)
