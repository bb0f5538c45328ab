"""The log is synced in a thread, unless it is safe on the event loop."""

import asyncio
import threading
from itertools import product
from pathlib import Path

import pytest

from replication.node.raft_log import RaftLog
from replication.node.workers import DiskThread, SyncPlacement
from replication.replicated_log import Committed
from replication.storage.wal_format import RecordKind, decode
from replication.storage.wal_segments import Chunk, Flush
from tests.replication.real_cluster import real_cluster, until

WRITES = 5


def watch_syncs(log: RaftLog, monkeypatch: pytest.MonkeyPatch) -> set[bool]:
    """Whether each sync ran on the event loop."""
    loop_thread, seen = threading.get_ident(), set[bool]()
    sync = log._wal._file.sync_file

    def watched() -> None:
        seen.add(threading.get_ident() == loop_thread)
        sync()

    monkeypatch.setattr(log._wal._file, "sync_file", watched)
    return seen


async def write_some(leader: RaftLog) -> None:
    for _ in range(WRITES):
        outcomes: list[object] = []
        leader.propose(b"x", outcomes.append)
        await until(lambda outcomes=outcomes: bool(outcomes))  # type: ignore[misc]
        assert isinstance(outcomes[0], Committed)


@pytest.mark.parametrize("is_busy", [False, True])
def test_nothing_is_synced_on_the_loop_while_a_job_writes_much(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_busy: bool
) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "abc") as cluster:
            leader = await cluster.wait_for_leader()
            follower = cluster.logs[min(n for n, log in cluster.logs.items() if log is not leader)]
            # As if its disk had been fast so far.
            monkeypatch.setattr(type(follower._flusher._placement), "is_fast", True)
            monkeypatch.setattr(follower._flusher, "_is_busy", lambda: is_busy)
            # A sync that began before may still be under way in the thread.
            await until(
                lambda: follower._wal.is_flushed and len(follower._engine.open_sessions) == 2
            )
            seen = watch_syncs(follower, monkeypatch)
            await write_some(leader)
            await until(lambda: bool(seen))
            assert seen == {not is_busy}

    asyncio.run(main())


def test_a_marker_is_written_after_the_last_flush(tmp_path: Path) -> None:
    async def main() -> None:
        async with real_cluster(tmp_path, "a") as cluster:
            leader = await cluster.wait_for_leader()
            await write_some(leader)
            await until(lambda: leader._wal._is_marked and leader._wal.is_flushed)

    asyncio.run(main())
    kinds = kinds_in(tmp_path)
    assert kinds[-1] == RecordKind.SYNCED
    assert kinds.count(RecordKind.ENTRY) > WRITES


def kinds_in(directory: Path) -> list[int]:
    data = next(directory.rglob("*.wal")).read_bytes()
    kinds: list[int] = []
    at = 0
    while (found := decode(data, at, at)) is not None:
        record, at, _ = found
        kinds.append(record.kind)
    return kinds


class Disk:
    """An `Appender` that can block or fail."""

    def __init__(self) -> None:
        self.written: list[bytes] = []
        self.syncs = 0
        self.synced_by: set[int] = set()
        self.may_go_on = threading.Event()
        self.may_go_on.set()
        self.error: OSError | None = None

    def write_chunk(self, chunk: Chunk) -> None:
        self.written.append(chunk.data)

    def sync_file(self) -> None:
        assert self.may_go_on.wait(20)
        if self.error is not None:
            raise self.error
        self.syncs += 1
        self.synced_by.add(threading.get_ident())


class Completions:
    def __init__(self) -> None:
        self.all: asyncio.Queue[tuple[Flush, float | Exception]] = asyncio.Queue()

    def __call__(self, flush: Flush, result: float | Exception) -> None:
        self.all.put_nowait((flush, result))


