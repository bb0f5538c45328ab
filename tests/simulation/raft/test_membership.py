"""Members are added, removed and replaced, and come back with other disks. No commit is lost."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.simulation.raft import replica
from tests.simulation.raft.forgetful_disk import check_forgetful_disk, commit, have_all, leader_of
from tests.simulation.raft.lasting_faults import LASTING_FAULTS
from tests.simulation.raft.world import World, address_of, simulated
from trimast.replication.membership import (
    ChangeOutcome,
    ChangeRefusalCause,
    ChangeRefused,
    MembershipChanged,
)
from trimast.replication.storage.configuration_codec import (
    ConfigurationUnreadable,
    store_configuration,
)


def wait_for(world: World, outcomes: list[ChangeOutcome], *, within_s: float = 60.0) -> object:
    assert world.run(within_s, until=lambda: bool(outcomes)), "not answered"
    return outcomes[0]


def change(world: World, *, add: str = "", remove: str = "") -> float:
    """Change members as an operator does, and retry until it succeeds. Returns the longest time
    without a leader that accepts commands."""
    for _ in range(10):
        outcome = wait_for(world, world.change_members(leader_of(world), add=add, remove=remove))
        if isinstance(outcome, MembershipChanged):
            began_s = world.now_s
            leader_of(world)
            return world.now_s - began_s
    raise AssertionError("never known")


def members(world: World, name: str) -> str:
    return "".join(world.replicas[name].membership.configuration.members)


def test_a_cluster_grows_from_one_to_five_and_shrinks_to_three() -> None:
    with simulated(1, "a") as world:
        commit(world, b"alone")
        for name in "bcde":
            world.add(name, "abcde").start()
        pauses_s = [change(world, add="bc")]
        commit(world, b"three")
        pauses_s.append(change(world, add="de"))
        commit(world, b"five")
        assert members(world, leader_of(world).name) == "abcde"
        pauses_s.append(change(world, remove="ab"))
        commit(world, b"three again")
        assert leader_of(world).name in "cde"
        assert members(world, "c") == "cde"
        assert world.run(5.0, until=have_all(world, "cde"))
        assert world.ledger.acknowledged == [b"alone", b"three", b"five", b"three again"]
        assert max(pauses_s) < 1.0


@pytest.mark.parametrize("snapshot_after_entries", [4, 500_000])
def test_a_dead_member_is_replaced(snapshot_after_entries: int) -> None:
    with simulated(
        2, "abc", snapshot_after_entries=snapshot_after_entries, trailing_entries=2
    ) as world:
        for number in range(20):
            commit(world, b"%d" % number)
        dead = leader_of(world).name
        world.replicas[dead].crash(power=True, with_word=False)
        world.add("d", "abcd").start()
        assert change(world, add="d", remove=dead) < 1.0
        commit(world, b"more")
        survivors = "".join(sorted({*"abcd"} - {dead}))
        assert members(world, "d") == survivors
        assert world.run(10.0, until=have_all(world, survivors))
        # The removed member restarts, and cannot disturb the others.
        terms = {world.replicas[n].engine.status().term for n in survivors}
        world.replicas[dead].start()
        world.run(10.0)
        assert {world.replicas[n].engine.status().term for n in survivors} == terms
        assert members(world, dead) == survivors


def test_members_change_while_a_slow_disk_takes_notes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The replica must go on when the marker is written, though nothing else wakes it."""
    monkeypatch.setattr(replica, "NOTE_S", 0.1)
    with simulated(1) as world:
        world.add_spares("de")
        for added in "de":
            commit(world, added.encode())
            assert change(world, add=added) < 2.0
        assert world.run(5.0, until=have_all(world, "abcde"))


def test_the_only_member_is_replaced_by_another() -> None:
    with simulated(3, "a") as world:
        commit(world, b"first")
        world.add("b", "ab").start()
        outcome = wait_for(world, world.change_members(leader_of(world), add="b", remove="a"))
        assert isinstance(outcome, ChangeRefused)
        assert "first add the new members" in outcome.detail
        assert change(world, add="b") < 1.0
        assert change(world, remove="a") < 1.0
        world.replicas["a"].crash(power=True)
        commit(world, b"second")
        assert world.replicas["b"].state == [b"first", b"second"]


def test_an_unreachable_replica_is_not_added() -> None:
    with simulated(4, "abc") as world:
        commit(world, b"x")
        world.add("d", "abcd")
        outcome = wait_for(world, world.change_members(leader_of(world), add="d"))
        assert isinstance(outcome, ChangeRefused)
        assert outcome.cause is ChangeRefusalCause.UNREADY
        assert f"d was not reached at localhost:{address_of('d').port}" in outcome.detail
        commit(world, b"y")


