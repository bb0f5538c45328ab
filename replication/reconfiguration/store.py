"""Stores the newest configuration, and how often each peer's disk was started when last seen."""

from collections.abc import Callable
from functools import partial

import structlog
from msgspec import convert

from trimast.replication.membership import Configuration
from trimast.replication.storage.checked_file import CheckedFileDamaged, read_checked, write_checked
from trimast.replication.storage.configuration_codec import load_configuration, store_configuration
from trimast.replication.storage.files import Directory
from trimast.replication.storage.identity import STARTS_FILE, IdentityFile
from trimast.replication.transport.messages import ReplicaInfo

log = structlog.get_logger(__name__)

_NON_MEMBERS_MAX = 16
"""The number of spares and former members whose starts are remembered."""


class MembershipStore:
    """The durable membership state of one replica.

    Args:
        incarnation: A random number that identifies this start.

    Attributes:
        configuration: The newest configuration that this replica knows, or `BLANK`.
    """

    def __init__(self, directory: Directory, identity: IdentityFile, *, incarnation: int) -> None:
        """Load the state. Raises `CheckedFileDamaged` or `ConfigurationUnreadable`."""
        self._directory = directory
        self._identity = identity
        self._incarnation = incarnation
        self._starts_seen = _read_starts_seen(directory)
        self._has_new_starts = False
        self.configuration = load_configuration(directory)

    @property
    def replica_id(self) -> str:
        return self._identity.identity.replica_id

    @property
    def disk_id(self) -> str:
        return self._identity.identity.disk_id

    @property
    def is_voter(self) -> bool:
        """Whether the configuration names this disk. See also `RaftInstance.may_campaign`."""
        return self.configuration.is_voter(self.replica_id, self.disk_id)

    @property
    def info(self) -> ReplicaInfo:
        identity = self._identity.identity
        number = self.configuration.number
        return ReplicaInfo(number, identity.disk_id, identity.starts, self._incarnation)

    def adopt(self, configuration: Configuration) -> None:
        """Store a newer configuration durably."""
        assert configuration.number > self.configuration.number
        store_configuration(self._directory, configuration)
        self.configuration = configuration

    def replace_disk_id(self, new_disk_id: str) -> None:
        """Durably give the disk a new id, with which it does not vote."""
        self._identity.replace_disk_id(new_disk_id)

    def newest_start_seen(self, peer: str, info: ReplicaInfo) -> int | None:
        """Return the disk's last known number of starts if the peer runs from a stale copy."""
        disk_id, starts, incarnation = self._starts_seen.get(peer, ("", 0, 0))
        if info.disk_id != disk_id:
            return None
        is_copy = info.starts == starts and info.incarnation != incarnation
        if info.starts < starts or is_copy:
            return starts
        return None

    def record_start(self, peer: str, info: ReplicaInfo) -> None:
        """Remember a peer's start. See `take_pending_write`."""
        seen = (info.disk_id, info.starts, info.incarnation)
        if self._starts_seen.get(peer) == seen:
            return
        self._starts_seen.pop(peer, None)
        self._starts_seen[peer] = seen
        others = [name for name in self._starts_seen if name not in self.configuration.members]
        for name in others[:-_NON_MEMBERS_MAX]:
            del self._starts_seen[name]
        self._has_new_starts = True

    def take_pending_write(self) -> Callable[[], None] | None:
        """Return a function that stores the starts in any thread, or None if none is new."""
        if not self._has_new_starts:
            return None
        self._has_new_starts = False
        fields = {name: list(starts) for name, starts in self._starts_seen.items()}
        return partial(write_checked, self._directory, STARTS_FILE, {"seen": fields})


def _read_starts_seen(directory: Directory) -> dict[str, tuple[str, int, int]]:
    if STARTS_FILE not in directory.names():
        return {}
    try:
        seen = read_checked(directory, STARTS_FILE)["seen"]
        return convert(seen, dict[str, tuple[str, int, int]])
    except (CheckedFileDamaged, KeyError, ValueError) as error:
        # The file only helps to detect stale copies, so the replica works without it.
        log.error("starts_seen_unreadable", error=str(error))
        return {}
