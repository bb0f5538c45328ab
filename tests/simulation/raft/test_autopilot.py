"""The autopilot under pairs of faults, flapping and returning masters, and broken variants of it.

Every run also checks what `piloted` and `World` do: each configuration has one successor, each
index has one entry, reads and writes are linearizable, and no change lowers the healthy voters.
"""

import os
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import pytest
from msgspec import structs

from tests.simulation.raft.fault_pairs import Fault, list_faults
from tests.simulation.raft.lasting_faults import RECOVERY_S
from tests.simulation.raft.ledger import Violation
from tests.simulation.raft.piloted import PilotedQuorum, PilotedReplica, piloted
from tests.simulation.raft.promise import check_commits
from tests.simulation.raft.world import address_of
from tests.simulation.seeds import long_if_in, with_long
from trimast.master.autopilot import pilot, policy
from trimast.master.server.health import _is_available, validate_follower
from trimast.model.autopilot import MasterCondition
from trimast.model.releases import COMMAND_VERSION
from trimast.replication.health import HealthReport
from trimast.replication.membership import Member
from trimast.replication.reconfiguration.participation import Participation
from trimast.replication.transport import wire
from trimast.replication.transport.wire import encode_health_report

SEEDS: Final = int(os.environ.get("SEEDS", "40"))
SHAPES: Final = (("abc", "de"), ("abc", "d"), ("abc", "de"), ("abcde", "fg"))
"""The voters and the spares."""
IMPAIRMENTS: Final = ("slow_disk", "no_files", "throttled", "frozen_disk", "full_disk")
DEATHS: Final = ("kill", "power_loss", "sigstop", "isolated", "orderly_stop")


def draw_fault(quorum: PilotedQuorum, names: str = "") -> Fault:
    return quorum.world.random.choice(list_faults(names or "".join(quorum.world.replicas)))


def run_into_change(quorum: PilotedQuorum) -> None:
    """Stop time at a random step of the next change of the voters, if one begins soon."""
    world = quorum.world

    def is_changing() -> bool:
        leaders = [replica for replica in world.replicas.values() if replica.is_raft_leader]
        return any(leader.engine._instance.member_changer.is_in_progress for leader in leaders)

    world.run(2 * RECOVERY_S, until=is_changing)
    world.run(world.random.expovariate(1 / 0.008))


@pytest.mark.parametrize("seed", with_long(range(5 * SEEDS), short=2))
def test_the_quorum_heals_under_two_faults(seed: int) -> None:
    zones = "xxyzzyx" if seed % 3 == 0 else ""
    with piloted(seed, *SHAPES[seed % len(SHAPES)], zones=zones) as quorum:
        random = quorum.world.random
        faults = [draw_fault(quorum, quorum.voters), draw_fault(quorum)]
        random.shuffle(faults)
        quorum.inject(faults[0])
        quorum.run(random.choice((0.0, 0.5, 4.0, RECOVERY_S)))
        quorum.inject(faults[1])
        quorum.run(2 * RECOVERY_S)
        quorum.check_heals()


@pytest.mark.parametrize("seed", with_long(range(5 * SEEDS), short=2))
def test_the_quorum_heals_after_a_fault_during_a_swap(seed: int) -> None:
    with piloted(seed, *SHAPES[seed % len(SHAPES)]) as quorum:
        random = quorum.world.random
        quorum.inject(Fault(random.choice(DEATHS), random.choice(quorum.voters)))
        run_into_change(quorum)
        if random.random() < 0.5:
            quorum.end_faults()
        quorum.inject(draw_fault(quorum))
        quorum.run(4.0)
        quorum.check_heals()


@pytest.mark.parametrize("seed", with_long(range(SEEDS), short=1))
def test_faults_that_come_and_go_never_split_the_cluster(seed: int) -> None:
    with piloted(seed, *SHAPES[seed % len(SHAPES)]) as quorum:
        random = quorum.world.random
        for _ in range(6):
            quorum.inject(Fault(random.choice(DEATHS), random.choice(quorum.voters)))
            quorum.inject(draw_fault(quorum))
            quorum.run(random.uniform(1.0, 6.0))
            quorum.end_faults()
            quorum.run(random.uniform(0.0, 2.0))


@pytest.mark.parametrize("seed", with_long(range(SEEDS), short=1))
def test_replaced_masters_return_as_spares_and_form_no_second_cluster(seed: int) -> None:
    with piloted(seed, "abc", "") as quorum:
        world = quorum.world
        for victim, replacement in zip(world.random.sample("abc", 3), "def", strict=True):
            quorum.inject(Fault(world.random.choice(("kill", "power_loss", "sigstop")), victim))
            quorum.join(replacement)
            quorum.check_heals()
        assert quorum.voters == "def"
        quorum.end_faults()
        world.partition("abc", "def")
        quorum.run(5.0)


