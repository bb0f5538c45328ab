"""The engine: proposals, outcomes, messages and deadlines."""

import logging

import pytest

from tests.harness.replication.lone_replica import LoneReplica, entries, lone_replica
from tests.simulation.raft.disk import failing
from tests.simulation.raft.world import simulated
from trimast.replication.node.fail_stop import Fatal, FatalCause
from trimast.replication.replicated_log import (
    Committed,
    OutcomeUnknown,
    ProposalRefused,
    ReadReady,
    RefusalCause,
)
from trimast.replication.transport import messages as msg
from trimast.replication.transport.messages import Append, Matched, Vote
from trimast.replication.transport.wire import MalformedFrame


def elect(a: LoneReplica) -> None:
    """With the vote of c; the first entry of the term is committed."""
    a.campaign()
    a.receive("c", 1, msg.Vote())
    a.run(0.005)
    a.receive("c", 1, msg.Matched(3), echo=last_sequence(a))
    a.run(0.005)
    assert a.replica.engine.is_leading


def wants_step(a: LoneReplica) -> bool:
    return a.replica._step_is_due


def last_sequence(a: LoneReplica) -> int:
    return max(body.sequence for _, e in a.sent if isinstance(body := e.body, msg.Append))


def test_a_proposal_without_a_response_has_an_unknown_outcome_after_its_deadline() -> None:
    with simulated(1, proposal_deadline_ms=100) as world:
        a = world.elect("a")
        world.replicas["b"].sync_s = world.replicas["c"].sync_s = 5.0
        outcomes = world.propose(a, b"x")
        world.run(0.09)
        assert outcomes == []
        world.run(0.02)
        assert outcomes == [OutcomeUnknown()]
        world.run(9.0)
        assert a.state == [b"x"], "unknown, but committed in the end"


def test_a_deposed_leader_resolves_open_proposals_before_leadership_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with simulated(2) as world:
        a = world.elect("a")
        story: list[object] = []
        monkeypatch.setattr(a, "leadership_lost", story.append)
        world.partition("a", "bc")
        a.propose(b"x", story.append)
        world.run(2.0)
        assert story == [OutcomeUnknown(), 1]


def test_a_single_replica_commits_only_synced_entries() -> None:
    with simulated(3, "a") as world:
        a = world.replicas["a"]
        assert world.run(1.0, until=lambda: a.engine.is_leading and a.wal.is_flushed)
        a.sync_s = 0.5
        outcomes = world.propose(a, b"x")
        world.run(0.24)
        assert outcomes == []
        world.run(0.6)
        assert outcomes == [Committed(3, 1)]


def test_proposals_made_during_a_sync_travel_as_one_entry() -> None:
    with simulated(3, "a") as world:
        a = world.replicas["a"]
        world.run(1.0)
        outcomes = [world.propose(a, b"first")]
        world.run(0.0005)
        for number in range(100):
            outcomes.append(world.propose(a, b"%d" % number))
            world.run(0.000001)
        world.run(1.0)
        indexes = [each[0].index for each in outcomes if isinstance(each[0], Committed)]
        assert indexes == [3, *[4] * 100]


def test_proposals_made_while_an_entry_is_under_way_share_the_next() -> None:
    with simulated(4) as world:
        a = world.elect("a")
        world.run(1.0)
        outcomes = [world.propose(a, b"first")]
        world.run(0.001)
        for number in range(10):
            outcomes.append(world.propose(a, b"%d" % number))
            world.run(0.0001)
        world.run(1.0)
        indexes = [each[0].index for each in outcomes if isinstance(each[0], Committed)]
        assert len(indexes) == 11
        assert len(set(indexes)) == 2


def test_a_response_without_effect_requests_no_step() -> None:
    with lone_replica("a") as a:
        elect(a)
        a.world.propose(a.replica, b"x")
        a.run(0.005)
        assert not wants_step(a)
        sequence = last_sequence(a)
        a.receive("b", 1, msg.Matched(4), echo=sequence)
        assert wants_step(a), "it is committed now"
        a.run(0.005)
        a.receive("c", 1, msg.Matched(4), echo=sequence)
        a.receive("b", 1, msg.HeartbeatResponse(), echo=sequence)
        assert not wants_step(a)


def test_a_response_for_a_pending_read_requests_a_step() -> None:
    with lone_replica("a") as a:
        elect(a)
        outcomes: list[object] = []
        a.replica.engine.read(outcomes.append)
        a.run(0.005)
        assert not wants_step(a)
        asked = max(b.sequence for b in a.sent_to("c") if isinstance(b, msg.Heartbeat))
        a.receive("c", 1, msg.HeartbeatResponse(), echo=asked)
        assert wants_step(a)
        a.run(0.005)
        assert outcomes == [ReadReady(2)]


