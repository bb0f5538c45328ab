"""A leader counts only valid acknowledgements, and leads only with contact to a majority."""

import pytest
from msgspec.structs import replace

from tests.harness.replication.lone_replica import LoneReplica, body_of, info_of, lone_replica
from tests.simulation.raft.replica import DISK_SYNC_S
from tests.simulation.raft.world import simulated
from trimast.replication.raft.leader import Progress
from trimast.replication.reconfiguration.raft_instance import RaftInstance
from trimast.replication.replicated_log import (
    Committed,
    OutcomeUnknown,
    ReadOutcome,
    ReadRefusalCause,
    ReadRefused,
)
from trimast.replication.storage import entry as storage_entry
from trimast.replication.transport.messages import Append, Matched, Retry, Vote


def lead(a: LoneReplica, voters: str, *, sync_s: float = DISK_SYNC_S) -> int:
    """Elect this replica, whose syncs take `sync_s` from then on. Returns its term."""
    a.campaign()
    a.replica.sync_s = sync_s
    term = a.replica.engine.status().term
    for voter in voters:
        a.receive(voter, term, Vote())
    assert a.replica.is_raft_leader
    a.run(0.01)
    return term


def last_sequence(a: LoneReplica, peer: str) -> int:
    return max(body.sequence for body in a.sent_to(peer) if isinstance(body, Append))


def test_an_entry_on_two_of_three_disks_is_committed() -> None:
    with lone_replica("a") as a:
        term = lead(a, "b")
        a.receive("b", term, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.01)
        assert a.replica.engine.status().commit_index == 2
        assert a.replica.engine.is_leading


def test_a_response_of_an_older_term_counts_for_nothing() -> None:
    """S1."""
    with lone_replica("a") as a:
        term = lead(a, "b")
        a.receive("b", term - 1, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.01)
        assert a.replica.engine.status().commit_index == 1


