"""Reports what a data directory contains and what is corrupt, without changing it."""

import struct
from collections.abc import Callable, Iterator
from typing import Final

from msgspec import Struct, field

from trimast.replication.membership import BLANK, Configuration
from trimast.replication.state_machine import SnapshotUnreadable, StateMachine
from trimast.replication.storage.checked_file import CheckedFileDamaged
from trimast.replication.storage.configuration_codec import (
    CONFIGURATION_FILE,
    ConfigurationUnreadable,
    load_configuration,
)
from trimast.replication.storage.entry import EntryUnreadable, commands_of
from trimast.replication.storage.files import Directory
from trimast.replication.storage.identity import (
    IDENTITY_FILE,
    DataDirectoryRefused,
    Identity,
    read_identity,
)
from trimast.replication.storage.snapshot_file import SnapshotDamaged, SnapshotInfo, SnapshotReader
from trimast.replication.storage.snapshot_store import SNAPSHOT_SUFFIX, SnapshotStore
from trimast.replication.storage.term_file import COPIES, Ballot, TermFile, TermFileDamaged
from trimast.replication.storage.wal import Wal
from trimast.replication.storage.wal_format import (
    RecordKind,
    WalDamaged,
    decode,
    is_blank,
    synced_positions_after,
)
from trimast.replication.storage.wal_segments import SUFFIX


class Damage(Struct, frozen=True):
    """A damaged range of a log file.

    Attributes:
        offset: The offset of the first byte that may be damaged, or None for the whole file.
        was_synced: Whether the damaged data was synced and is therefore lost. Otherwise it is a
            torn write, which the next start truncates without loss.
        is_denied: Whether this Unix user may not read the file, which may well be intact.
    """

    file: str
    offset: int | None
    what: str
    was_synced: bool = True
    is_denied: bool = False


class SegmentSummary(Struct, frozen=True):
    """A summary of one segment file.

    Attributes:
        size_bytes: The size without preallocated zeros.
        intact_bytes: The length of the intact prefix.
        first_index, last_index: The range of entries in the intact prefix, or 0 if it has none.
    """

    file: str
    size_bytes: int
    intact_bytes: int
    first_index: int
    last_index: int


def scan(directory: Directory) -> tuple[list[SegmentSummary], list[Damage]]:
    """Return every segment, oldest first, and all damage found. Raises only `OSError`."""
    names = [name for name in directory.names() if name.endswith(SUFFIX)]
    found: list[SegmentSummary] = []
    damages: list[Damage] = []
    expected: int | None = None
    for number, name in enumerate(names):
        start = _start_of(name)
        if start is None:
            damages.append(Damage(name, None, "its name is not a valid log file name"))
            continue
        if expected is not None and start != expected:
            what = f"begins at position {start}, but the file before it ends at {expected}"
            damages.append(Damage(name, None, what))
        data = directory.read(name)
        is_last = number == len(names) - 1
        segment = _read(name, data, start, is_last=is_last)
        found.append(segment)
        expected = start + len(data)
        if segment.intact_bytes < segment.size_bytes:
            damages.append(_damage(name, data, segment.intact_bytes, start, is_last=is_last))
    return found, damages


def _start_of(name: str) -> int | None:
    try:
        return int(name.removesuffix(SUFFIX), 16)
    except ValueError:
        return None


def _read(name: str, data: bytes, start: int, *, is_last: bool) -> SegmentSummary:
    at = first_index = last_index = 0
    while (found := decode(data, at, start + at)) is not None:
        record, at, _ = found
        if record.kind == RecordKind.ENTRY:
            first_index = first_index or record.index
            last_index = record.index
        elif record.kind not in (RecordKind.SEGMENT, RecordKind.SYNCED):
            # Other kinds drop all entries from this one on.
            last_index = record.index - 1
    size_bytes = len(data)
    if is_last and is_blank(data, at):
        size_bytes = at
    return SegmentSummary(name, size_bytes, at, first_index, last_index)


def _damage(name: str, data: bytes, offset: int, start: int, *, is_last: bool) -> Damage:
    synced = max(synced_positions_after(data, offset, start), default=0)
    left_bytes = len(data) - offset
    if is_last and synced <= start + offset:
        what = (
            f"torn tail: the last {left_bytes} bytes are an unfinished write, which the next start "
            "removes"
        )
        return Damage(name, offset, what, was_synced=False)
    if is_last:
        reason = f"the log was synced up to {synced}"
    else:
        reason = "a later file follows"
    what = f"damaged in its middle, at position {start + offset} of the log ({reason})"
    return Damage(name, offset, what)


def read_first_commands(directory: Directory) -> Iterator[bytes]:
    """Yield the commands in the intact part of the oldest log file. Raises one of `READ_ERRORS`."""
    name = next((name for name in directory.names() if name.endswith(SUFFIX)), None)
    if name is None:
        return
    data = directory.read(name)
    start = _start_of(name) or 0
    at = 0
    while (found := decode(data, at, start + at)) is not None:
        record, at, _ = found
        if record.kind == RecordKind.ENTRY:
            yield from commands_of(record.payload)