def test_a_proposal_made_in_an_outcome_is_sent_in_the_same_step() -> None:
    with lone_replica("a") as a:
        elect(a)
        a.replica.propose(b"x", lambda outcome: a.replica.propose(b"y", lambda outcome: None))
        a.run(0.005)
        a.receive("b", 1, msg.Matched(4), echo=last_sequence(a))
        a.replica.engine.step()
        assert a.replica.wal.last_index == 4
        assert not a.replica.engine._proposals.has_pending_work


def test_a_malformed_frame_changes_nothing() -> None:
    with lone_replica() as b:
        before = b.replica.engine.status()
        with pytest.raises(MalformedFrame):
            b.replica.received("a", b"\xff\xff")
        assert b.replica.engine.status() == before


def test_a_full_disk_stops_the_replica_with_the_reason() -> None:
    with simulated(4, "a") as world:
        a = world.replicas["a"]
        world.run(1.0)
        a.disk.fault = failing("append", 28)
        world.propose(a, b"x")
        world.run(0.1)
        assert [(name, fatal.cause) for name, fatal in world.ledger.fatal] == [
            ("a", FatalCause.DISK_FULL)
        ]


def test_a_replica_sends_nothing_after_a_fatal_error() -> None:
    with lone_replica() as b:
        b.replica.engine._fail_stop.stop(OSError(5, "bad"))
        b.receive_append("a", 1, (1, 0), entries(1))
        b.receive("c", 0, msg.PreVoteRequest(1, 9, 9))
        b.replica.engine.step()
        assert b.sent == []
        assert b.replica.engine.take_flush() is None
        assert not b.replica.engine.status().leading


def test_an_error_logged_by_pysyncobj_is_fatal() -> None:
    """S4c, S2: pysyncobj only logs the error, and continues with a broken state."""
    fatal: list[Fatal] = []
    with lone_replica() as b:
        fail_stop = b.replica.engine._fail_stop
        fail_stop._on_fatal = fatal.append
        fail_stop.arm()
        with fail_stop:
            logging.getLogger("pysyncobj.syncobj").error("failed to load full dump")
        assert [each.cause for each in fatal] == [FatalCause.ENGINE_BROKEN]


def test_an_error_logged_about_another_replica_is_ignored() -> None:
    fatal: list[Fatal] = []
    with lone_replica() as b:
        fail_stop = b.replica.engine._fail_stop
        fail_stop._on_fatal = fatal.append
        fail_stop.arm()
        logging.getLogger("pysyncobj.syncobj").error("failed to load full dump")
        with fail_stop:
            pass
        fail_stop.disarm()
        assert fatal == []


def test_two_leaders_of_one_term_stop_the_replica() -> None:
    with lone_replica("a") as a:
        a.campaign()
        a.receive("c", 1, msg.Vote())
        a.receive_append("b", 1, (1, 0), entries(1))
        assert [fatal.cause for _, fatal in a.world.ledger.fatal] == [FatalCause.ENGINE_BROKEN]


def respond_to_all(a: LoneReplica, term: int, matched_below: int) -> None:
    sequence = max(body.sequence for _, e in a.sent if isinstance(body := e.body, Append))
    a.receive("b", term, Matched(matched_below), echo=sequence)


def test_leadership_is_announced_once_all_earlier_entries_are_applied() -> None:
    """N24: the entries of older leaders first, then one of its own."""
    with lone_replica("a", apply_batch_commands_max=1) as a:
        a.receive_append("b", 1, (1, 0), entries(1, 1, 1, 1))
        a.run(0.01)
        a.campaign()
        a.receive("c", 2, Vote())
        a.run(0.01)
        assert a.replica.is_raft_leader
        assert not a.replica.engine.status().leading
        respond_to_all(a, 2, 6)
        a.run(0.01)
        assert not a.replica.engine.status().leading, "no entry of its own is committed"
        respond_to_all(a, 2, 7)
        a.run(0.01)
        status = a.replica.engine.status()
        assert status.leading
        assert status.applied_index == 6
        assert [event[1:] for event in a.world.ledger.leadership] == [("a", "gained", 2)]


def test_a_proposal_before_the_announcement_is_refused() -> None:
    with lone_replica("a") as a:
        a.campaign()
        a.receive("c", 1, Vote())
        outcomes = a.world.propose(a.replica, b"x")
        a.run(0.01)
        assert outcomes == [ProposalRefused(RefusalCause.NOT_LEADING)]
