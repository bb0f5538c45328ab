"""The log is synced in a thread, unless it is safe on the event loop."""

import asyncio
import threading
from pathlib import Path

import pytest

from replication.engine.disk.wal_records import RecordKind, decode
from replication.engine.raft_log import RaftLog
from replication.replicated_log import Committed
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


def kinds_in(folder: Path) -> list[int]:
    data = next(folder.rglob("*.wal")).read_bytes()
    kinds: list[int] = []
    at = 0
    while (found := decode(data, at, at)) is not None:
        record, at, _ = found
        kinds.append(record.kind)
    return kinds