def test_a_change_that_would_stop_writes_is_refused() -> None:
    with simulated(5, "abc") as world:
        commit(world, b"x")
        leader = leader_of(world)
        one, other = sorted({*"abc"} - {leader.name})
        world.replicas[one].crash(power=True)
        world.run(2.0)
        outcome = wait_for(world, world.change_members(leader_of(world), remove=other))
        assert isinstance(outcome, ChangeRefused)
        assert outcome.cause is ChangeRefusalCause.NO_QUORUM
        assert one in outcome.detail
        commit(world, b"y")


@pytest.mark.parametrize(
    ("add", "remove", "names"),
    [("", "x", "x is not a member; members are a, b, c"), ("", "abc", "no member would be left")],
)
def test_an_invalid_change_is_refused(add: str, remove: str, names: str) -> None:
    with simulated(6, "abc") as world:
        outcome = wait_for(world, world.change_members(leader_of(world), add=add, remove=remove))
        assert outcome == ChangeRefused(ChangeRefusalCause.IMPOSSIBLE, names)


def test_a_change_that_changes_nothing_seals_nothing() -> None:
    with simulated(7, "abc") as world:
        outcome = wait_for(world, world.change_members(leader_of(world), add="ab"))
        assert isinstance(outcome, MembershipChanged)
        assert outcome.configuration.number == 1


@pytest.mark.parametrize("old_copy", [False, True])
def test_a_disk_that_forgot_votes_only_when_it_is_named_again(old_copy: bool) -> None:
    """N13."""
    check_forgetful_disk(old_copy)


def test_an_old_copy_of_a_disk_is_detected_by_its_missing_entries() -> None:
    """The copy has the same number of starts, so only peers that remember can detect it."""
    with simulated(13, "abc") as world:
        commit(world, b"before")
        leader = leader_of(world)
        victim = world.replicas[min({*"abc"} - {leader.name})]
        assert world.run(5.0, until=have_all(world, "abc"))
        copy = victim.disk.copy()
        commit(world, b"promised")
        assert world.run(5.0, until=have_all(world, "abc"))
        victim.crash(power=True)
        victim.get_another_disk(copy)
        victim.start()
        assert victim.membership.disk_id == f"{victim.name}1"
        assert world.run(5.0, until=lambda: victim.membership.disk_id != f"{victim.name}1")
        assert world.run(20.0, until=lambda: victim.engine.membership().is_voter)
        assert world.run(5.0, until=have_all(world, "abc"))


def test_a_new_cluster_begins_when_all_members_are_connected() -> None:
    with simulated(9, "") as world:
        for name in "ab":
            world.add(name, "abc").start()
        world.run(10.0)
        assert world.leader() is None
        world.add("c", "abc").start()
        commit(world, b"begun")
        assert world.run(5.0, until=have_all(world, "abc"))
        assert members(world, "a") == "abc"


def test_emptied_disks_create_no_second_cluster() -> None:
    with simulated(10, "abc") as world:
        commit(world, b"kept")
        world.run(1.0)
        for name in "ab":
            world.replicas[name].crash(power=True)
            world.replicas[name].get_another_disk({})
        for name in "ab":
            world.replicas[name].start()
        world.run(30.0)
        assert world.leader() is None, "a majority is lost, and only an operator can say so"


def test_a_member_is_moved_to_an_empty_disk_while_another_is_down() -> None:
    with simulated(11, "abcde") as world:
        commit(world, b"kept")
        world.replicas["d"].crash(power=True)
        world.replicas["e"].crash(power=True)
        world.replicas["e"].get_another_disk({})
        world.replicas["e"].start()
        commit(world, b"more")
        e = world.replicas["e"]
        assert world.run(20.0, until=lambda: e.engine.membership().is_voter)
        world.replicas["d"].start()
        assert world.run(20.0, until=have_all(world, "abcde"))


def test_a_replica_that_missed_two_changes_catches_up() -> None:
    with simulated(12, "abc") as world:
        commit(world, b"1")
        world.replicas["c"].crash(power=False)
        world.add("d", "abcd").start()
        world.add("e", "abcde").start()
        change(world, add="d")
        commit(world, b"2")
        change(world, add="e")
        commit(world, b"3")
        world.replicas["c"].start()
        assert world.run(20.0, until=have_all(world, "abcde"))
        c = world.replicas["c"]
        assert c.membership.configuration.number == 3
        assert world.run(5.0, until=lambda: c.engine.membership().is_voter)