@pytest.mark.parametrize("seed", with_long(range(SEEDS // 4), short=1))
def test_a_minority_with_all_spares_changes_nothing(seed: int) -> None:
    with piloted(seed, "abc", "de") as quorum:
        quorum.world.partition("ade", "bc", at_once=seed % 2 == 0)
        quorum.run(6.0)
        assert quorum.voters == "abc"


@pytest.mark.parametrize("seed", with_long(range(SEEDS // 4), short=0))
def test_masters_that_flap_are_swapped_less_and_less(seed: int) -> None:
    with piloted(seed, "abc", "d") as quorum:
        for _ in range(12):
            quorum.inject(Fault("kill", max(quorum.voters)))
            quorum.run(4.0)
            quorum.end_faults()
            quorum.run(1.0)
        if len(quorum.world.ledger.configurations) > 8:
            raise Violation("flapping does not back off")


@pytest.mark.parametrize("seed", with_long(range(SEEDS // 4), short=0))
def test_votes_spread_to_healthy_spares_until_a_zone_may_fail(seed: int) -> None:
    with piloted(seed, "abc", "def", zones="xxxyyz") as quorum:
        kind = "one_way_link" if seed % 2 else "cut_link"
        quorum.inject(Fault(kind, "db"))
        quorum.inject(Fault(kind, "dc"))
        quorum.run(4 * RECOVERY_S)
        for name in "abc":
            quorum.inject(Fault("power_loss", name))
        check_commits(quorum.world, within_s=RECOVERY_S)


@pytest.mark.parametrize("kind", long_if_in(IMPAIRMENTS, IMPAIRMENTS[1:]))
def test_a_spare_stays_impaired_when_a_voter_dies(kind: str) -> None:
    with piloted(0, "abc", "de") as quorum:
        quorum.inject(Fault(kind, "d"))
        quorum.run(RECOVERY_S)
        quorum.inject(Fault("kill", "a"))
        quorum.check_heals()


@pytest.mark.parametrize("link", long_if_in(["cb", "bc"], ["bc"]))
def test_a_link_that_fails_in_one_direction_causes_a_swap(link: str) -> None:
    with piloted(0, "abc", "d") as quorum:
        quorum.inject(Fault("one_way_link", link))
        quorum.check_heals()


def test_a_spare_that_cannot_connect_to_a_deaf_voter_replaces_it() -> None:
    with piloted(0, "abc", "d") as quorum:
        spare = quorum.world.replicas["d"]
        spare.crash(power=False)
        quorum.inject(Fault("deaf", "b"))
        spare.start()
        # The spare has the time to judge its links before it can get a vote.
        leader = quorum.world.replicas["a"]
        assert isinstance(leader, PilotedReplica)
        leader.goal = structs.replace(leader.goal, is_on=False)
        quorum.run(RECOVERY_S)
        assert spare.engine.status().health.impairment is None
        leader.goal = structs.replace(leader.goal, is_on=True)
        quorum.check_heals()


@pytest.mark.parametrize("kind", long_if_in(DEATHS, set(DEATHS) - {"sigstop"}))
def test_a_new_leader_never_counts_its_dead_predecessor(kind: str) -> None:
    with piloted(0, "abc", "") as quorum:
        quorum.inject(Fault(kind, "a"))
        tolerances = set[int]()
        for _ in range(60):
            quorum.world.run(0.05)
            for name in "bc":
                replica = quorum.world.replicas[name]
                assert isinstance(replica, PilotedReplica)
                if replica.engine.is_leading:
                    tolerances.add(replica.autopilot.status().failure_tolerance)
                    assert validate_follower(replica.engine.peer_status("a"), learners=())
        assert tolerances == {0}
        quorum.run(2.0)
        for name in "bc":
            assert not _is_available(quorum.world.replicas[name].engine.peer_status("a"))


def stop_and_wait(quorum: PilotedQuorum, names: str) -> None:
    """Stop masters in an orderly way, all at once, and wait until they have exited."""
    for name in names:
        quorum.inject(Fault("orderly_stop", name))
    replicas = [quorum.world.replicas[name] for name in names]
    quorum.world.run(10.0, until=lambda: not any(replica.is_up for replica in replicas))
    assert not any(replica.is_up for replica in replicas)


@pytest.mark.parametrize("victim", "ab")
def test_a_voter_that_stops_hands_its_vote_to_a_spare_before_it_exits(victim: str) -> None:
    with piloted(0, "abc", "d") as quorum:
        stop_and_wait(quorum, victim)
        assert quorum.voters == "abcd".replace(victim, "")
        quorum.inject(Fault("power_loss", "c"))
        check_commits(quorum.world, within_s=RECOVERY_S)


def test_the_first_master_that_arrives_gets_the_vote_of_a_stopped_one() -> None:
    with piloted(0, "abc", "") as quorum:
        stop_and_wait(quorum, "a")
        assert quorum.voters == "abc"
        quorum.join("d")
        quorum.run(2 * policy.STABLE_S)
        assert quorum.voters == "bcd"


@pytest.mark.parametrize("seed", with_long(range(SEEDS), short=1))
def test_voters_that_all_stop_at_once_leave_a_quorum_of_spares(seed: int) -> None:
    with piloted(seed, "abc", "def") as quorum:
        stop_and_wait(quorum, "abc")
        check_commits(quorum.world, within_s=RECOVERY_S)


def test_each_master_of_a_rolling_restart_hands_over_its_vote() -> None:
    with piloted(0, "abc", "d") as quorum:
        for name in "abcd" * 3:
            stop_and_wait(quorum, name)
            assert name not in quorum.voters
            quorum.end_faults()
            quorum.run(0.5)


@pytest.mark.parametrize("seed", with_long(range(5 * SEEDS), short=3))
def test_masters_that_were_all_stopped_start_with_any_one_missing(seed: int) -> None:
    with piloted(seed, *SHAPES[seed % len(SHAPES)]) as quorum:
        world = quorum.world
        names = world.random.sample(list(world.replicas), len(world.replicas))
        pause_max_s = world.random.choice((0.01, 0.2, 2.0))
        for name in names:
            quorum.inject(Fault("orderly_stop", name))
            world.run(world.random.uniform(0.0, pause_max_s))
        world.run(10.0)
        missing = world.random.choice(names)
        for name in names:
            if name != missing:
                world.replicas[name].start()
        check_commits(world, within_s=RECOVERY_S)


def test_a_spare_of_an_older_release_gets_neither_the_log_nor_a_vote() -> None:
    with piloted(0, "abc", "") as quorum:
        quorum.join("d", command_version=COMMAND_VERSION - 1)
        spare = quorum.world.replicas["d"]
        quorum.inject(Fault("kill", "c"))
        quorum.run(4.0)
        assert quorum.voters == "abc"
        assert not spare.state
        spare.crash(power=False)
        spare.config = structs.replace(spare.config, command_version=COMMAND_VERSION)
        spare.start()
        quorum.check_heals()


# Broken variants.


def ignore_impairments(patch: pytest.MonkeyPatch) -> None:
    judge = pilot._judge
    patch.setattr(
        pilot, "_judge", lambda peer, **facts: judge(structs.replace(peer, health=None), **facts)
    )
    test_a_spare_stays_impaired_when_a_voter_dies("slow_disk")


def ignore_links(patch: pytest.MonkeyPatch) -> None:
    def forget_links(report: HealthReport) -> bytes:
        return encode_health_report(structs.replace(report, impairment=None, unreachable=()))

    patch.setattr(wire, "encode_health_report", forget_links)
    patch.setattr(policy, "SETTLED_S", 1.5 * RECOVERY_S)
    test_votes_spread_to_healthy_spares_until_a_zone_may_fail(0)


def demote_without_a_spare(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(policy, "_swap", lambda view: policy._demote(0, view))
    test_replaced_masters_return_as_spares_and_form_no_second_cluster(0)


def wait_for_the_dead(patch: pytest.MonkeyPatch) -> None:
    patch.setitem(policy.GRACE_S, MasterCondition.UNREACHABLE, 3600.0)
    test_replaced_masters_return_as_spares_and_form_no_second_cluster(0)


def never_back_off(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(policy, "STABLE_FACTOR", 1)
    test_masters_that_flap_are_swapped_less_and_less(0)


def send_spares_no_log(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Participation, "set_roster", lambda _self, _roster: None)
    test_a_minority_with_all_spares_changes_nothing(0)


def swap_without_a_quorum(patch: pytest.MonkeyPatch) -> None:
    steer = PilotedReplica.steer

    def steer_alone(replica: PilotedReplica) -> None:
        known = replica.membership.configuration
        if known.number == 1 and replica.engine.open_sessions == {"d", "e"}:
            members = {name: Member(f"{name}1", address_of(name)) for name in "ade"}
            index = replica.applied_index
            term = replica.wal.term_at(index) or 0
            forced = replace(known, number=2, members=members, base_index=index, base_term=term)
            replica.engine._participation.seal_applied(forced)
        steer(replica)

    patch.setattr(PilotedReplica, "steer", steer_alone)
    test_a_minority_with_all_spares_changes_nothing(0)


VARIANTS: Final[dict[Callable[[pytest.MonkeyPatch], None], str]] = {
    ignore_links: "lowers the healthy voters",
    demote_without_a_spare: "not the wanted number",
    swap_without_a_quorum: "applied another entry",
    ignore_impairments: "a faulty spare gets a vote",
    wait_for_the_dead: "does not heal",
    never_back_off: "does not back off",
    send_spares_no_log: "does not follow",
}


@pytest.mark.parametrize("variant", long_if_in(VARIANTS, list(VARIANTS)[3:]))
def test_a_broken_autopilot_is_noticed(
    variant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(Violation, match=VARIANTS[variant]):
        variant(monkeypatch)