def test_a_flush_runs_in_the_thread_and_is_reported_on_the_loop() -> None:
    async def main() -> None:
        disk, ends = Disk(), Completions()
        thread = DiskThread("disk", ends)
        for number in range(100):
            flush = Flush(disk, [Chunk(None, b"%d" % number)])
            thread.start(flush)
            ended, result = await ends.all.get()
            assert ended is flush
            assert isinstance(result, float)
        await thread.stop()
        assert disk.written == [b"%d" % number for number in range(100)]
        assert len(disk.synced_by) == 1
        assert threading.get_ident() not in disk.synced_by

    asyncio.run(main())


def test_an_error_of_the_disk_is_reported() -> None:
    async def main() -> None:
        disk, ends = Disk(), Completions()
        disk.error = OSError(5, "Input/output error")
        thread = DiskThread("disk", ends)
        thread.start(Flush(disk, [Chunk(None, b"x")]))
        _, result = await ends.all.get()
        assert result is disk.error
        await thread.stop()

    asyncio.run(main())


def test_a_stop_waits_for_the_current_flush() -> None:
    async def main() -> None:
        disk, ends = Disk(), Completions()
        thread = DiskThread("disk", ends)
        disk.may_go_on.clear()
        thread.start(Flush(disk, [Chunk(None, b"x")]))
        stopping = asyncio.create_task(thread.stop())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.shield(stopping), 0.05)
        disk.may_go_on.set()
        await stopping
        assert disk.syncs == 1
        assert ends.all.qsize() == 1

    asyncio.run(main())


def test_an_unused_thread_stops_at_once() -> None:
    async def main() -> None:
        await DiskThread("disk", Completions()).stop()

    asyncio.run(main())


FAST_S = 0.0003
SLOW_S = 0.002
HICCUP_S = 0.3
NAMES = "abcde"


def placement(name: str = "a") -> SyncPlacement:
    return SyncPlacement(name)


def after(*durations_s: float) -> SyncPlacement:
    known = placement()
    for duration_s in durations_s:
        known.synced(duration_s)
    return known


@pytest.mark.parametrize("size", [1, 3, 5])
def test_a_disk_that_hangs_forever_costs_no_leader_its_quorum(size: int) -> None:
    """For every leader and all connections: the replicas that may hang do not include the leader,
    and without them it still has a majority."""
    names = NAMES[:size]
    fast = {name: placement(name) for name in names}
    for each in fast.values():
        for _ in range(15):
            each.synced(FAST_S)
    for leader, are_up in product(names, product([False, True], repeat=size)):
        up = {name for name, is_up in zip(names, are_up, strict=True) if is_up} | {leader}
        may_hang = {name for name in up if fast[name].is_on_loop(leader, names, up - {name})}
        assert leader not in may_hang
        had_a_quorum = 2 * len(up) > size
        assert not had_a_quorum or 2 * len(up - may_hang) > size


def test_of_three_connected_replicas_one_follower_syncs_on_its_event_loop() -> None:
    fast = {name: placement(name) for name in "abc"}
    for each in fast.values():
        for _ in range(15):
            each.synced(FAST_S)
    on_loop = {
        leader: [
            name for name in "abc" if fast[name].is_on_loop(leader, "abc", set("abc") - {name})
        ]
        for leader in "abc"
    }
    assert on_loop == {"a": ["b"], "b": ["a"], "c": ["a"]}


def test_a_replica_without_a_leader_syncs_in_the_thread() -> None:
    assert not after(*[FAST_S] * 15).is_on_loop(None, "abc", {"b", "c"})


def test_a_disk_with_few_measurements_does_not_count_as_fast() -> None:
    assert not after(*[FAST_S] * 14).is_fast
    assert after(*[FAST_S] * 15).is_fast


def test_occasional_slow_syncs_do_not_make_a_disk_slow() -> None:
    assert not after(*[SLOW_S] * 2_000).is_fast
    assert not after(*[FAST_S] * 2_000, *[SLOW_S] * 8).is_fast
    assert after(*[FAST_S] * 2_000, *[SLOW_S] * 7).is_fast


def test_one_very_slow_sync_is_remembered_for_long() -> None:
    known = after(*[FAST_S] * 15, HICCUP_S)
    for _ in range(999):
        known.synced(FAST_S)
        assert not known.is_fast
    known.synced(FAST_S)
    assert known.is_fast