def test_a_member_that_knows_no_current_member_finds_one_by_its_settings() -> None:
    with simulated(14, "abc") as world:
        commit(world, b"1")
        world.replicas["c"].crash(power=False)
        world.add("d", "abcd")
        world.add("e", "abcde")
        for new, gone in (("d", "a"), ("e", "b")):
            world.replicas[new].start()
            change(world, add=new, remove=gone)
            world.replicas[gone].crash(power=True)
        commit(world, b"2")
        c = world.replicas["c"]
        c.config = replace(c.config, peers={name: address_of(name) for name in "abde"})
        c.start()
        assert world.run(20.0, until=have_all(world, "cde"))
        assert world.run(5.0, until=lambda: c.engine.membership().is_voter)


@pytest.mark.parametrize("snapshot_index", range(8, 11))
def test_a_snapshot_at_the_seal_does_not_revive_the_old_members(snapshot_index: int) -> None:
    settings: dict[str, Any] = {"snapshot_after_entries": snapshot_index - 1, "trailing_entries": 0}
    with simulated(1, **settings) as world:
        leader = world.elect("a")
        world.replicas["b"].crash(power=False)
        for number in range(5):
            commit(world, b"%d" % number + bytes(25_000))  # So that b will need the snapshot.
        world.add_spares("d")
        world.replicas["c"].sync_s = 0.02
        world.change_members(leader, add="d", remove="b")
        assert world.run(5.0, until=lambda: not leader.engine.is_leading)
        leader.is_disk_frozen = True
        leader.wal.add_small_write("hangs", lambda: None)
        world.run(1.0)
        leader.crash(power=True)
        leader.is_disk_frozen = False
        world.partition("ab", "cd")
        for name in "ab":
            world.replicas[name].start()
        world.run(5.0)
        assert not any(world.replicas[name].engine.is_leading for name in "ab")


def test_a_configuration_that_is_older_than_the_snapshot_is_refused() -> None:
    with simulated(1, snapshot_after_entries=1) as world:
        leader = world.elect("a")
        change(world, remove="c")
        world.run(1.0)
        leader.crash(power=False)
        store_configuration(leader.disk, world.ledger.configurations[1])
        with pytest.raises(ConfigurationUnreadable, match="belongs to configuration 2"):
            leader.start()


@pytest.mark.parametrize(
    ("fault_name", "age_s", "reason"),
    [
        ("frozen_disk", 0.0, "c: its disk is stalled"),
        ("frozen_disk", 5.0, "c: its disk is stalled"),
        ("full_disk", 0.0, "c: its disk is nearly full"),
        ("no_files", 5.0, "c: it has run out of file descriptors"),
        ("sigstop", 0.0, "c: it has not stored a new log entry"),
    ],
)
def test_a_healthy_member_is_not_removed_beside_a_faulty_one(
    fault_name: str, age_s: float, reason: str
) -> None:
    with simulated(1) as world:
        leader = world.elect("a")
        LASTING_FAULTS[fault_name].inject(world.replicas["c"])
        world.run(age_s)
        outcome = wait_for(world, world.change_members(leader, remove="b"))
        assert isinstance(outcome, ChangeRefused)
        assert reason in outcome.detail
        change(world, remove="c")
        commit(world, b"x")


def test_a_replica_that_cannot_write_is_not_added_to_a_single_one() -> None:
    with simulated(1, "a") as world:
        world.add_spares("b")
        world.replicas["b"].is_disk_frozen = True
        outcome = wait_for(world, world.change_members(leader_of(world), add="b"))
        assert isinstance(outcome, ChangeRefused)
        commit(world, b"x")


def test_a_leader_stays_if_the_others_cannot_reach_each_other() -> None:
    with simulated(1) as world:
        leader = world.elect("a")
        world.partition("b", "c")
        outcome = wait_for(world, world.change_members(leader, remove="a"))
        assert isinstance(outcome, ChangeRefused)
        assert "b, c cannot reach each other" in outcome.detail


def test_a_leader_is_not_replaced_by_a_replica_that_only_it_reaches() -> None:
    with simulated(1) as world:
        world.elect("a")
        world.add_spares("d")
        world.replicas["b"].crash(power=False)
        world.partition("c", "d")
        for cause in (ChangeRefusalCause.NOT_LEADING, ChangeRefusalCause.UNREADY):
            outcome = wait_for(world, world.change_members(leader_of(world), add="d", remove="a"))
            assert isinstance(outcome, ChangeRefused)
            assert outcome.cause is cause
        commit(world, b"x")
