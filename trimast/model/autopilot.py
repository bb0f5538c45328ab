"""The status of the autopilot, as the leader reports it."""

from enum import StrEnum
from typing import Final

from msgspec import Struct


class MasterCondition(StrEnum):
    """The health of a master. STOPPED is a planned absence, such as a restart or a drill."""

    HEALTHY = "healthy"
    CATCHING_UP = "catching_up"
    IMPAIRED = "impaired"
    STOPPED = "stopped"
    UNREACHABLE = "unreachable"


class Action(StrEnum):
    """A kind of automatic change."""

    PROMOTE = "promote"
    SWAP = "swap"
    SPREAD = "spread"
    DEMOTE = "demote"
    FORGET = "forget"


class WaitReason(StrEnum):
    """The reason why the autopilot changes nothing. STEADY means that no change is needed."""

    STEADY = "steady"
    OFF = "off"
    NO_QUORUM = "no_quorum"
    LOCKOUT = "lockout"
    CHANGING = "changing"
    BACKOFF = "backoff"
    GRACE_PERIOD = "grace_period"
    NO_SPARE = "no_spare"
    SPARE_UNSTABLE = "spare_unstable"
    SURPLUS = "surplus"


class PilotedMaster(Struct, frozen=True):
    """A voter or a spare.

    Attributes:
        id: Its id.
        is_voter: False for a spare.
        condition: Its health, as the leader sees it.
        zone: Its zone, or "" if it has none or has not reported one.
        is_lost_spare: Whether the leader has seen it healthy as a spare, and has now missed it for
            a minute. This is false for a voter that has failed and was replaced.
    """

    id: str
    is_voter: bool
    condition: MasterCondition
    zone: str
    is_lost_spare: bool = False


class AutopilotStatus(Struct, frozen=True):
    """The settings of the autopilot, and its latest decision.

    Attributes:
        is_on: Whether it may take a vote away. Otherwise, it only promotes masters that join.
        size: The wanted number of voters.
        masters: The voters and the spares.
        failure_tolerance: The number of healthy voters that may fail at once.
        survives_zone_loss: Whether a healthy majority remains without any one zone, or null if
            no voter has a zone.
        reason: Why it begins no change now.
        detail: The reason in words.
    """

    is_on: bool
    size: int
    masters: list[PilotedMaster]
    failure_tolerance: int
    survives_zone_loss: bool | None
    reason: WaitReason
    detail: str


ABSENT: Final = (MasterCondition.UNREACHABLE, MasterCondition.STOPPED)
"""The conditions of a master that does not run."""
