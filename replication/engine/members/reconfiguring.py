"""Moves a replica to the next configuration: drops void entries, then stores the configuration.

The order matters. Terms continue in the next configuration, so an entry after the seal could later
be mistaken for the new leader's entry with the same index and term. Raft relies on such entries
being equal (log matching; Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.5).
"""

import structlog

from replication.engine.disk.wal import Wal
from replication.engine.members.membership_store import MembershipStore
from replication.membership import Configuration

log = structlog.get_logger(__name__)


class ConfigurationSwitch:
    """The switch to the next configuration. After a crash, the committed seal triggers it again."""

    def __init__(self, membership: MembershipStore, wal: Wal) -> None:
        self._membership = membership
        self._wal = wal
        self._next: Configuration | None = None

    @property
    def is_in_progress(self) -> bool:
        """Whether a switch is in progress, during which no Raft messages are exchanged."""
        return self._next is not None

    def begin(self, configuration: Configuration, *, applied_index: int) -> bool:
        """Leave the current configuration if `configuration` is newer, and return whether it is."""
        known = self._next or self._membership.configuration
        if configuration.number <= known.number:
            return False
        is_next = configuration.number == self._membership.configuration.number + 1
        if is_next and self._next is None:
            # Entries after the seal are void.
            self._wal.void_after(configuration.base_index)
        else:
            # This replica missed a configuration and does not know where it started. Only applied
            # entries are certain to be part of it.
            self._wal.void_after(max(applied_index, 1))
        self._next = configuration
        return True

    def run(self) -> bool:
        """Return whether the next configuration is on disk and can start."""
        if self._next is None or not self._wal.is_flushed:
            return False
        self._membership.adopt(self._next)
        log.info(
            "configuration_started",
            number=self._next.number,
            members=sorted(self._next.members),
            base_index=self._next.base_index,
            is_member=self._membership.is_voter,
        )
        self._next = None
        return True