def read_newest_snapshot(directory: Directory) -> Iterator[bytes]:
    """Yield the chunks of the newest snapshot, if there is one. Raises one of `READ_ERRORS`."""
    names = [name for name in directory.names() if name.endswith(SNAPSHOT_SUFFIX)]
    if names:
        yield from SnapshotReader(directory, names[-1]).chunks()


class FileInMemory:
    """An `AppendOnlyFile` of a `ReadOnlyDirectory`."""

    def __init__(self, data: bytearray) -> None:
        self._data = data

    def append(self, data: bytes) -> None:
        self._data += data

    def sync(self) -> None:
        """Do nothing, since the file is in memory."""

    def finish(self) -> None:
        """Do nothing, since the file is in memory."""

    def close(self) -> None:
        """Do nothing, since the file is in memory."""


class ReadOnlyDirectory:
    """A `Directory` that reads from an underlying directory and never writes to it.

    It lists the files that existed when it was created. Reading a file that was removed since
    raises `OSError`.
    """

    def __init__(self, base: Directory) -> None:
        self._base = base
        self._unchanged = set(base.names())
        self._changed: dict[str, bytearray] = {}

    def names(self) -> list[str]:
        return sorted(self._unchanged | self._changed.keys())

    def read(self, name: str) -> bytes:
        changed = self._changed.get(name)
        if changed is None:
            return self._read_base(name)
        return bytes(changed)

    def read_part(self, name: str, start: int, size_bytes: int) -> bytes:
        changed = self._changed.get(name)
        if changed is not None:
            return bytes(changed[start : start + size_bytes])
        self._check(name)
        return self._base.read_part(name, start, size_bytes)

    def create(self, name: str, *, preallocate: bool = False) -> FileInMemory:
        if name in self._unchanged or name in self._changed:
            raise FileExistsError(f"{name} already exists")
        self._changed[name] = bytearray()
        return FileInMemory(self._changed[name])

    def open(self, name: str, size_bytes: int, *, preallocate: bool = False) -> FileInMemory:
        data = self._changed.setdefault(name, bytearray(self.read(name)))
        self._unchanged.discard(name)
        del data[size_bytes:]
        return FileInMemory(data)

    def rename(self, old_name: str, new_name: str) -> None:
        data = bytearray(self.read(old_name))
        self.remove(old_name)
        self._unchanged.discard(new_name)
        self._changed[new_name] = data

    def remove(self, name: str) -> None:
        if name not in self._unchanged and name not in self._changed:
            raise FileNotFoundError(f"there is no {name}")
        self._unchanged.discard(name)
        self._changed.pop(name, None)

    def overwrite(self, name: str, data: bytes) -> None:
        exists = name in self._unchanged or name in self._changed
        before = self.read(name) if exists else b""
        self._unchanged.discard(name)
        self._changed[name] = bytearray(data + before[len(data) :])

    def sync(self) -> None:
        """Do nothing, since all changes are in memory."""

    def _read_base(self, name: str) -> bytes:
        self._check(name)
        return self._base.read(name)

    def _check(self, name: str) -> None:
        if name not in self._unchanged:
            raise FileNotFoundError(f"there is no {name}")


READ_ERRORS: Final = (
    OSError,
    ValueError,
    LookupError,
    TypeError,
    ArithmeticError,
    AssertionError,
    RecursionError,
    struct.error,
    CheckedFileDamaged,
    ConfigurationUnreadable,
    DataDirectoryRefused,
    EntryUnreadable,
    SnapshotDamaged,
    SnapshotUnreadable,
    TermFileDamaged,
    WalDamaged,
)
"""All exceptions that a damaged directory can cause."""


class SnapshotSummary(Struct, frozen=True):
    """A snapshot file. `info` is None if the file is damaged."""

    file: str
    info: SnapshotInfo | None


class LogSummary(Struct, frozen=True):
    """The log as a replica would recover it at startup.

    Attributes:
        first_index: The oldest entry whose term is known. It may exist only in a snapshot.
        commit_index: The highest index that this disk proves to be committed.
    """

    first_index: int
    first_term: int
    last_index: int
    last_term: int
    commit_index: int


