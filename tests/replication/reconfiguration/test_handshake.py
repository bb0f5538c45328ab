"""The handshake: newer configurations are sent, and only peers with equal ones exchange Raft
messages.
"""

from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
from msgspec import structs

from tests.simulation.raft.disk import SimDisk
from trimast.replication.config import PeerAddress, ReplicationConfig
from trimast.replication.membership import Configuration, Member
from trimast.replication.reconfiguration.handshake import Handshake, RollbackDetector
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.storage.configuration_codec import decode, encode
from trimast.replication.storage.identity import IdentityFile
from trimast.replication.transport import messages as msg

PEERS = {name: PeerAddress("localhost", port) for name, port in (("a", 1), ("b", 2), ("c", 3))}
NOTES = {name: f"note of {name}" for name in PEERS}


def meeting(name: str = "a", known: Configuration | None = None, names: str = "abc") -> Handshake:
    disk = SimDisk(Random(0))
    identity = IdentityFile.open(disk, "blue", name, new_disk_id=lambda: f"{name}1")
    store = MembershipStore(disk, identity, incarnation=1)
    if known is not None:
        store.adopt(known)
    config = ReplicationConfig(
        cluster_id="blue",
        replica_id=name,
        data_directory=Path("nowhere"),
        listen_port=PEERS[name].port,
        advertised=PEERS[name],
        peers={other: PEERS[other] for other in names if other != name},
        notes=NOTES,
    )
    return Handshake(config, store)


def configuration(number: int, names: str = "abc", departed: str = "") -> Configuration:
    def members(of: str) -> dict[str, Member]:
        return {n: Member(f"{n}1", PEERS[n]) for n in of}

    return Configuration(number, members(names), members(departed))


def info(
    name: str, number: int, *, disk: int = 1, starts: int = 1, last: int = 0
) -> msg.ReplicaInfo:
    return msg.ReplicaInfo(number, f"{name}{disk}", starts, incarnation=starts, last_index=last)


def test_peers_with_the_same_configuration_exchange_raft_messages() -> None:
    met = meeting(known=configuration(2))
    assert met.opened("b", info("b", 2)) is None
    assert met.is_raft_peer("b")
    assert not met.is_learner("b")


def test_former_peers_are_forgotten_but_absent_members_and_spares_are_not() -> None:
    met = meeting(known=configuration(2))
    for name in ("b", "spare", "former"):
        met.opened(name, info(name, 2))
    met.peer_infos.clear()
    met.forget_others(["spare"])
    assert set(met.command_versions) == {"b", "spare"}
    assert met.rollbacks.is_rolled_back("b", info("b", 1))
    assert not met.rollbacks.is_rolled_back("former", info("former", 1))


def test_the_voters_of_two_clusters_exchange_no_raft_messages() -> None:
    met = meeting(known=configuration(1))
    assert met.opened("b", structs.replace(info("b", 1, disk=2), is_voter=True)) is None
    assert not met.is_raft_peer("b")
    met.opened("b", info("b", 1, disk=3))
    assert met.is_raft_peer("b"), "an emptied disk of this cluster must catch up"


@pytest.mark.parametrize("old_origin", ["", "old"])
def test_a_surviving_disk_does_not_follow_a_cluster_that_was_founded_anew(old_origin: str) -> None:
    founded = meeting("a", names="a").first_configuration()
    assert founded is not None
    changed = decode(encode(replace(founded, number=3)))
    survivor = meeting("b", replace(configuration(2), origin=old_origin))
    assert not survivor.can_adopt(changed)
    assert survivor.can_adopt(configuration(1_000)), "a restored cluster supersedes all others"
    assert meeting("b", founded).can_adopt(changed)
    assert meeting("b").can_adopt(changed)


def test_a_peer_with_an_older_configuration_gets_the_newer_one() -> None:
    met = meeting(known=configuration(2))
    for number in (0, 1):
        assert met.opened("b", info("b", number)) == msg.NewerConfiguration(configuration(2))
        assert not met.is_raft_peer("b")


def test_a_peer_with_a_newer_configuration_gets_no_notice() -> None:
    met = meeting(known=configuration(2))
    assert met.opened("b", info("b", 3)) is None
    assert not met.is_raft_peer("b")


