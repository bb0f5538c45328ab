"""Cluster members, quorum sizes, and the outcomes of membership changes.

Each configuration ends with a log entry, its seal, that names the next one.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

import msgspec
from msgspec import Struct


class PeerAddress(NamedTuple):
    """The address of another replica's Raft link."""

    host: str
    port: int


class Member(Struct, frozen=True):
    """A voting member of a configuration.

    Attributes:
        disk_id: The id of the data directory that may vote under this name. Any other directory,
            such as an emptied one, may not vote until a configuration names it.
        address: The address of the member's Raft link.
        note: An opaque application string.
    """

    disk_id: str
    address: PeerAddress
    note: str = ""


@dataclass(frozen=True, slots=True)
class Configuration:
    """The set of voters between two seals in the log.

    Attributes:
        number: The sequence number, from 1. It is 0 if this replica knows no configuration.
        members: The voters by replica id.
        departed: Members of the previous configuration that were removed and must be notified.
        base_index, base_term: The position of the previous configuration's seal. A replica whose
            log does not reach the seal cannot become leader.
        origin: The id of the disk that has founded the cluster. It is "" if that is unknown,
            as after a restore or recovery.
    """

    number: int
    members: Mapping[str, Member]
    departed: Mapping[str, Member] = field(default_factory=dict)
    base_index: int = 1
    base_term: int = 0
    origin: str = field(default="", compare=False)

    def is_voter(self, replica_id: str, disk_id: str) -> bool:
        member = self.members.get(replica_id)
        return member is not None and member.disk_id == disk_id


BLANK = Configuration(0, {})
"""The configuration of a new data directory."""


class NewMember(Struct, frozen=True):
    """A replica to add. It reports its disk id itself."""

    address: PeerAddress
    note: str = ""


class MembershipChange(Struct, frozen=True):
    """A request to add and remove members in one step.

    Attributes:
        add: New members by replica id. An existing member gets a new address or a new disk.
        remove: The ids of the members to remove, which may include the leader.
        precondition: Marks an automatic change. It is called until the seal, and returns a reason
            to give up, or None. Such a change also gives way to any other.
    """

    add: Mapping[str, NewMember] = msgspec.field(default_factory=dict)
    remove: frozenset[str] = frozenset()
    precondition: Callable[[], str | None] | None = None


class MembershipChanged(Struct, frozen=True):
    """The change is committed, and this configuration has begun."""

    configuration: Configuration


class ChangeRefusalCause(StrEnum):
    """The reason why a membership change was refused.

    * UNREADY: a new member was unreachable or did not catch up in time.
    * NO_QUORUM: too few members of the next configuration can write and reach each other.
    * UNKNOWN: leadership was lost. The change may have been committed, and is safe to retry.
    """

    NOT_LEADING = "not_leading"
    IN_PROGRESS = "in_progress"
    IMPOSSIBLE = "impossible"
    UNREADY = "unready"
    NO_QUORUM = "no_quorum"
    UNKNOWN = "unknown"


class ChangeRefused(Struct, frozen=True):
    """A refused membership change. Nothing has changed, unless the cause is UNKNOWN.

    Attributes:
        detail: A message that names the obstacle.
    """

    cause: ChangeRefusalCause
    detail: str


class SealDelay(Struct, frozen=True):
    """The application's reason why the next configuration may not begin yet.

    Attributes:
        progress: The change is refused if this number stays the same for `change_timeout_ms`.
    """

    detail: str
    progress: int


SealCheck = Callable[[Configuration, bool], SealDelay | None]
ChangeOutcome = MembershipChanged | ChangeRefused
ChangeListener = Callable[[ChangeOutcome], None]


class MembershipStatus(Struct, frozen=True):
    """The membership as one replica knows it.

    Attributes:
        is_voter: Whether the configuration names this replica's disk and its log reaches the seal.
        learners: The number of entries that each catching-up replica lacks, or None if it is not
            connected. Only a leader has learners.
        command_versions: The newest command version that each member reported, or None if the
            member has not connected since this replica started. It includes the spares that are
            connected or have just been, since a voter becomes one while it restarts.
        is_spare: Whether this replica is on the roster, but not in the configuration.
        is_changing: Whether this replica is making a change of members.
        spares: The replicas that are on the roster, but not in the configuration.
    """

    configuration: Configuration
    disk_id: str
    is_voter: bool
    learners: Mapping[str, int | None]
    command_versions: Mapping[str, int | None] = msgspec.field(default_factory=dict)
    is_spare: bool = False
    is_changing: bool = False
    spares: Mapping[str, NewMember] = msgspec.field(default_factory=dict)


# Quorum sizes. Every guarantee of Raft depends on any two majorities sharing a member.
#
# A committed entry is on a majority of disks, and a leader has the votes of a majority. So one of
# its voters has the entry, and votes only for a candidate that has it too (Ongaro, "Consensus:
# Bridging Theory and Practice", 2014, section 3.6.3).


def majority_of(members: int) -> int:
    """Return the size of the smallest majority: 2 of 3, 3 of 4, 3 of 5."""
    return members // 2 + 1


def is_majority(count: int, members: int) -> bool:
    return count >= majority_of(members)


def intersects_every_majority(count: int, members: int) -> bool:
    """Return whether every majority includes at least one of `count` given members."""
    return count + majority_of(members) > members
