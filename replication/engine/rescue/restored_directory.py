"""Writes the data directory of a restored cluster, whose log begins far beyond the lost one.

Agents, frameworks and lost masters may know indexes, terms and configurations that the backup does
not have. So the restored cluster begins at an index, a term and a configuration number that the
lost one cannot have reached.
"""

from dataclasses import dataclass
from typing import Final

from replication.engine.disk.configuration_codec import store_configuration
from replication.engine.disk.data_directory import MAY_BE_THERE
from replication.engine.disk.files import Directory
from replication.engine.disk.identity import DataDirectoryRefused, Identity, store_identity
from replication.engine.disk.snapshot_store import SnapshotStore
from replication.engine.disk.term_file import Ballot, TermFile
from replication.engine.disk.wal import Wal
from replication.engine.disk.wal_flush import flush_now
from replication.engine.disk.wal_segments import SUFFIX
from replication.membership import Configuration
from replication.state_machine import Capture

INDEXES_SKIPPED: Final = 1_000_000_000
"""A leader commits some 300 entries a second at the very most: this many take it a month."""
TERMS_SKIPPED: Final = 1_000_000
"""At one election after the other, a cluster needs a week for this many."""
NUMBERS_SKIPPED: Final = 1_000
"""Configurations. Each is made by an operator."""
_SEGMENT_BYTES_MAX: Final = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Base:
    """The entry after which a restored cluster begins. A snapshot holds everything before it."""

    index: int
    term: int


def base_beyond(index: int, term: int) -> Base:
    return Base(index + INDEXES_SKIPPED, term + TERMS_SKIPPED)


def make_directory(
    directory: Directory, identity: Identity, configuration: Configuration, capture: Capture
) -> None:
    """Fill an empty data directory. Durable on return.

    The identity is written last: after a crash without it, every start refuses the directory.

    Raises:
        DataDirectoryRefused: it is not empty.
    """
    foreign = [name for name in directory.names() if name not in MAY_BE_THERE]
    if foreign:
        raise DataDirectoryRefused(
            f"it is not empty ({foreign[0]!r} is in it); name an empty directory, or a new one"
        )
    TermFile.create(directory)
    lay_base(directory, configuration, capture)
    store_identity(directory, identity)


def lay_base(directory: Directory, configuration: Configuration, capture: Capture) -> None:
    """Write a snapshot at the base of the configuration, and let the log begin after it.

    Durable on return, and can be repeated after a stop at any moment. The configuration is written
    first: until the snapshot exists, the log does not reach its base, and the replica cannot vote.
    """
    index, term = configuration.base_index, configuration.base_term
    store_configuration(directory, configuration)
    ballot = TermFile.open(directory)
    if ballot.ballot.term < term:
        ballot.store(Ballot(term, None))
    store = SnapshotStore(directory)
    if store.newest is None or store.newest.index < index:
        for info in store.write(capture, index, term):
            if info is not None:
                store.newest = info
    wal = _joined(directory, store)
    flush_now(wal)
    wal.close()


def _joined(directory: Directory, store: SnapshotStore) -> Wal:
    assert store.newest is not None
    newest = store.newest
    if not any(name.endswith(SUFFIX) for name in directory.names()):
        # A new directory: its log begins after the snapshot.
        wal = Wal(directory, segment_bytes_max=_SEGMENT_BYTES_MAX)
        wal.restart_after(newest.index, newest.term)
        return wal
    return Wal(directory, segment_bytes_max=_SEGMENT_BYTES_MAX, snapshot=newest)
