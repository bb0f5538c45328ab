"""The autopilot's memory of the masters' health."""

from collections.abc import Mapping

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

    def status(self) -> LogStatus:
        return LEADING

    def membership(self) -> MembershipStatus:
        members = {name: Member(name, ADDRESS) for name in ("m1", "m2", "m3")}
        return MembershipStatus(Configuration(1, members), "m1", is_voter=True, learners={})

    def peer_status(self, peer: str) -> PeerStatus:
        return PeerStatus(peer, connected=peer != "m3")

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
