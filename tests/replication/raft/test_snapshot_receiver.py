"""A leader's snapshot is installed completely or not at all, and acknowledged when durable."""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import pytest

from tests.harness.replication.lone_replica import LoneReplica, entries, info_of, lone_replica
from tests.simulation.raft.commands import CapturedCommands
from tests.simulation.raft.disk import SimDisk
from trimast.replication.storage.snapshot_file import SnapshotInfo
from trimast.replication.storage.snapshot_store import SnapshotStore
from trimast.replication.transport import messages as msg

INDEX = 9
STATE = [b"%d" % number * 400 for number in range(30)]


class Sender:
    """Acts as a leader with a snapshot of `STATE`."""

    def __init__(self, lone: LoneReplica, index: int = INDEX, term: int = 1) -> None:
        lone.world.ledger.applied[index] = tuple(STATE)
        store = SnapshotStore(SimDisk(Random(0)))
        *_, info = store.write(CapturedCommands(STATE), index, term)
        assert info is not None
        self._lone = lone
        self._sequence = 100
        self.info: SnapshotInfo = info
        self.data = store.read(info, 0, info.size_bytes)

    def send(self, start: int, end: int, *, peer: str = "a", term: int = 1) -> None:
        self._sequence += 1
        part = msg.SnapshotPart(self._sequence, self.info, start, self.data[start:end])
        self._lone.receive(peer, term, part)

    def send_all(self) -> None:
        half = len(self.data) // 2
        self.send(0, 0)
        self.send(0, half)
        self.send(half, len(self.data))
        self._lone.run(0.3)


@contextmanager
def a_follower() -> Iterator[tuple[LoneReplica, Sender]]:
    with lone_replica() as b:
        yield b, Sender(b)


def test_a_complete_snapshot_replaces_the_state_and_the_log_continues_after_it() -> None:
    with a_follower() as (b, leader):
        leader.send_all()
        status = b.replica.engine.status()
        assert b.replica.state == STATE
        assert (status.applied_index, status.commit_index, status.last_index) == (9, 9, 9)
        assert b.sent_to("a")[-1] == msg.Matched(INDEX + 1)
        b.receive_append("a", 1, (INDEX, 1), entries(1, after=INDEX), commit=INDEX + 1)
        b.run(0.1)
        assert b.sent_to("a")[-1] == msg.Matched(INDEX + 2)
        assert b.replica.engine.status().applied_index == INDEX + 1


def test_an_acknowledged_snapshot_survives_a_power_failure() -> None:
    with a_follower() as (b, leader):
        leader.send_all()
        b.replica.crash(power=True)
        b.replica.start()
        assert b.replica.state == STATE
        assert b.replica.engine.status().applied_index == INDEX


def test_a_snapshot_is_acknowledged_only_when_durable() -> None:
    with a_follower() as (b, leader):
        leader.send(0, 0)
        leader.send(0, len(leader.data))
        for _ in range(1000):
            if any(isinstance(body, msg.Matched) for body in b.sent_to("a")):
                break
            b.run(0.0005)
        b.replica.crash(power=True)
        b.replica.start()
        assert b.replica.state == STATE


def test_a_snapshot_replaces_a_conflicting_end_of_the_log() -> None:
    with a_follower() as (b, _):
        b.receive_append("c", 1, (1, 0), entries(*[1] * 12))
        b.run(0.1)
        leader = Sender(b, term=2)
        leader.send(0, len(leader.data), term=2)
        b.run(0.3)
        assert b.terms == [2]
        assert b.replica.engine.status().last_index == INDEX


def test_entries_after_the_snapshot_are_kept() -> None:
    """S4f: a log that has the snapshot's last entry does not need it."""
    with a_follower() as (b, leader):
        b.receive_append("a", 1, (1, 0), entries(*[1] * 12))
        b.run(0.1)
        leader.send_all()
        assert b.replica.state == []
        assert b.replica.engine.status().last_index == 13
        assert b.sent_to("a")[-1] == msg.Matched(14)


def test_an_older_snapshot_changes_nothing() -> None:
    with a_follower() as (b, leader):
        leader.send_all()
        older = Sender(b, index=5)
        older.send_all()
        assert b.replica.engine.status().applied_index == INDEX
        assert b.sent_to("a")[-1] == msg.Matched(INDEX + 1)


def test_a_damaged_snapshot_is_not_used_and_requested_again() -> None:
    """S4d, N3."""
    with a_follower() as (b, leader):
        whole = leader.data
        leader.data = whole[:500] + bytes([whole[500] ^ 1]) + whole[501:]
        leader.send_all()
        assert b.replica.state == []
        assert not any(isinstance(body, msg.Matched) for body in b.sent_to("a"))
        assert b.sent_to("a")[-1] == msg.SnapshotProgress(leader.info.checksum, 0, resume=True)
        leader.data = whole
        leader.send_all()
        assert b.replica.state == STATE


def test_a_part_out_of_order_is_ignored() -> None:
    """S4g."""
    with a_follower() as (b, leader):
        leader.send(0, 100)
        leader.send(200, 300)
        b.run(0.1)
        here = [body for body in b.sent_to("a") if isinstance(body, msg.SnapshotProgress)]
        assert [body.received_bytes for body in here if body.resume] == [100]


def test_received_parts_are_kept_when_the_session_breaks() -> None:
    with a_follower() as (b, leader):
        leader.send(0, 5000)
        b.run(0.1)
        b.replica.session_closed("a", by_peer=False)
        b.replica.session_opened("a", info_of("a"))
        leader.send(0, 0)
        progress = msg.SnapshotProgress(leader.info.checksum, 5000, resume=True)
        assert b.sent_to("a")[-1] == progress
        leader.send(5000, len(leader.data))
        b.run(0.3)
        assert b.replica.state == STATE


def test_a_part_of_a_snapshot_does_not_advance_the_commit_index() -> None:
    """N1."""
    with a_follower() as (b, leader):
        b.receive_append("a", 1, (1, 0), entries(1, 1))
        leader.send(0, 100)
        b.run(0.1)
        assert b.replica.engine.status().commit_index == 1


def test_a_part_from_a_deposed_leader_is_stale() -> None:
    with a_follower() as (b, leader):
        b.receive_append("c", 2, (1, 0), ())
        leader.send(0, 100)
        assert b.sent_to("a")[-1] == msg.Stale()


def test_appends_that_begin_before_the_snapshot_are_accepted() -> None:
    with a_follower() as (b, leader):
        leader.send_all()
        b.receive_append("a", 1, (5, 1), entries(*[1] * 6, after=5), commit=10)
        b.run(0.1)
        assert b.sent_to("a")[-1] == msg.Matched(12)
        b.receive_append("a", 1, (3, 1), entries(1, after=3), commit=10)
        b.run(0.1)
        assert b.replica.engine.status().last_index == 11
        assert not any(
            isinstance(body, msg.Retry | msg.HeartbeatResponse) for body in b.sent_to("a")
        )


@pytest.mark.parametrize("operation", ["create", "rename"])
def test_a_full_disk_does_not_stop_the_replica(operation: str) -> None:
    with a_follower() as (b, leader):
        leader.send(0, 0)

        def full(name: str) -> None:
            if name == operation:
                raise OSError(28, "no space")

        b.replica.disk.fault = full
        leader.send(0, len(leader.data))
        b.run(0.3)
        b.replica.disk.fault = None
        assert b.replica.state == []
        leader.send_all()
        assert b.replica.state == STATE
