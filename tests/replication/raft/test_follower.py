"""A follower never loses acknowledged entries, and acknowledges only durable ones."""

import pytest

from tests.harness.replication.lone_replica import entries, lone_replica
from trimast.replication.raft.follower import Follower
from trimast.replication.transport import messages as msg


def test_a_repeated_old_append_drops_no_entries() -> None:
    """S2."""
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(1, 1, 1, 1))
        b.run(0.01)
        b.sent.clear()
        b.receive_append("a", 1, (1, 0), entries(1, 1))
        b.run(0.1)
        assert b.terms == [0, 1, 1, 1, 1]


def test_without_the_defence_the_old_append_drops_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shows that pysyncobj has S2."""
    monkeypatch.setattr(Follower, "_count_known", lambda self, new: 0)
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(1, 1, 1, 1))
        b.receive_append("a", 1, (1, 0), entries(1, 1))
        assert b.terms == [0, 1, 1]


def test_a_conflicting_tail_is_replaced_from_the_first_difference() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(1, 1, 1))
        b.receive_append("c", 2, (1, 0), entries(1, 1, 2, 2))
        b.run(0.01)
        assert b.terms == [0, 1, 1, 2, 2]
        assert b.sent_to("c")[-1] == msg.Matched(6)


def test_a_heartbeat_commits_nothing_beyond_what_it_matched() -> None:
    """S12, N1: entries 3 and 4 are of a leader that was deposed."""
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(1, 1, 1))
        b.receive_append("c", 2, (2, 1), (), commit=4)
        b.run(0.01)
        assert b.replica.engine.status().commit_index == 2


def test_a_follower_knows_how_much_it_lacks() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (90, 1), entries(1, after=90), commit=91)
        status = b.replica.engine.status()
        assert (status.applied_index, status.leader_commit_index) == (1, 91)


def test_entries_are_acknowledged_only_when_durable() -> None:
    """R7."""
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), ())
        b.run(0.06)
        b.sent.clear()
        b.replica.sync_s = 1.0
        b.receive_append("a", 1, (1, 0), entries(1, 1))
        b.run(0.4)
        assert msg.Matched(4) not in b.sent_to("a")
        b.run(1.2)
        assert msg.Matched(4) in b.sent_to("a")


def test_a_slow_disk_does_not_look_like_a_dead_replica() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), ())
        b.replica.sync_s = 1.0
        b.receive_append("a", 1, (1, 0), entries(1))
        b.run(0.1)
        b.sent.clear()
        b.receive_append("a", 1, (2, 1), entries(1, after=2))
        assert b.sent_to("a") == [msg.Matched(2)]


def test_entries_of_an_older_term_are_not_acknowledged_later() -> None:
    """Entry 2 was not durable in its own term, and is replaced later."""
    with lone_replica() as b:
        b.replica.is_disk_frozen = True
        b.receive_append("a", 1, (1, 0), entries(1))
        b.receive_append("c", 2, (1, 0), entries(2))
        b.replica.is_disk_frozen = False
        b.run(1.0)
        assert msg.Matched(3) not in b.sent_to("a")
        assert msg.Matched(3) in b.sent_to("c")


def test_an_acknowledgement_does_not_outlive_its_term() -> None:
    """S1: another leader may have replaced entries in between."""
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), ())
        b.replica.sync_s = 0.2
        b.receive_append("a", 1, (1, 0), entries(1, 1))
        b.replica.session_closed("c", by_peer=False)
        b.run(0.001)
        b.receive("a", 3, msg.Stale())
        b.run(1.0)
        assert b.replica.engine.status().term == 3
        assert b.replica.wal.durable_index == 3
        assert msg.Matched(4) not in b.sent_to("a")


def test_a_follower_asks_for_a_missing_entry() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (9, 1), entries(1, after=9))
        assert b.sent_to("a") == [msg.Retry(2)]


def test_a_conflict_skips_the_whole_term() -> None:
    """N5: not one entry a heartbeat."""
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(*[1] * 50))
        b.receive_append("c", 2, (40, 2), ())
        assert b.sent_to("c") == [msg.Retry(2)]


def test_a_leader_of_an_older_term_is_refused() -> None:
    with lone_replica() as b:
        b.receive_append("a", 5, (1, 0), ())
        b.sent.clear()
        b.receive_append("c", 4, (1, 0), entries(4))
        b.receive("c", 4, msg.Heartbeat(1))
        assert b.sent_to("c") == [msg.Stale(), msg.Stale()]
        assert b.terms == [0]


def test_a_heartbeat_is_answered_with_its_sequence() -> None:
    with lone_replica() as b:
        b.receive("a", 3, msg.Heartbeat(77))
        receiver, envelope = b.sent[-1]
        assert (receiver, envelope.term, envelope.echo) == ("a", 3, 77)
        assert envelope.body == msg.HeartbeatResponse()


def test_a_log_that_is_truncated_only_in_memory_does_not_look_like_a_stale_disk() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(1, 1, 1))
        b.replica.is_disk_frozen = True
        b.receive_append("c", 2, (1, 0), entries(2))
        assert (b.replica.info.term, b.replica.info.last_index) == (1, 4)


def test_void_entries_do_not_make_a_disk_look_stale_even_after_a_crash() -> None:
    with lone_replica() as b:
        b.receive_append("a", 1, (1, 0), entries(1, 1, 1))
        b.replica.wal.void_after(2)
        assert b.replica.info.last_index == 4
        b.run(0.3)
        b.replica.crash(power=True)
        b.replica.start()
        assert (b.replica.wal.last_index, b.replica.info.last_index) == (2, 4)
