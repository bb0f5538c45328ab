"""The autopilot's memory of the masters' health."""

from collections.abc import Mapping
from itertools import count

from msgspec.structs import replace

from tests.harness.master.content_masters import LEADING
from trimast.master.autopilot.pilot import Autopilot, Fleet
from trimast.master.autopilot.policy import Goal
from trimast.net.drill import DURATION_MAX_S
from trimast.replication.config import PeerAddress
from trimast.replication.membership import (
    ChangeListener,
    Configuration,
    Member,
    MembershipChange,
    MembershipStatus,
    NewMember,
)
from trimast.replication.replicated_log import LogStatus, PeerStatus

ADDRESS = PeerAddress("localhost", 1)


class FakeLog:
    """The leader m1 of three voters, which cannot reach m3."""

    def __init__(self) -> None:
        self.removed: set[str] = set()
        self.voters = {"m1", "m2", "m3"}
        self.dead = {"m3"}
        self.is_leading = True

    def status(self) -> LogStatus:
        return replace(LEADING, leading=self.is_leading)

    def membership(self) -> MembershipStatus:
        members = {name: Member(name, ADDRESS) for name in self.voters}
        return MembershipStatus(Configuration(1, members), "m1", is_voter=True, learners={})

    def peer_status(self, peer: str) -> PeerStatus:
        return PeerStatus(peer, connected=peer not in self.dead)

    def set_roster(self, roster: Mapping[str, NewMember]) -> None:
        pass

    def change_members(self, change: MembershipChange, on_outcome: ChangeListener) -> None:
        self.removed |= change.remove


def test_the_victim_of_the_longest_drill_keeps_its_vote_unless_it_stays_down() -> None:
    log = FakeLog()
    pilot = Autopilot(log, lambda _change, _outcome: None)
    roster = {"m4": NewMember(ADDRESS, "")}
    for now_s in range(DURATION_MAX_S + 5):
        pilot.step(Goal(size=3), Fleet(roster=roster, excused=["m3"]), now_s)
    assert not log.removed
    pilot.step(Goal(size=3), Fleet(roster=roster), DURATION_MAX_S + 10)
    assert log.removed == {"m3"}


class Rig:
    """Three healthy voters and the healthy spare m4."""

    def __init__(self) -> None:
        self.log = FakeLog()
        self.log.dead = set()
        self.roster = dict.fromkeys([*self.log.voters, "m4"], NewMember(ADDRESS, ""))
        self._pilot = Autopilot(self.log, lambda _change, _outcome: None)
        self._clock_s = count()
        assert not self.list_lost(after_s=100)

    def list_lost(self, after_s: int) -> list[str]:
        for _ in range(after_s):
            self._pilot.step(Goal(size=3), Fleet(roster=self.roster), next(self._clock_s))
        return [master.id for master in self._pilot.status().masters if master.is_lost_spare]


def test_a_spare_is_lost_after_a_minute_until_it_returns_or_is_removed() -> None:
    rig = Rig()
    rig.log.dead = {"m4"}
    assert not rig.list_lost(after_s=55)
    assert rig.list_lost(after_s=10) == ["m4"]
    rig.log.dead = set()
    assert not rig.list_lost(after_s=1)
    rig.log.dead = {"m4"}
    del rig.roster["m4"]
    assert not rig.list_lost(after_s=100)


def test_a_replaced_voter_is_not_a_lost_spare_although_it_has_joined_as_a_spare() -> None:
    rig = Rig()
    for dead, successor in (("m3", "m4"), ("m4", "m3")):
        rig.log.dead = {dead}
        assert not rig.list_lost(after_s=100)
        rig.log.voters = {"m1", "m2", successor}
        assert not rig.list_lost(after_s=100)


def test_a_spare_gets_a_minute_to_reach_a_new_leader() -> None:
    rig = Rig()
    rig.log.is_leading = False
    rig.log.dead = {"m4"}
    assert not rig.list_lost(after_s=100)
    rig.log.is_leading = True
    assert not rig.list_lost(after_s=55)
    assert rig.list_lost(after_s=10) == ["m4"]