class Findings(Struct):
    """The result of inspecting a data directory.

    Attributes:
        damages: The damage found. If it affects synced data, no master starts from this directory.
        log: None if there is no log, or if a replica would refuse it.
    """

    identity: Identity | None = None
    configuration: Configuration = BLANK
    ballot: Ballot | None = None
    segments: list[SegmentSummary] = field(default_factory=list)
    snapshots: list[SnapshotSummary] = field(default_factory=list)
    log: LogSummary | None = None
    damages: list[Damage] = field(default_factory=list)
    _view: ReadOnlyDirectory | None = None
    _wal: Wal | None = None

    @property
    def is_sound(self) -> bool:
        """Whether a master would start from this directory."""
        return not any(damage.was_synced for damage in self.damages)

    @property
    def newest_snapshot(self) -> SnapshotInfo | None:
        if not self.snapshots:
            return None
        return self.snapshots[-1].info

    def term_at(self, index: int) -> int | None:
        if self._wal is None:
            return None
        return self._wal.term_at(index)

    def replay_to(self, index: int, state_machine: StateMachine) -> None:
        """Build the state after entry `index` in a new state machine. The log must be intact.

        Raises one of `READ_ERRORS` if the snapshot or an entry cannot be read.
        """
        assert self._view is not None
        assert self._wal is not None
        snapshot = self.newest_snapshot
        done = 0
        if snapshot is not None:
            restoration = state_machine.restore(snapshot.index)
            name = self.snapshots[-1].file
            for chunk in SnapshotReader(self._view, name).chunks():
                restoration.take(chunk)
            restoration.install()
            done = snapshot.index
        self._apply(range(done + 1, index + 1), state_machine)

    def commands_between(self, first: int, last: int) -> list[tuple[int, bytes]]:
        """Return each command of these entries, with the index of its entry."""
        assert self._wal is not None
        commands: list[tuple[int, bytes]] = []
        for index in range(first, last + 1):
            found = self._wal.entry_at(index)
            if found is not None:
                commands += [(index, command) for command in commands_of(found[0][1:])]
        return commands

    def _apply(self, indexes: range, state_machine: StateMachine) -> None:
        assert self._wal is not None
        for index in indexes:
            found = self._wal.entry_at(index)
            if found is None:
                raise WalDamaged(f"entry {index} is missing")
            for command in commands_of(found[0][1:]):
                state_machine.apply(index, command)


def inspect(directory: Directory) -> Findings:
    """Inspect a data directory. This never raises, whatever the directory contains."""
    findings = Findings()
    try:
        view = ReadOnlyDirectory(directory)
    except OSError as error:
        findings.damages.append(
            Damage("", None, f"the directory cannot be read: {error}", is_denied=_is_denied(error))
        )
        return findings
    findings._view = view
    names = view.names()
    findings.identity = _try_read(findings, IDENTITY_FILE, lambda: read_identity(view))
    found = _try_read(findings, CONFIGURATION_FILE, lambda: load_configuration(view))
    findings.configuration = found or BLANK
    bad_copies = [_copy_damage(copy) for copy in COPIES if _is_bad_copy(view, copy)]
    opened = _try_read(findings, " and ".join(COPIES), lambda: TermFile.open(view))
    findings.ballot = opened.ballot if opened else None
    findings.damages += bad_copies
    snapshots = [name for name in names if name.endswith(SNAPSHOT_SUFFIX)]
    findings.snapshots = [
        _snapshot(findings, view, name, is_newest=name == snapshots[-1]) for name in snapshots
    ]
    segments = _try_read(findings, "the log", lambda: scan(view))
    if segments is not None:
        findings.segments = segments[0]
        findings.damages += segments[1]
    if findings.is_sound and any(name.endswith((SUFFIX, SNAPSHOT_SUFFIX)) for name in names):
        _open_log(findings, view)
    return findings


def _open_log(findings: Findings, view: ReadOnlyDirectory) -> None:
    store = _try_read(findings, "the snapshots", lambda: SnapshotStore(view))
    if store is None:
        return
    _try_read(
        findings, CONFIGURATION_FILE, lambda: store.check_configuration(findings.configuration)
    )
    wal = _try_read(
        findings, "the log", lambda: Wal(view, segment_bytes_max=2**62, snapshot=store.newest)
    )
    if wal is None:
        return
    findings._wal = wal
    findings.log = LogSummary(
        wal.first_index,
        wal.term_at(wal.first_index) or 0,
        wal.last_index,
        wal.last_term,
        wal.getRaftCommitIndex(),
    )


def _snapshot(
    findings: Findings, view: ReadOnlyDirectory, name: str, *, is_newest: bool
) -> SnapshotSummary:
    reader = SnapshotReader(view, name)
    try:
        for _ in reader.chunks():
            pass
    except READ_ERRORS as error:
        # A replica loads only the newest snapshot.
        findings.damages.append(
            Damage(name, None, str(error), was_synced=is_newest, is_denied=_is_denied(error))
        )
        return SnapshotSummary(name, None)
    return SnapshotSummary(name, reader.info)


def _is_bad_copy(view: ReadOnlyDirectory, name: str) -> bool:
    """Return whether this copy of the term file is damaged. A replica would repair it."""
    if name not in view.names():
        return False
    alone = ReadOnlyDirectory(view)
    for other in COPIES:
        if other != name and other in alone.names():
            alone.remove(other)
    try:
        TermFile.open(alone)
    except READ_ERRORS:
        return True
    return False


def _copy_damage(name: str) -> Damage:
    return Damage(name, None, "damaged; the other copy is used, if it is intact", was_synced=False)


def _try_read[FoundT](findings: Findings, file: str, read: Callable[[], FoundT]) -> FoundT | None:
    try:
        return read()
    except READ_ERRORS as error:
        findings.damages.append(
            Damage(file, None, str(error) or repr(error), is_denied=_is_denied(error))
        )
        return None


def _is_denied(error: Exception) -> bool:
    return isinstance(error, PermissionError) or isinstance(error.__cause__, PermissionError)
