"""The health report of a replica, and the causes of elections."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final, assert_never

from msgspec import Struct, field

from trimast.model.impairment import Impairment

ENTRIES_BEHIND_MAX: Final = 1_000
CONTACT_AGO_MAX_MS: Final = 2_000
"""A follower is unresponsive if it has not acknowledged a message of the leader for this long."""


class HealthReport(Struct, frozen=True, kw_only=True):
    """The health of one replica, which it sends to all others once per second.

    Attributes:
        impairment: The replica's own verdict, or None if it is healthy.
        disk_delay_s: The usual time of its syncs, or the age of an unfinished one if that is more.
        cpu_wait_s: How long its event loop usually waits before it can run.
        unreachable: The members from which it receives no reports, or that receive none from it.
        can_commit: False if it leads, but a majority of the members cannot write.
        round_trip_s: The time in which it can exchange a message with a majority.
        sent_s: The time of this report, on the sender's clock.
        echoes: For each peer that it hears, `sent_s` of the last report plus the time since that
            arrived. The peer subtracts this from its own clock, which leaves the round-trip time.
        is_stopping: Whether it is shutting down in an orderly way.
    """

    impairment: Impairment | None = None
    disk_delay_s: float = 0.0
    cpu_wait_s: float = 0.0
    unreachable: tuple[str, ...] = ()
    can_commit: bool = True
    round_trip_s: float = 0.0
    sent_s: float = 0.0
    echoes: Mapping[str, float] = field(default_factory=dict)
    is_stopping: bool = False

    def describe_impairment(self) -> str | None:
        """Return the impairment as a clause for people, or None if there is none."""
        match self.impairment:
            case None:
                return None
            case Impairment.DISK_FULL:
                return "its disk is nearly full"
            case Impairment.DISK_STALLED:
                return f"its disk is stalled: a sync has not finished in {self.disk_delay_s:.0f} s"
            case Impairment.DISK_SLOW:
                return f"its disk is slow: a sync takes {self.disk_delay_s * 1000:.0f} ms"
            case Impairment.CPU_STARVED:
                return f"it is starved of CPU time: it waits {self.cpu_wait_s * 1000:.0f} ms to run"
            case Impairment.OUT_OF_FILES:
                return "it has run out of file descriptors"
            case Impairment.LINKS_SLOW:
                return f"its network is slow: a round trip takes {self.round_trip_s * 1000:.0f} ms"
            case Impairment.LINK_DOWN:
                return f"it cannot reach {', '.join(self.unreachable)}"
            case _:
                assert_never(self.impairment)


class ElectionCause(StrEnum):
    """The reason for an election, as far as its winner knows it."""

    STARTUP = "startup"
    MEMBERS_CHANGED = "members_changed"
    CONNECTION_CLOSED = "connection_closed"
    HEARTBEAT_TIMEOUT = "heartbeat_timeout"
    NO_COMMITS = "no_commits"
    QUORUM_LOST = "quorum_lost"
    REQUESTED = "requested"
    SHUTDOWN = "shutdown"
    CLIENTS_PARTITIONED = "clients_partitioned"
    DISK_FULL = "disk_full"
    DISK_STALLED = "disk_stalled"
    DISK_SLOW = "disk_slow"
    CPU_STARVED = "cpu_starved"
    OUT_OF_FILES = "out_of_files"
    LINKS_SLOW = "links_slow"

    @property
    def is_impairment(self) -> bool:
        """Whether the previous leader gave way because it was impaired."""
        return self.name in Impairment.__members__

    @classmethod
    def from_impairment(cls, impairment: Impairment | None) -> ElectionCause | None:
        """Return the cause that a leader's impairment is, or None if it causes no election."""
        if impairment is None or impairment is Impairment.LINK_DOWN:
            return None
        return cls(impairment.value)
