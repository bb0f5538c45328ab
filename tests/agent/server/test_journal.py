"""The journal on a real disk."""

import asyncio
import errno
import itertools
import os
import subprocess
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from trimast.agent.core.records import EpochSeen, Record
from trimast.agent.launcher.journal_format import frame
from trimast.agent.server import journal
from trimast.agent.server.journal import JournalUnusable, JournalWriter, read_journal
from trimast.process.fatal import FATAL_EXIT_CODE


class Disk:
    """A journal in a real file, with a record of its writes.

    Attributes:
        written: numbers of the batches that were reported as on disk.
        fsyncs: how many writes that took.
    """

    def __init__(self, path: Path, *, bytes_max: int = 1 << 20, all_records: int = 0) -> None:
        self.written: list[int] = []
        self._on_disk = asyncio.Event()
        self._latest = 0
        self.files = JournalWriter(
            path,
            bytes_max=bytes_max,
            all_records=lambda: [EpochSeen(all_records or self._latest)],
            on_written=self._on_written,
        )

    def append(self, batch_id: int, *records: Record) -> None:
        self._latest = batch_id
        self.files.append(batch_id, records or (EpochSeen(batch_id),))

    async def until_written(self, batch_id: int) -> None:
        async with asyncio.timeout(20):
            while batch_id not in self.written:
                self._on_disk.clear()
                await self._on_disk.wait()

    def _on_written(self, batch_id: int, took_s: float) -> None:
        assert took_s >= 0
        self.written.append(batch_id)
        self._on_disk.set()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "journal"


def run(path: Path, story: Callable[[Disk], Coroutine[Any, Any, None]], **settings: Any) -> Disk:
    async def main() -> Disk:
        disk = Disk(path, **settings)
        await story(disk)
        await disk.files.close()
        return disk

    return asyncio.run(main())


def test_a_new_journal_is_empty(path: Path) -> None:
    assert read_journal(path) == []


def test_reported_records_are_on_disk(path: Path) -> None:
    read_journal(path)

    async def story(disk: Disk) -> None:
        disk.append(1)
        await disk.until_written(1)
        assert EpochSeen(1) in read_journal(path)
        disk.append(2)
        await disk.until_written(2)

    run(path, story)
    assert read_journal(path) == [EpochSeen(1), EpochSeen(2)]


def test_batches_of_one_iteration_are_written_together(path: Path) -> None:
    async def story(disk: Disk) -> None:
        for batch_id in range(1, 101):
            disk.append(batch_id)
        await disk.until_written(100)

    assert run(path, story).written == [100]
    assert read_journal(path) == [EpochSeen(number) for number in range(1, 101)]


def test_batches_wait_while_the_disk_is_busy(path: Path) -> None:
    async def story(disk: Disk) -> None:
        disk.append(1)
        await asyncio.sleep(0)  # The first one is being written.
        await asyncio.sleep(0)
        disk.append(2)
        disk.append(3)
        await disk.until_written(3)

    assert run(path, story).written == [1, 3]


def test_a_large_journal_is_compacted(path: Path) -> None:
    async def story(disk: Disk) -> None:
        for batch_id in range(1, 200):
            disk.append(batch_id)
            await disk.until_written(batch_id)

    run(path, story, bytes_max=1000)
    records = read_journal(path)
    assert records[-1] == EpochSeen(199)
    assert len(records) < 100
    assert path.stat().st_size < 2000
    assert [file.name for file in path.parent.iterdir()] == ["journal"]


def test_an_interrupted_compaction_is_ignored(path: Path) -> None:
    path.write_bytes(frame(b'[["EpochSeen",5]]'))
    path.with_name("journal.new").write_bytes(b"half")
    assert read_journal(path) == [EpochSeen(5)]
    assert not path.with_name("journal.new").exists()


def test_an_incomplete_last_write_is_truncated(path: Path) -> None:
    whole = frame(b'[["EpochSeen",5]]')
    path.write_bytes(whole + frame(b'[["EpochSeen",6]]')[:-3])
    assert read_journal(path) == [EpochSeen(5)]
    assert path.read_bytes() == whole

    async def story(disk: Disk) -> None:
        disk.append(7)
        await disk.until_written(7)

    run(path, story)
    assert read_journal(path) == [EpochSeen(5), EpochSeen(7)]


@pytest.mark.parametrize(
    ("content", "what"),
    [
        (
            b"x" + frame(b'[["EpochSeen",5]]')[1:] + frame(b'[["EpochSeen",6]]'),
            "damaged in the frame at byte 0",
        ),
        (frame(b'[["no such"]]'), "no such"),
        (b"a text that someone put here by mistake", "damaged"),
    ],
)
def test_a_damaged_journal_stops_the_agent(path: Path, content: bytes, what: str) -> None:
    path.write_bytes(content)
    with pytest.raises(JournalUnusable, match=what):
        read_journal(path)
    assert path.read_bytes() == content


def test_on_a_full_disk_records_wait_for_space(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The incomplete write is truncated."""
    write, calls = os.write, itertools.count(1)

    def write_until_full(file: int, data: bytes) -> int:
        match next(calls):
            case 1:
                return write(file, data[:3])
            case 2:
                raise OSError(errno.ENOSPC, "No space left on device")
            case _:
                return write(file, data)

    monkeypatch.setattr(journal, "FULL_DISK_WAIT_S", 0.01)
    monkeypatch.setattr(os, "write", write_until_full)

    async def story(disk: Disk) -> None:
        disk.append(1)
        disk.append(2)
        await disk.until_written(2)

    run(path, story)
    assert read_journal(path) == [EpochSeen(1), EpochSeen(2)]


def test_a_failed_fsync_terminates_the_process(path: Path) -> None:
    program = """
import asyncio, os, sys
from pathlib import Path
from trimast.agent.core.records import EpochSeen
from trimast.agent.server.journal import JournalWriter

def failing(file):
    raise OSError(5, "Input/output error")

async def main():
    files = JournalWriter(
        Path(sys.argv[1]), bytes_max=1, all_records=list, on_written=lambda *_: print("written")
    )
    os.fdatasync = failing
    files.append(1, (EpochSeen(1),))
    await asyncio.sleep(20)

asyncio.run(main())
"""
    command = [sys.executable, "-c", program, os.fspath(path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (done.returncode, "written" in done.stdout) == (FATAL_EXIT_CODE, False)
    assert "journal_write_failed" in done.stdout + done.stderr
