"""A garbage collector that deletes real files from a disk whose size is simulated."""

import asyncio
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.agent.one_agent import AGENT
from trimast.agent.sandbox.collector import backlog, walks
from trimast.agent.sandbox.collector import collector as collector_module
from trimast.agent.sandbox.collector.capacity import AccountSum
from trimast.agent.sandbox.collector.collector import UNLIMITED, Collector
from trimast.agent.sandbox.collector.ledger import TreeSize
from trimast.agent.sandbox.collector.policy import READ_GRACE_MS, Limits
from trimast.agent.sandbox.contents import Size, record_input, sum_by_user
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.ids import FrameworkId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.process.clock import monotonic_ms

UNIT = 256 * 1024
"""Sizes are multiples of this, which is much more than the directories of a sandbox take."""


class Rig:
    """An agent with room for 100 units and a reserve of 8."""

    def __init__(self, root: Path) -> None:
        self.root, self.foreign, self.ahead_ms = root, 0, READ_GRACE_MS
        self.running: set[str] | None = set()
        self.cached = 0
        """The part of `foreign` that is in the caches of users."""
        self.volume = 0
        """The volume of the user mal."""
        self.has_accounts = False
        self.reviewed_cache = 0
        self.counted_twice = 0
        self.accounts_age_ms = 0
        self.exits_during_review: list[Path] = []
        self._owners: list[str] = []
        self.restart(kept_max=100)

    def restart(self, kept_max: int, held: Sequence[tuple[TaskKey, int]] = ()) -> None:
        self.boxes = Sandboxes(self.root, owner_of=lambda _, fence: self._owners[fence])
        self.registry = CollectorRegistry()
        self.collector = Collector(
            self.boxes,
            Limits(kept_max, 10**9, 0.1, Size(8 * UNIT, 0)),
            self._find_running,
            self.registry,
            is_full=lambda: self._disk(self.root)[0].bytes < 8 * UNIT,
            reclaim_user_caches=self._reclaim,
            review_shares=self._review,
            list_unfinished=self._list_unfinished,
            sum_accounts=self._sum_accounts,
            disk=self._disk,
            now_ms=lambda: monotonic_ms() + self.ahead_ms,
        )
        asyncio.run(self.collector.recover(held))

    async def _review(self, is_outdated: bool) -> bool:
        if is_outdated:
            self.reviewed_cache = self.cached
        while self.exits_during_review:
            self.end(self.exits_during_review.pop())
        return True

    def _sum_accounts(self) -> AccountSum | None:
        if not self.has_accounts:
            return None
        others = Size((self.counted_twice + self.reviewed_cache + self.volume) * UNIT)
        return AccountSum(
            measure(self.root).plus(others),
            sum_by_user(self._list_running()),
            {},
            self.accounts_age_ms,
            trees={"emptied": TreeSize(Size(self.counted_twice * UNIT), is_outdated=True)},
        )

    def _list_unfinished(self, _used: Size) -> dict[str, Size]:
        return sum_by_user([("mal", Size(self.volume * UNIT)), *self._list_running()])

    def _list_running(self) -> list[tuple[str, Size]]:
        return [(self.boxes.owner_at(path), measure(path)) for path in self.boxes.live().values()]

    async def _reclaim(self, _amount_bytes: int, _is_urgent: bool) -> bool:
        freed = self.cached
        self.foreign -= freed
        self.cached = 0
        return freed > 0

    def start(self, job: str, owner: str = "ann", *, has_job: bool = True, **files: int) -> Path:
        fence = len(self._owners)
        self._owners.append(owner)
        key = TaskKey(JOBS if has_job else FrameworkId("f"), task_id_of(JobName(job), fence, 0))
        path = self.boxes.create(AGENT, key, fence)
        if files:
            write(path, **files)
            record_input(path)
            self.boxes.mark_input(path)
        return path

    def end(self, path: Path, *, is_stored: bool = False, **files: int) -> Path:
        write(path, **files)
        key = TaskKey(FrameworkId(path.parents[3].name), TaskId(path.parents[1].name))
        self.boxes.release(AGENT, key, int(path.name), is_stored=is_stored)
        return path

    def run(self, job: str, owner: str = "ann", units: int = 0, *, is_stored: bool = False) -> Path:
        return self.end(self.start(job, owner), is_stored=is_stored, stdout=units)

    def collect(self) -> None:
        async def rounds() -> None:
            while await self.collector.collect():
                pass

        self.ahead_ms += collector_module.ASK_AGAIN_MS
        asyncio.run(rounds())

    async def _find_running(self, launches: Sequence[tuple[JobName, int]]) -> list[bool] | None:
        return None if self.running is None else [job in self.running for job, _ in launches]

    def _disk(self, root: Path) -> tuple[Size, Size]:
        free = (100 - self.foreign - self.volume) * UNIT - measure(root).bytes
        return Size(free, UNLIMITED), Size(100 * UNIT, 0)


def measure(root: Path) -> Size:
    return Size(UNIT * sum(path.lstat().st_size // UNIT for path in root.rglob("*")))


def write(sandbox: Path, **files: int) -> None:
    for name, units in files.items():
        path = sandbox / name.replace("__", "/")
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(b"x" * (units * UNIT))


def kept(*sandboxes: Path) -> str:
    return "".join("x" if path.exists() else "-" for path in sandboxes)


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    """Yield a rig that waits for each walk and deletion, however busy the machine is."""
    for module in (walks, backlog):
        monkeypatch.setattr(module, "WAIT_MAX_S", 3_600)
    rig = Rig(tmp_path)
    yield rig
    rig.collector.close()