def test_there_are_no_raft_messages_before_the_first_configuration() -> None:
    met = meeting()
    assert met.opened("b", info("b", 0)) is None
    assert not met.is_raft_peer("b")
    assert not met.is_raft_peer("c"), "there is no session with it"


def test_another_disk_is_a_learner() -> None:
    met = meeting(known=configuration(2))
    met.opened("b", info("b", 2, disk=2))
    assert met.is_raft_peer("b")
    assert met.is_learner("b")


def test_a_peer_with_fewer_starts_than_before_gets_a_stale_disk_notice() -> None:
    met = meeting(known=configuration(2))
    met.opened("b", info("b", 2, starts=7))
    for number in (1, 2, 3):
        assert met.opened("b", info("b", number, starts=6)) == msg.StaleDisk("b1", 7)
        assert not met.is_raft_peer("b")
    assert met.opened("b", info("b", 2, disk=2)) is None
    assert met.is_raft_peer("b")


def test_a_peer_that_lost_acknowledged_entries_gets_a_stale_disk_notice() -> None:
    met = meeting(known=configuration(2))
    met.opened("b", info("b", 2, last=20))
    met.rollbacks.record("b", msg.Envelope(0, 0, msg.Matched(21)))
    assert met.opened("b", info("b", 2, starts=2, last=19)) == msg.StaleDisk("b1", 2)


def test_the_replica_with_the_lowest_id_creates_the_cluster() -> None:
    met = meeting("a")
    met.opened("c", info("c", 0))
    assert met.first_configuration() is None
    met.opened("b", info("b", 0))
    members = {n: Member(f"{n}1", PEERS[n], NOTES[n]) for n in "abc"}
    assert met.first_configuration() == Configuration(1, members)


def test_no_other_replica_creates_the_cluster() -> None:
    met = meeting("b")
    for name in "ac":
        met.opened(name, info(name, 0))
    assert met.first_configuration() is None


def test_no_cluster_is_created_if_a_peer_belongs_to_one() -> None:
    """So replicas with emptied disks do not create a second cluster."""
    met = meeting("a")
    met.opened("b", info("b", 0))
    met.opened("c", info("c", 1))
    assert met.first_configuration() is None


def test_a_single_replica_creates_its_cluster_once() -> None:
    assert meeting("a", names="a").first_configuration() is not None
    assert meeting("a", configuration(1, "a"), names="a").first_configuration() is None


@pytest.mark.parametrize(
    ("known", "contacts"),
    [
        (configuration(1, "ab"), "b"),
        (configuration(2, "ab", departed="c"), "bc"),
        # A replica that has left keeps its sessions, to learn whether it is added again.
        (configuration(2, "bc", departed="a"), "bc"),
    ],
)
def test_there_is_a_session_with_members_and_with_those_that_left(
    known: Configuration, contacts: str
) -> None:
    met = meeting("a", known, names="a")
    assert met.contacts({}) == {name: PEERS[name] for name in contacts}


@pytest.mark.parametrize("known", [None, configuration(1, "ab")])
def test_peers_in_the_settings_are_contacts_too(known: Configuration | None) -> None:
    """A replica that was down for long may know no current member."""
    assert meeting("a", known).contacts({}) == {"b": PEERS["b"], "c": PEERS["c"]}


def test_addresses_in_the_configuration_take_precedence_over_the_settings() -> None:
    moved = Configuration(2, {"b": Member("b1", PeerAddress("elsewhere", 9))})
    contacts = meeting("a", moved).contacts({})
    assert contacts == {"b": PeerAddress("elsewhere", 9), "c": PEERS["c"]}


def test_a_former_member_is_no_contact_at_the_address_of_its_successor() -> None:
    known = Configuration(2, {"d": Member("d1", PEERS["c"])}, {"c": Member("c1", PEERS["c"])})
    assert meeting("a", known).contacts({}) == {"b": PEERS["b"], "d": PEERS["c"]}


