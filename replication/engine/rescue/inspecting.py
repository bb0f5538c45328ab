"""Reports what a data directory contains and what is damaged, without changing it."""

import struct
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, TypeVar

from replication.engine.disk.checked_file import CheckedFileDamaged
from replication.engine.disk.configuration_codec import (
    CONFIGURATION_FILE,
    ConfigurationUnreadable,
    load_configuration,
)
from replication.engine.disk.entry import EntryUnreadable, commands_of
from replication.engine.disk.files import Directory
from replication.engine.disk.identity import (
    IDENTITY_FILE,
    DataDirectoryRefused,
    Identity,
    read_identity,
)
from replication.engine.disk.snapshot_file import SnapshotDamaged, SnapshotInfo, SnapshotReader
from replication.engine.disk.snapshot_store import SNAPSHOT_SUFFIX, SnapshotStore
from replication.engine.disk.term_file import COPIES, Ballot, TermFile, TermFileDamaged
from replication.engine.disk.wal import Wal
from replication.engine.disk.wal_damage import WalDamaged
from replication.engine.disk.wal_scan import Damage, SegmentSummary, scan
from replication.engine.disk.wal_segments import SUFFIX
from replication.engine.rescue.read_only_directory import ReadOnlyDirectory
from replication.membership import BLANK, Configuration
from replication.state_machine import SnapshotUnreadable, StateMachine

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

_FoundT = TypeVar("_FoundT")


@dataclass(frozen=True, slots=True)
class SnapshotSummary:
    """A snapshot file. `info` is None if the file is damaged."""

    file: str
    info: SnapshotInfo | None


@dataclass(frozen=True, slots=True)
class LogSummary:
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


@dataclass(slots=True)
class Findings:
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
        return self.snapshots[-1].info if self.snapshots else None

    def term_at(self, index: int) -> int | None:
        return None if self._wal is None else self._wal.term_at(index)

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
        findings.damages.append(Damage("", None, f"the directory cannot be read: {error}"))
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
        findings.damages.append(Damage(name, None, str(error), was_synced=is_newest))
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


def _try_read(findings: Findings, file: str, read: Callable[[], _FoundT]) -> _FoundT | None:
    try:
        return read()
    except READ_ERRORS as error:
        findings.damages.append(Damage(file, None, str(error) or repr(error)))
        return None
