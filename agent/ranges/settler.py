"""Cuts ranges, and seals the members that have succeeded into a pack."""

import asyncio
import os
import stat
import time
from collections.abc import Callable, Sequence
from itertools import batched
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.core.effects import CutRange
from trimast.agent.core.events import RangeCut
from trimast.agent.core.tasks.checks import TICK_MS
from trimast.agent.core.tasks.task import Settlement
from trimast.agent.packs.format import Entry, PackKind, Row, Summary
from trimast.agent.packs.store import PackStore
from trimast.agent.packs.writer import RecordWriter
from trimast.agent.ranges.runner import read_clock_us
from trimast.agent.ranges.spool import BadSpool, SpoolRecord, cut_spool, parse_files, parse_records
from trimast.agent.sandbox.contents import Contents, Sidecar
from trimast.agent.sandbox.sandboxes import Sandboxes, owner_of
from trimast.auth.principal import current_user, working_for
from trimast.model.jobs.info import InstanceId
from trimast.model.jobs.ranges import MemberRun, RangeResult
from trimast.model.jobs.sandbox_paths import is_output_name
from trimast.output.protocol import STREAMS
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

THREADS_PER_USER: Final = 4
_FIGURE_MAX: Final = 2**32 - 1


class Settler:
    """Performs `CutRange`."""

    def __init__(
        self, sandboxes: Sandboxes, store: PackStore, submit: Callable[[RangeCut], None]
    ) -> None:
        self._sandboxes = sandboxes
        self._store = store
        self._submit = submit
        self._threads = FairThreads("settle", THREADS_PER_USER, current_user=current_user)
        self._tasks: set[asyncio.Task[None]] = set()

    def cut_soon(self, order: CutRange) -> None:
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)

        async def cut() -> None:
            settlement = await self._threads.run(settle, self._store, sandbox, order)
            self._submit(RangeCut(order.key, order.fence, settlement))

        with working_for(self._sandboxes.owner_at(sandbox)):
            task = start_critical_task(cut())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """Abandon all work. The next agent repeats it."""
        for task in self._tasks:
            task.cancel()
        self._threads.shutdown(wait=False)


def settle(store: PackStore, sandbox: Path, order: CutRange) -> Settlement:
    """Cut a range, and return its settlement once its results are durable. This blocks."""
    first = InstanceId.parse(order.key.task_id)
    numbers = (first.number, *order.followers)
    try:
        records = parse_records(cut_spool(sandbox), len(numbers))
        timer = _Timer(order)
        runs = _seal(store, sandbox, order, records, timer)
    except (OSError, BadSpool) as error:
        if not isinstance(error, FileNotFoundError):  # An earlier cut has been recorded.
            log.warning("range_not_settled", task_id=order.key.task_id, error=str(error))
        return Settlement()
    if not records:
        # A runner that is slow to start still runs the first member, or exits with an error.
        return Settlement(RangeResult(heir=None if order.has_exited else first.number))
    last = records[-1]
    lead_ms = timer.measure_ms(last.at_us)
    elapsed_ms = lead_ms if order.has_exited else timer.measure_ms(timer.now_us)
    heir = numbers[len(runs)] if len(records) % 2 else None
    result = RangeResult(runs, heir, busy_milli=min(1000, last.busy_us // max(1, elapsed_ms)))
    return Settlement(result, lead_ms, min(last.total_cpu_us // 1000, _FIGURE_MAX))


class _Timer:
    """Converts the times of a runner, which cannot lie outside the life of its process."""

    def __init__(self, order: CutRange) -> None:
        self.now_us = read_clock_us()
        self._wall_ms = time.time_ns() // 1_000_000
        self._start_us = min(order.start_ticks * TICK_MS * 1000, self.now_us)

    def _bound(self, at_us: int) -> int:
        return min(max(at_us, self._start_us), self.now_us)

    def measure_ms(self, at_us: int) -> int:
        """Return the time since the start of the process, or 0 if that start is unknown."""
        return self._start_us and (self._bound(at_us) - self._start_us) // 1000

    def describe(self, start: SpoolRecord, end: SpoolRecord, *, is_silent: bool) -> MemberRun:
        ended_us = self._bound(end.at_us)
        run_ms = round((ended_us - self._bound(start.at_us)) / 1000)
        return MemberRun(
            ended_at_ms=self._wall_ms - (self.now_us - ended_us) // 1000,
            run_ms=min(max(1, run_ms), _FIGURE_MAX),
            cpu_ms=min(round(end.cpu_us / 1000), _FIGURE_MAX),
            peak_memory_bytes=1024 * min(end.peak_kib, _FIGURE_MAX),
            is_silent=is_silent,
        )


def _seal(
    store: PackStore, sandbox: Path, order: CutRange, records: Sequence[SpoolRecord], timer: _Timer
) -> tuple[MemberRun, ...]:
    """Publish the results of the members that have succeeded. Raises OSError, BadSpool."""
    pairs = list(batched(records[: len(records) // 2 * 2], 2, strict=True))
    if not pairs:
        return ()
    first = InstanceId.parse(order.key.task_id)
    owner = os.lstat(sandbox)
    rule = Contents((), has_environment=os.path.exists(f"{sandbox}{Sidecar.ENVIRONMENT}"))
    runs: list[MemberRun] = []
    with store.write(owner_of(sandbox), PackKind.RESULTS) as writer:
        for number, (start, end) in zip((first.number, *order.followers), pairs, strict=False):
            with writer.add_record(Entry(number, first.attempt, order.fence)) as record:
                is_silent = _write_record(record, parse_files(end.files), rule, owner)
            runs.append(timer.describe(start, end, is_silent=is_silent))
        store.publish(first.job, writer)
    return tuple(runs)


def _write_record(
    record: RecordWriter, rows: list[tuple[Row, bytes]], rule: Contents, owner: os.stat_result
) -> bool:
    """Write what the sealer would have taken from a sandbox. Return whether that is nothing."""
    is_silent = True
    has_scratch = False
    for row, data in sorted(rows, key=lambda pair: _position_of(pair[0])):
        path = os.fsdecode(row.path)
        if path in STREAMS:
            record.add(row, data)
            is_silent &= not data
        elif rule.is_result_name(path) and not is_output_name(path):
            record.add(row, data)
            is_silent = False
        elif not stat.S_ISDIR(row.mode):
            has_scratch = True
    summary = Summary(owner.st_uid, owner.st_gid, has_scratch, has_environment=rule.has_environment)
    record.end_frame(summary)
    return is_silent


def _position_of(row: Row) -> tuple[bool, list[bytes]]:
    """Return a sort key: the streams come first, and a directory follows its contents."""
    return os.fsdecode(row.path) not in STREAMS, [*row.path.split(b"/"), b"\xff" * 256]