def test_without_the_defence_the_old_response_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shows that pysyncobj has S1."""
    monkeypatch.setattr(
        RaftInstance,
        "_received_response",
        lambda self, peer, envelope: self.replicator.on_matched(
            peer, envelope.echo, envelope.body.matched_below
        ),
    )
    with lone_replica("a") as a:
        term = lead(a, "b")
        a.receive("b", term - 1, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.01)
        assert a.replica.engine.status().commit_index == 2


def test_a_leader_does_not_count_itself_before_its_own_sync() -> None:
    """R7."""
    with lone_replica("a") as a:
        term = lead(a, "b", sync_s=0.2)
        a.receive("b", term, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.05)
        assert a.replica.engine.status().commit_index == 1
        a.run(0.28)
        assert a.replica.engine.status().commit_index == 2


@pytest.mark.parametrize(("names", "majority"), [("abc", "bc"), ("abcde", "bcd")])
def test_a_majority_of_disks_commits_without_that_of_the_leader(names: str, majority: str) -> None:
    with lone_replica("a", names) as a:
        term = lead(a, majority, sync_s=60.0)
        for peer in majority:
            assert a.replica.engine.status().commit_index == 1
            a.receive(peer, term, Matched(3), echo=last_sequence(a, peer))
            a.run(0.01)
        assert a.replica.engine.status().commit_index == 2
        assert a.replica.wal.durable_index == 1


def test_the_disk_of_a_learner_does_not_count_after_its_session_has_closed() -> None:
    with lone_replica("a") as a:
        term = lead(a, "b", sync_s=0.2)
        a.replica.session_closed("c", by_peer=True)
        a.replica.session_opened("c", replace(info_of("c"), disk_id="emptied"))
        a.receive("c", term, Matched(3), echo=last_sequence(a, "c"))
        a.replica.session_closed("c", by_peer=True)
        a.run(0.33)
        assert a.replica.wal.durable_index == 2
        assert a.replica.engine.status().commit_index == 1


def test_entries_are_sent_once_in_a_session() -> None:
    with lone_replica("a", inflight_entries_max=100) as a:
        term = lead(a, "b")
        a.receive("b", term, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.01)
        for number in range(20):
            a.world.propose(a.replica, b"%d" % number)
            a.run(0.001)
            if number == 10:
                a.receive("b", term, Matched(4), echo=last_sequence(a, "b"))
        sent = [
            entry for body in a.sent_to("c") if isinstance(body, Append) for entry in body.entries
        ]
        again = [
            entry for body in a.sent_to("b") if isinstance(body, Append) for entry in body.entries
        ]
        assert len(sent) == len(set(sent)) == 21
        assert len(again) == len(set(again)) == 21


def test_no_entry_holds_more_than_may_be_applied_in_an_iteration() -> None:
    with lone_replica("a", entry_weight_max=3) as a:
        term = lead(a, "b")
        a.receive("b", term, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.01)
        for weight in (1, 1, 1, 1, 2, 1, 9, 1):
            a.world.propose(a.replica, b"x", weight=weight)
        for index in range(3, 8):
            a.run(0.01)
            a.receive("b", term, Matched(index), echo=last_sequence(a, "b"))
        a.run(0.01)
        payloads = [data[1:] for data, index, _ in a.replica.wal[:] if index > 2]
        held = [len(storage_entry.unpack(p)) for p in payloads if storage_entry.holds_commands(p)]
        assert held == [3, 2, 1, 1, 1]


def test_an_append_for_two_followers_is_encoded_once() -> None:
    with lone_replica("a") as a:
        term = lead(a, "b")
        for peer in "bc":
            a.receive(peer, term, Matched(3), echo=last_sequence(a, peer))
        a.run(0.01)
        a.world.propose(a.replica, b"to both")
        a.run(0.001)
        to_b, to_c = a.sent_to("b")[-1], a.sent_to("c")[-1]
        assert isinstance(to_b, Append)
        assert to_b.entries
        assert to_b == to_c, "the sequence is the same too"


def test_a_probe_has_a_sequence_of_its_own() -> None:
    """N5: the responses to a probe are recognised by its sequence."""
    with lone_replica("a") as a:
        term = lead(a, "b")
        a.receive("b", term, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.01)
        a.receive("c", term, Retry(2), echo=last_sequence(a, "c"))
        probed_from = last_sequence(a, "c")
        a.world.propose(a.replica, b"to both")
        a.run(0.001)
        assert last_sequence(a, "c") > probed_from
        assert last_sequence(a, "c") != last_sequence(a, "b")


def test_a_rejected_append_is_retried_at_once() -> None:
    """And not only with the next heartbeat."""
    with lone_replica("a") as a:
        term = lead(a, "b")
        sent = len(a.sent_to("c"))
        a.receive("c", term, Retry(2), echo=last_sequence(a, "c"))
        a.run(0.002)
        again = a.sent_to("c")[sent:]
        assert [(b.prev_index, len(b.entries)) for b in again if isinstance(b, Append)] == [(1, 1)]


def test_a_commit_index_is_sent_with_entries_if_there_are_any() -> None:
    with lone_replica("a") as a:
        term = lead(a, "b")
        sent = len(a.sent_to("c"))
        a.receive("b", term, Matched(3), echo=last_sequence(a, "b"))
        a.run(0.003)
        assert a.replica.engine.status().commit_index == 2
        assert len(a.sent_to("c")) == sent
        a.world.propose(a.replica, b"carries it")
        a.run(0.001)
        carrier = a.sent_to("c")[-1]
        assert isinstance(carrier, Append)
        assert (carrier.commit_index, len(carrier.entries)) == (2, 1)
        sent = len(a.sent_to("c"))
        a.receive("b", term, Matched(4), echo=last_sequence(a, "b"))
        a.run(0.010)
        alone = a.sent_to("c")[sent:]
        assert [(b.commit_index, b.entries) for b in alone if isinstance(b, Append)] == [(3, ())]


def test_a_leader_without_responses_steps_down_after_one_timeout() -> None:
    """S6a."""
    with simulated(1) as world:
        a = world.elect("a")
        world.run(1.0)
        world.partition("a", "bc", at_once=False)
        outcomes = world.propose(a, b"nobody hears this")
        cut_s = world.now_s
        assert world.run(5.0, until=lambda: not a.engine.is_leading)
        assert world.now_s - cut_s <= 0.8 + 0.1
        world.run(0.2)
        assert outcomes == [OutcomeUnknown()]
        assert world.ledger.leadership[-1][1:3] in {("a", "lost"), ("b", "gained"), ("c", "gained")}


def test_a_leader_that_was_frozen_commits_nothing_and_steps_down_at_once() -> None:
    """It still takes itself for the leader, but neither writes nor reads rely on that."""
    with simulated(2) as world:
        a = world.elect("a")
        world.run(1.0)
        a.pause(3.0)
        world.run(3.0 - 1e-6)
        a.is_paused = False
        outcomes = world.propose(a, b"too late")
        reads: list[ReadOutcome] = []
        a.read(reads.append)
        a.is_paused = True
        a.resume()
        world.run(0.02)
        assert outcomes == [OutcomeUnknown()]
        assert reads == [ReadRefused(ReadRefusalCause.NOT_LEADING)]
        assert ("a", "lost", 1) in [told[1:] for told in world.ledger.leadership]


@pytest.mark.parametrize(("conflicting", "missing", "size"), [(2, 20, 8000), (300, 400, 10)])
def test_a_deposed_leader_with_uncommitted_entries_rejoins_at_once(
    conflicting: int, missing: int, size: int
) -> None:
    """N5: with pysyncobj alone it takes minutes."""
    with simulated(3) as world:
        a = world.elect("a")
        world.run(1.0)
        world.partition("a", "bc", at_once=False)
        for number in range(conflicting):
            world.propose(a, b"lost-%d" % number)
            world.run(0.0003)
        world.replicas["c"].engine._instance.elections.deadline_s += 5.0
        b = world.replicas["b"]
        assert world.run(3.0, until=lambda: b.engine.is_leading)
        for number in range(missing):
            world.propose(b, b"kept-%d-" % number + bytes(size))
            world.run(0.002)
        world.run(1.0)
        world.network.mend_all()
        assert world.run(2.0, until=lambda: a.state == b.state and len(a.state) >= missing)
        assert not any(command.startswith(b"lost") for command in a.state)


def test_a_follower_far_behind_is_not_flooded() -> None:
    """N11: at most 4 MiB and one message are under way to it."""
    with simulated(4, segment_bytes_max=1 << 26) as world:
        a = world.elect("a")
        world.replicas["c"].crash(power=False)
        for number in range(24):
            world.propose(a, b"%d" % number + bytes(1_000_000))
            world.run(0.02)
        in_flight: list[int] = []

        def note(sender: str, receiver: str, frame: bytes) -> None:
            if (sender, receiver) == ("a", "c"):
                in_flight.append(a.engine._instance.replicator._followers["c"].inflight_bytes)

        world.network.on_send = note
        world.replicas["c"].start()
        c = world.replicas["c"]
        assert world.run(20.0, until=lambda: len(c.state) == 24)
        assert max(in_flight) <= 7 * 1024 * 1024


def test_a_follower_that_lacks_many_small_entries_gets_them_in_small_batches_one_by_one() -> None:
    with simulated(4, inflight_entries_max=1_000) as world:
        a = world.elect("a")
        world.replicas["c"].crash(power=False)
        for number in range(3_000):
            world.propose(a, b"%d" % number)
            world.run(0.0002)
        batches: list[int] = []
        in_flight: list[int] = []

        def note(sender: str, receiver: str, frame: bytes) -> None:
            body = body_of(frame)
            if (sender, receiver) == ("a", "c") and isinstance(body, Append):
                batches.append(len(body.entries))
                inflight = a.engine._instance.replicator._followers["c"].inflight
                in_flight.append(len(inflight) * 500)

        c = world.replicas["c"]
        c.start()
        world.network.on_send = note
        began_s = world.now_s
        assert world.run(20.0, until=lambda: len(c.state) == 3_000)
        assert world.now_s - began_s < 2.0
        assert max(batches) == 500
        assert max(in_flight) <= 1_500


def seconds_to_catch_up_with(entries: int) -> float:
    with simulated(4, inflight_entries_max=1_000) as world:
        a = world.elect("a")
        world.replicas["c"].crash(power=False)
        for number in range(entries):
            world.propose(a, b"%d" % number)
            world.run(0.0002)
        c = world.replicas["c"]
        c.start()
        assert world.run(2.0, until=lambda: len(c.state) > 0)
        began_s = world.now_s
        assert world.run(20.0, until=lambda: len(c.state) == entries)
        return world.now_s - began_s


@pytest.mark.long
def test_sending_to_a_follower_far_behind_pauses_half_of_the_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    resting_s = seconds_to_catch_up_with(6_000)
    monkeypatch.setattr("trimast.replication.raft.leader._FAR_BEHIND_ENTRIES", 1 << 40)
    at_once_s = seconds_to_catch_up_with(6_000)
    assert at_once_s < resting_s < 2 * at_once_s


def test_the_log_goes_on_while_one_replica_is_down() -> None:
    with simulated(5) as world:
        a = world.elect("a")
        world.replicas["b"].crash(power=True)
        outcomes = world.propose(a, b"x")
        world.run(0.1)
        assert [type(outcome) for outcome in outcomes] == [Committed]


def test_sequence_numbers_grow_with_the_clock() -> None:
    with lone_replica("a") as a:
        lead(a, "b")
        first = last_sequence(a, "c")
        a.run(0.2)
        assert last_sequence(a, "c") >= first + 90_000


def test_round_trips_are_smoothed() -> None:
    follower = Progress()
    follower.record_response(sequence=1_000_000, now_s=1.008)
    assert follower.round_trip_s == pytest.approx(0.008)
    follower.record_response(sequence=2_000_000, now_s=2.016)
    assert follower.round_trip_s == pytest.approx(0.009)


def test_late_responses_do_not_set_the_contact_back() -> None:
    follower = Progress()
    follower.record_response(sequence=2_000_000, now_s=2.1)
    follower.record_response(sequence=1_000_000, now_s=2.2)
    assert (follower.contact_s, follower.acked_sequence) == (2.0, 2_000_000)
