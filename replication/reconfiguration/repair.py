"""Opens the log and the snapshots, and replaces damaged ones with an empty log.

A damaged disk may have lost votes and acknowledged entries, so it gets a new disk id first. The
replica then does not vote until it has caught up and the leader has readmitted it (N13).
"""

from collections.abc import Callable
from typing import Final

import structlog

from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.storage.files import Directory
from trimast.replication.storage.snapshot_file import SnapshotDamaged
from trimast.replication.storage.snapshot_store import SNAPSHOT_SUFFIX, SnapshotStore
from trimast.replication.storage.term_file import COPIES, TermFile, TermFileDamaged
from trimast.replication.storage.wal import Wal
from trimast.replication.storage.wal_format import WalDamaged
from trimast.replication.storage.wal_segments import SUFFIX as LOG_SUFFIX

log = structlog.get_logger(__name__)

ASIDE_SUFFIX: Final = ".damaged"


def open_log(
    directory: Directory,
    membership: MembershipStore,
    *,
    segment_bytes_max: int,
    new_disk_id: Callable[[], str],
) -> tuple[SnapshotStore, Wal]:
    """Open the snapshots and the log, and set damaged files aside if peers can replace them.

    Raises:
        WalDamaged, SnapshotDamaged, TermFileDamaged: The cluster has no other member.
        ConfigurationUnreadable: The stored configuration is older than that of the snapshot.
    """
    try:
        return _open(directory, membership, segment_bytes_max)
    except (WalDamaged, SnapshotDamaged, TermFileDamaged) as error:
        if len(membership.configuration.members) == 1:
            raise
        log.error("damage_set_aside", error=str(error), files=f"*{ASIDE_SUFFIX}")
    membership.replace_disk_id(new_disk_id())
    _set_aside(directory)
    TermFile.create(directory)
    return _open(directory, membership, segment_bytes_max)


def _open(
    directory: Directory, membership: MembershipStore, segment_bytes_max: int
) -> tuple[SnapshotStore, Wal]:
    store = SnapshotStore(directory)
    store.check_configuration(membership.configuration)
    wal = Wal(directory, segment_bytes_max=segment_bytes_max, snapshot=store.newest)
    return store, wal


def _set_aside(directory: Directory) -> None:
    """Rename the damaged files for later inspection, and remove earlier damaged files."""
    names = directory.names()
    for name in names:
        if name.endswith(ASIDE_SUFFIX):
            directory.remove(name)
    for name in names:
        if name in COPIES or name.endswith((LOG_SUFFIX, SNAPSHOT_SUFFIX)):
            directory.rename(name, name + ASIDE_SUFFIX)
    directory.sync()
