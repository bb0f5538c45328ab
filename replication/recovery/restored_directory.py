"""Writes the data directory of a restored cluster, whose log starts far beyond the lost one.

Agents, frameworks and lost masters may know indexes, terms and configurations that the backup does
not have. The same backup may also have been restored before. So the index, the term and the
configuration number continue from the wall clock, at rates that no running cluster reaches.
"""

from typing import Final

from msgspec import Struct

from trimast.replication.membership import Configuration
from trimast.replication.state_machine import Capture
from trimast.replication.storage.configuration_codec import store_configuration
from trimast.replication.storage.data_directory import IGNORED_FILES
from trimast.replication.storage.files import Directory
from trimast.replication.storage.identity import DataDirectoryRefused, Identity, store_identity
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.storage.term_file import Ballot, TermFile
from trimast.replication.storage.wal import Wal
from trimast.replication.storage.wal_segments import SUFFIX, flush_now

INDEXES_PER_MS: Final = 10
"""A cluster commits at most about 300 entries per second."""
TERM_MS: Final = 100
"""One term for each such interval. An election timeout is at least three times as long."""
NUMBER_MS: Final = 1_000
"""One configuration number for each such interval."""
_SEGMENT_BYTES_MAX: Final = 64 * 1024 * 1024


class Base(Struct, frozen=True):
    """The entry after which a restored cluster begins, and the number of its configuration."""

    index: int
    term: int
    number: int


def base_beyond(index: int, term: int, number: int, now_ms: int) -> Base:
    """Return a base beyond these numbers, and beyond all that any cluster has reached by now."""
    return Base(
        max(index + 1, now_ms * INDEXES_PER_MS),
        max(term + 1, now_ms // TERM_MS),
        max(number + 1, now_ms // NUMBER_MS),
    )


def make_directory(
    directory: Directory, identity: Identity, configuration: Configuration, capture: Capture
) -> None:
    """Fill an empty data directory, and sync it.

    The identity is written last, so a replica refuses a directory that a crash left incomplete.

    Raises:
        DataDirectoryRefused: The directory is not empty.
    """
    foreign = [name for name in directory.names() if name not in IGNORED_FILES]
    if foreign:
        raise DataDirectoryRefused(
            f"it is not empty ({foreign[0]!r} is in it); name an empty directory, or a new one"
        )
    TermFile.create(directory)
    write_base_snapshot(directory, configuration, capture)
    store_identity(directory, identity)


def write_base_snapshot(
    directory: Directory, configuration: Configuration, capture: Capture
) -> None:
    """Write a snapshot at the base of the configuration, and start the log after it.

    The result is durable, and the call can be repeated after a crash at any point. The
    configuration is written first: until the snapshot exists, the log does not reach its base, and
    the replica cannot vote.
    """
    index = configuration.base_index
    term = configuration.base_term
    store_configuration(directory, configuration)
    ballot = TermFile.open(directory)
    if ballot.ballot.term < term:
        ballot.store(Ballot(term, None))
    store = SnapshotStore(directory)
    if store.newest is None or store.newest.index < index:
        for info in store.write(capture, index, term):
            if info is not None:
                store.newest = info
    wal = _open_wal(directory, store)
    flush_now(wal)
    wal.close()


def _open_wal(directory: Directory, store: SnapshotStore) -> Wal:
    assert store.newest is not None
    newest = store.newest
    if not any(name.endswith(SUFFIX) for name in directory.names()):
        # A new directory: its log begins after the snapshot.
        wal = Wal(directory, segment_bytes_max=_SEGMENT_BYTES_MAX)
        wal.restart_after(newest.index, newest.term)
        return wal
    return Wal(directory, segment_bytes_max=_SEGMENT_BYTES_MAX, snapshot=newest)
