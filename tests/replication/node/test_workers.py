"""The log is synced in a thread."""

import asyncio
import threading
from pathlib import Path

import pytest

from tests.harness.conditions import until
from tests.harness.replication.real_cluster import real_cluster
from trimast.replication.node.raft_log import RaftLog
from trimast.replication.node.workers import DiskThread
from trimast.replication.replicated_log import Committed
from trimast.replication.storage.wal_format import RecordKind, decode
from trimast.replication.storage.wal_segments import Chunk, Flush

WRITES = 5


async def write_some(leader: RaftLog) -> None:
    for _ in range(WRITES):
        outcomes: list[object] = []
        leader.propose(b"x", outcomes.append)
        await until(lambda outcomes=outcomes: bool(outcomes))  # type: ignore[misc]
        assert isinstance(outcomes[0], Committed)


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
