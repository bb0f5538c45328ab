"""Changes of members: which are refused, how long a leader waits, and what it seals."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from trimast.replication.config import PeerAddress, ReplicationConfig
from trimast.replication.membership import (
    ChangeOutcome,
    ChangeRefusalCause,
    ChangeRefused,
    Configuration,
    Member,
    MembershipChange,
    MembershipChanged,
    NewMember,
    SealDelay,
)
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.leader import Progress
from trimast.replication.reconfiguration.member_changes import MembershipChanger
from trimast.replication.storage.configuration_codec import MEMBERS_MAX
from trimast.replication.transport.messages import ReplicaInfo

LAST_INDEX = 1_000
WHERE = {name: PeerAddress(name, 5053) for name in "abcdefghijklmn"}


class Leader:
    """Replica `a`, which leads, as `MembershipChanger` sees it.

    Attributes:
        matched: what each peer with a session has of the log.
    """

    def __init__(self, names: str = "abc") -> None:
        self.now_s = -60.0
        self.outcomes: list[ChangeOutcome] = []
        self.matched: dict[str, int] = {}
        self.delay: SealDelay | None = None
        self.healing: set[str] = set()
        self.peer_infos: dict[str, ReplicaInfo] = {}
        members = {name: Member(f"{name}1", WHERE[name]) for name in names}
        membership: Any = SimpleNamespace(
            configuration=Configuration(4, members), replica_id="a", disk_id="a1"
        )
        core: Any = SimpleNamespace(term=7, append=self._store_everywhere)
        self.membership, self.core = membership, core
        wal: Any = SimpleNamespace(last_index=LAST_INDEX, durable_index=LAST_INDEX)
        self.wal = wal
        transfer: Any = SimpleNamespace(is_peer_short_of_space=lambda _peer: False)
        leading: Any = SimpleNamespace(
            follower=lambda peer: Progress(matched_index=self.matched.get(peer, 0)),
            seal=None,
            is_learner=lambda peer: peer in self.healing,
        )
        config = ReplicationConfig(
            cluster_id="blue",
            replica_id="a",
            data_directory=Path("nowhere"),
            validate_seal=lambda _configuration, _is_final: self.delay,
        )
        self.member_changer = MembershipChanger(
            config,
            membership=membership,
            core=core,
            wal=wal,
            replicator=leading,
            transfer=transfer,
            health=HealthMonitor("a", real_s=lambda: self.now_s, listening_s=lambda: self.now_s),
            peer_infos=self.peer_infos,
            now_s=lambda: self.now_s,
        )
        self.now_s = 0.0
        for name in names:
            if name != "a":
                self.meet(name)

    def _store_everywhere(self, _payload: bytes) -> None:
        self.wal.last_index += 1
        self.wal.durable_index += 1
        for name in self.peer_infos:
            self.matched[name] += 1

    def meet(self, name: str, *, lacks: int = 0, disk: int = 1) -> None:
        self.peer_infos[name] = ReplicaInfo(4, f"{name}{disk}", 1, 1)
        self.matched[name] = self.wal.last_index - lacks

    def lose(self, name: str) -> None:
        del self.peer_infos[name]

    def ask(self, add: str = "", remove: str = "", *, is_leading: bool = True) -> None:
        added = {name: NewMember(WHERE[name]) for name in add}
        change = MembershipChange(added, frozenset(remove))
        self.member_changer.begin(change, self.outcomes.append, is_leading=is_leading)

    def run(self) -> Configuration | None:
        sealed = self.member_changer.run(is_leading=True)
        self.member_changer.deliver_outcomes()
        return sealed

    def refusal(self) -> ChangeRefused:
        [outcome] = self.outcomes
        assert isinstance(outcome, ChangeRefused)
        return outcome


def names_of(configuration: Configuration | None) -> str:
    assert configuration is not None
    return "".join(configuration.members)


@pytest.mark.parametrize(
    ("names", "add", "remove", "detail"),
    [
        ("abc", "", "x", "x is not a member; members are a, b, c"),
        ("abc", "", "abc", "no member would be left"),
        ("abc", "def", "abc", "only 0 of 3 members would stay; at least half must: first add"),
        ("abc", "de", "bc", "only 1 of 3 members would stay"),
        ("abc", "defghijkl", "", f"12 members; at most {MEMBERS_MAX}"),
    ],
)
def test_an_impossible_change_is_refused(names: str, add: str, remove: str, detail: str) -> None:
    leader = Leader(names)
    leader.ask(add, remove)
    assert leader.outcomes == [], "not before the caller's turn is over"
    assert leader.run() is None
    assert leader.refusal().cause is ChangeRefusalCause.IMPOSSIBLE
    assert detail in leader.refusal().detail


def test_only_a_leader_changes_members() -> None:
    leader = Leader()
    leader.ask(remove="c", is_leading=False)
    leader.run()
    assert leader.refusal().cause is ChangeRefusalCause.NOT_LEADING


def test_one_change_at_a_time() -> None:
    leader = Leader()
    leader.ask(add="d")
    leader.ask(add="e")
    leader.run()
    assert leader.refusal().cause is ChangeRefusalCause.IN_PROGRESS


def test_a_change_that_changes_nothing_succeeds_at_once() -> None:
    leader = Leader()
    leader.ask(add="bc")
    assert leader.run() is None
    assert leader.outcomes == [MembershipChanged(leader.membership.configuration)]


@pytest.mark.parametrize("remove", ["a", "b", "c"])
def test_any_member_may_be_removed_and_is_notified(remove: str) -> None:
    leader = Leader()
    leader.ask(remove=remove)
    sealed = leader.run()
    assert sealed is not None
    assert sealed.number == 5
    assert names_of(sealed) == "abc".replace(remove, "")
    assert list(sealed.departed) == [remove]
    assert leader.member_changer.is_holding
    assert leader.run() is None, "once"
    leader.member_changer.sealed(sealed)
    assert leader.outcomes == [MembershipChanged(sealed)]


def test_a_new_member_is_brought_up_to_date_before_the_seal() -> None:
    leader = Leader()
    leader.ask(add="d")
    assert leader.run() is None
    assert leader.member_changer.lacking == {"d": None}
    leader.meet("d", lacks=65)
    assert leader.run() is None
    assert leader.member_changer.lacking == {"d": 65}
    leader.meet("d", lacks=64)
    sealed = leader.run()
    assert sealed is not None
    assert sealed.members["d"] == Member("d1", WHERE["d"])


def test_a_change_fails_without_progress() -> None:
    leader = Leader()
    leader.ask(add="d")
    leader.run()
    leader.now_s = 29.9
    leader.meet("d", lacks=900)
    leader.run()
    leader.now_s = 59.8
    assert leader.run() is None
    assert leader.outcomes == []
    assert leader.member_changer.deadline_s == pytest.approx(59.9)
    leader.now_s = 59.9
    leader.run()
    assert leader.refusal() == ChangeRefused(
        ChangeRefusalCause.UNREADY, "d is still 900 log entries behind"
    )
    assert leader.member_changer.learners == {}


def test_an_unreachable_new_member_is_named_with_its_address() -> None:
    leader = Leader()
    leader.ask(add="de")
    leader.meet("d", lacks=900)
    leader.run()
    leader.now_s = 30.0
    leader.run()
    assert leader.refusal().detail == (
        "d is still 900 log entries behind; e was not reached at e:5053; is it running there?"
    )


def test_a_change_that_would_stop_writes_is_refused() -> None:
    leader = Leader()
    leader.lose("b")
    leader.ask(remove="c")
    leader.run()
    assert leader.refusal().cause is ChangeRefusalCause.NO_QUORUM
    assert (
        "a, b could not commit (b: it is not connected or not up to date)"
        in leader.refusal().detail
    )


def test_a_change_has_an_unknown_outcome_if_leadership_is_lost() -> None:
    leader = Leader()
    leader.ask(add="d")
    leader.run()
    leader.core.term = 8
    leader.run()
    assert leader.refusal().cause is ChangeRefusalCause.UNKNOWN


def test_a_change_has_an_unknown_outcome_if_another_one_was_made_first() -> None:
    leader = Leader()
    leader.ask(remove="c")
    leader.run()
    members = leader.membership.configuration.members
    leader.member_changer.sealed(Configuration(5, {name: members[name] for name in "ac"}))
    assert leader.refusal() == ChangeRefused(
        ChangeRefusalCause.UNKNOWN, "another change came first"
    )


def test_pending_changes_are_answered_when_the_replica_stops() -> None:
    leader = Leader()
    leader.ask(add="d")
    leader.member_changer.abandon()
    assert leader.refusal().cause is ChangeRefusalCause.UNKNOWN


def test_a_member_moves_with_its_disk() -> None:
    leader = Leader()
    moved = NewMember(PeerAddress("elsewhere", 1), "note")
    change = MembershipChange({"b": moved})
    leader.member_changer.begin(change, leader.outcomes.append, is_leading=True)
    sealed = leader.run()
    assert sealed is not None
    assert sealed.members["b"] == Member("b1", moved.address, "note")
    assert sealed.departed == {}


def test_a_leader_keeps_its_own_disk_when_it_is_moved() -> None:
    leader = Leader("a")
    leader.member_changer.begin(
        MembershipChange({"a": NewMember(PeerAddress("elsewhere", 1))}),
        leader.outcomes.append,
        is_leading=True,
    )
    sealed = leader.run()
    assert sealed is not None
    assert sealed.members["a"].disk_id == "a1"


def test_a_member_with_another_disk_is_readmitted_automatically() -> None:
    leader = Leader()
    leader.meet("c", lacks=65, disk=2)
    leader.healing.add("c")
    assert leader.run() is None
    assert leader.member_changer.lacking == {"c": 65}
    leader.meet("c", lacks=3, disk=2)
    assert leader.run() is None, "it begins"
    sealed = leader.run()
    assert sealed is not None
    assert sealed.members["c"].disk_id == "c2"
    assert sealed.departed == {}


def test_there_is_a_pause_between_two_attempts_to_readmit() -> None:
    """A leader whose seal cannot be committed must not retry constantly."""
    leader = Leader()
    leader.meet("c", disk=2)
    leader.healing.add("c")
    leader.lose("b")
    leader.membership.configuration.members["d"] = Member("d1", WHERE["d"])
    leader.membership.configuration.members["e"] = Member("e1", WHERE["e"])
    for _ in range(3):
        assert leader.run() is None, "two of five decide nothing"
    leader.meet("b")
    leader.now_s = 0.9
    for _ in range(3):
        assert leader.run() is None
    leader.now_s = 1.0
    leader.run()
    assert names_of(leader.run()) == "abcde"


def test_a_change_by_an_operator_readmits_a_replaced_disk_too() -> None:
    leader = Leader()
    leader.meet("c", disk=2)
    leader.healing.add("c")
    leader.ask(remove="b")
    sealed = leader.run()
    assert sealed is not None
    assert sealed.members["c"].disk_id == "c2"


def test_the_application_delays_a_seal_for_as_long_as_it_makes_progress() -> None:
    leader = Leader()
    leader.ask(remove="c")
    for progress in range(3):
        leader.delay = SealDelay("b lacks files", progress)
        assert leader.run() is None
        leader.now_s += 20
    assert leader.outcomes == []
    leader.now_s += 20
    assert leader.run() is None
    assert leader.refusal() == ChangeRefused(ChangeRefusalCause.UNREADY, "b lacks files")


def test_a_delayed_readmission_gives_way_to_the_operator() -> None:
    leader = Leader()
    leader.delay = SealDelay("c lacks files", 0)
    leader.meet("c", disk=2)
    leader.healing.add("c")
    assert [leader.run(), leader.run()] == [None, None]
    leader.ask(remove="c")
    assert leader.run() is None
    leader.delay = None
    assert leader.run() is None  # The quorum is probed again first.
    assert names_of(leader.run()) == "ab"
