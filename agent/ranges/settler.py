"""Cuts ranges, and stores and seals the results of the members that have exited."""

import asyncio
import time
from collections.abc import Callable, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import replace

from trimast.agent.core.effects import CutRange, UploadResults
from trimast.agent.core.events import RangeCut, UploadEnded
from trimast.agent.core.tasks.checks import TICK_MS
from trimast.agent.core.tasks.task import Settlement
from trimast.agent.packs.format import Entry, PackKind, choose_kind
from trimast.agent.packs.store import PackStore
from trimast.agent.ranges.members import Member, Selector
from trimast.agent.ranges.runner import read_clock_us
from trimast.agent.ranges.spool import BadSpool, SpoolRecord, cut_spool, parse_files, parse_records
from trimast.agent.results.uploader import Uploader
from trimast.agent.sandbox.sandboxes import Sandboxes, owner_of
from trimast.auth.principal import current_user, working_for
from trimast.model.ids import LaunchId
from trimast.model.jobs.info import InstanceId
from trimast.model.jobs.ranges import MemberRun, RangeResult
from trimast.process.clock import monotonic_ms
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

THREADS_PER_USER: Final = 4
_FIGURE_MAX: Final = 2**32 - 1


class Settler:
    """Performs `CutRange`."""

    def __init__(
        self,
        sandboxes: Sandboxes,
        store: PackStore,
        uploader: Uploader,
        submit: Callable[[RangeCut], None],
    ) -> None:
        self._sandboxes = sandboxes
        self._store = store
        self._uploader = uploader
        self._submit = submit
        self._threads = FairThreads("settle", THREADS_PER_USER, current_user=current_user)
        self._tasks: set[asyncio.Task[None]] = set()

    def cut_soon(self, order: CutRange, *, account: str = "", bytes_max: int | None = None) -> None:
        """Begin a cut. See `Transfer` for the further arguments."""
        sandbox = self._sandboxes.path(order.agent_id, order.key, order.fence)
        with working_for(self._sandboxes.owner_at(sandbox)):
            task = start_critical_task(self._settle(order, sandbox, account, bytes_max))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """Abandon all work. The next agent repeats it."""
        for task in self._tasks:
            task.cancel()
        self._threads.shutdown(wait=False)

    async def _settle(
        self, order: CutRange, sandbox: Path, account: str, bytes_max: int | None
    ) -> None:
        try:
            settlement, members = await self._threads.run(cut, sandbox, order)
            began_ms = monotonic_ms()
            uploads = await self._upload(order, members, sandbox, account, bytes_max)
            assert settlement.result is not None
            result = replace(settlement.result, upload_ms=monotonic_ms() - began_ms)
            await self._threads.run(seal, self._store, sandbox, order, members, uploads)
            event = RangeCut(order.key, order.fence, replace(settlement, result=result), uploads)
        except (OSError, BadSpool) as error:
            log.warning("range_not_settled", task_id=order.key.task_id, error=str(error))
            event = RangeCut(order.key, order.fence, Settlement())
        self._submit(event)

    async def _upload(
        self,
        order: CutRange,
        members: Sequence[Member],
        sandbox: Path,
        account: str,
        bytes_max: int | None,
    ) -> tuple[UploadEnded, ...]:
        """Check and store the results of members, like those of tasks."""
        ends: list[asyncio.Future[UploadEnded]] = []
        for member, plan in zip(members, order.plans, strict=False):
            ends.append(asyncio.get_running_loop().create_future())
            self._uploader.start(
                UploadResults(order.agent_id, order.key, order.fence, plan),
                sandbox,
                account=account,
                bytes_max=bytes_max,
                files=member.list_files(),
                on_end=ends[-1].set_result,
            )
        if order.upload_limit_ms is not None:
            self._uploader.limit(LaunchId(order.key, order.fence), order.upload_limit_ms)
        return tuple(await asyncio.gather(*ends))


def cut(sandbox: Path, order: CutRange) -> tuple[Settlement, list[Member]]:
    """Cut a range, and return its results too. This blocks. Raises OSError, BadSpool."""
    numbers = (InstanceId.parse(order.key.task_id).number, *order.followers)
    records = parse_records(cut_spool(sandbox), len(numbers))
    if not records:
        # A runner that is slow to start still runs the first member, or exits with an error.
        return Settlement(RangeResult(heir=None if order.has_exited else numbers[0])), []
    timer = _Timer(order)
    selector = Selector(sandbox, order.plans)
    members: list[Member] = []
    runs: list[MemberRun] = []
    for position, (start, end) in enumerate(zip(records[::2], records[1::2], strict=False)):
        members.append(selector.select(position, numbers[position], parse_files(end.files)))
        runs.append(timer.describe(start, end, is_silent=members[-1].is_silent))
    heir = None
    if len(records) % 2:
        heir = numbers[len(runs)]
        selector.hand_over(len(runs))
    last = records[-1]
    lead_ms = timer.measure_ms(last.at_us)
    elapsed_us = (last.at_us if order.has_exited else timer.now_us) - records[0].at_us
    busy_milli = min(1000, 1000 * last.busy_us // max(1, elapsed_us))
    result = RangeResult(tuple(runs), heir, busy_milli)
    return Settlement(result, lead_ms, min(last.total_cpu_us // 1000, _FIGURE_MAX)), members


def seal(
    store: PackStore,
    sandbox: Path,
    order: CutRange,
    members: Sequence[Member],
    uploads: Sequence[UploadEnded],
) -> None:
    """Publish the results of members. This blocks. Raises OSError."""
    first = InstanceId.parse(order.key.task_id)
    by_kind: dict[PackKind, list[Member]] = {}
    for member, upload in zip_longest(members, uploads):
        by_kind.setdefault(_classify(order, upload), []).append(member)
    for kind, its_members in by_kind.items():
        with store.write(owner_of(sandbox), kind) as writer:
            for member in its_members:
                with writer.add_record(Entry(member.number, first.attempt, order.fence)) as record:
                    for row, data in member.rows:
                        record.add(row, data)
                    record.end_frame(member.summary)
            store.publish(first.job, writer)


def _classify(order: CutRange, upload: UploadEnded | None) -> PackKind:
    if upload is None:
        return PackKind.RESULTS
    is_stored = bool(order.plans[0].store) and not upload.error
    return choose_kind(is_stored=is_stored, has_failed=bool(upload.error or upload.missing))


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