def test_a_learner_is_a_contact_at_its_new_address() -> None:
    moved = PeerAddress("elsewhere", 9)
    met = meeting("a", configuration(1, "ab"))
    assert met.contacts({"b": moved, "c": PEERS["c"]}) == {"b": moved, "c": PEERS["c"]}


def test_members_without_stored_addresses_are_at_those_of_the_settings() -> None:
    nowhere = PeerAddress("", 0)
    known = Configuration(1, {name: Member("", nowhere) for name in "abd"})
    assert meeting("a", known, names="ab").contacts({}) == {"b": PEERS["b"]}


MET = msg.ReplicaInfo(2, "b1", starts=3, incarnation=1, term=5, voted_for="", last_index=10)
ORDINARY = msg.ReplicaInfo(2, "b1", starts=4, incarnation=2, term=5, voted_for="", last_index=10)


def promises(*sent: tuple[int, msg.Body]) -> RollbackDetector:
    """The detector of replica `a`, after `b` has connected and sent these messages."""
    known = RollbackDetector("a")
    known.record_info("b", MET)
    for term, body in sent:
        known.record("b", msg.Envelope(term, 0, body))
    return known


def test_a_restart_is_not_taken_for_a_rollback() -> None:
    assert not promises().is_rolled_back("b", ORDINARY)
    assert not promises((5, msg.Matched(11))).is_rolled_back("b", ORDINARY)


def test_an_unknown_peer_is_not_rolled_back() -> None:
    assert not RollbackDetector("a").is_rolled_back("b", ORDINARY)


@pytest.mark.parametrize(
    "shown",
    [
        structs.replace(ORDINARY, configuration=1, term=9, last_index=99),
        structs.replace(ORDINARY, term=4, last_index=99),
        structs.replace(ORDINARY, last_index=10),
    ],
)
def test_a_peer_that_reports_less_than_before_is_rolled_back(shown: msg.ReplicaInfo) -> None:
    known = promises((5, msg.Matched(12)))
    assert known.is_rolled_back("b", shown)
    assert not known.is_rolled_back("b", structs.replace(shown, disk_id="b2")), (
        "another disk owes nothing"
    )


def test_a_vote_given_here_is_remembered() -> None:
    known = promises((6, msg.Vote()))
    assert known.is_rolled_back("b", structs.replace(ORDINARY, term=6))
    assert known.is_rolled_back("b", structs.replace(ORDINARY, term=6, voted_for="c"))
    assert not known.is_rolled_back("b", structs.replace(ORDINARY, term=6, voted_for="a"))
    # In a later term it has not acknowledged anything yet.
    assert not known.is_rolled_back("b", structs.replace(ORDINARY, term=7, voted_for="c"))


def test_a_later_leader_may_truncate_entries_of_an_older_term() -> None:
    known = promises((5, msg.Matched(12)), (6, msg.Heartbeat(1)))
    assert not known.is_rolled_back("b", structs.replace(ORDINARY, term=6, last_index=3))


def test_a_late_message_of_an_older_term_is_ignored() -> None:
    known = promises((6, msg.Heartbeat(1)), (5, msg.Matched(12)))
    assert not known.is_rolled_back("b", structs.replace(ORDINARY, term=6, last_index=3))


def test_the_highest_acknowledged_index_counts() -> None:
    known = promises((5, msg.Matched(12)), (5, msg.Matched(9)))
    assert known.is_rolled_back("b", structs.replace(ORDINARY, last_index=10))
    assert not known.is_rolled_back("b", structs.replace(ORDINARY, last_index=11))


def test_a_newer_configuration_resets_what_a_peer_has_reported() -> None:
    known = promises((5, msg.Matched(12)))
    later = structs.replace(ORDINARY, configuration=3, term=1, last_index=4)
    assert not known.is_rolled_back("b", later)
    known.record_info("b", later)
    assert known.is_rolled_back("b", ORDINARY)
    assert not known.is_rolled_back("b", later)


def test_a_new_session_keeps_what_a_peer_has_reported() -> None:
    known = promises((5, msg.Matched(12)))
    known.record_info("b", structs.replace(ORDINARY, last_index=11))
    assert known.is_rolled_back("b", structs.replace(ORDINARY, last_index=10))
