"""The disk controller of an agent, which deletes real files from a disk whose size is simulated."""

import asyncio
import math
import os
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.agent.one_agent import AGENT, welcomed_agent
from tests.harness.agent.packs import create_reader, seal
from trimast.agent.core.events import DiskExceeded
from trimast.agent.core.state import AgentState
from trimast.agent.disk import collector, controller, jobs, trees
from trimast.agent.disk.collector import Collector
from trimast.agent.disk.controller import DiskController
from trimast.agent.disk.finished import FinishedSandboxes
from trimast.agent.disk.free_space import UNLIMITED
from trimast.agent.disk.jobs import READ_GRACE_MS
from trimast.agent.disk.policy import Limits
from trimast.agent.disk.usage import Sources
from trimast.agent.environments.caches import UserCache, UserCaches
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.store import PackStore
from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.sandbox.contents import Size, record_input
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.volumes import Volumes
from trimast.model.agent_link import HeldCopies
from trimast.model.ids import AgentId, FrameworkId, JobName, TaskId, TaskKey
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.model.jobs.info import JOBS, InstanceId, task_id_of
from trimast.process.clock import monotonic_ms

UNIT = 256 * 1024
"""Sizes are multiples of this, which is much more than the directories of a sandbox take."""
ROOMY = Size(UNLIMITED, UNLIMITED)


class Leader:
    """The responses about checkpoints and copies. By default, there are none."""

    def __init__(self, need: str | None = None) -> None:
        self.need = need
        self.lets_copies_go = False

    async def find_checkpoints(
        self, agent_id: AgentId, ids: Sequence[CheckpointId]
    ) -> list[str] | None:
        return None if self.need is None else len(ids) * [self.need]

    async def give_up_copies(self, agent_id: AgentId, copies: HeldCopies) -> HeldCopies | None:
        return copies if self.lets_copies_go else None


def create_collector(
    state: AgentState,
    store: PackStore,
    boxes: Sandboxes,
    leader: Leader,
    finished: FinishedSandboxes | None = None,
) -> Collector:
    finished = finished or FinishedSandboxes(
        boxes, Sealer(store, threading.Lock()), lambda _: asyncio.sleep(0), CollectorRegistry()
    )
    created = Collector(
        state,
        store,
        boxes,
        leader,
        jobs=finished.jobs,
        deletions=finished.deletions,
        count_deleted=finished.count_deleted,
    )
    store.published.extend(pack for job in store.list_jobs() for pack, _ in store.list_packs(job))
    created.is_complete = True
    return created


def create_controller(
    boxes: Sandboxes,
    limits: Limits,
    find_running: jobs.FindRunning = lambda _launches: asyncio.sleep(0),
    *,
    registry: CollectorRegistry | None = None,
    state: AgentState | None = None,
    store: PackStore | None = None,
    leader: Leader | None = None,
    cached: Cache | None = None,
    caches: UserCaches | None = None,
    volumes: Volumes | None = None,
    shrink_cache: Callable[[UserCache, int, bool], Awaitable[bool]] = lambda *_: asyncio.sleep(
        0, False
    ),
    submit: Callable[[DiskExceeded], None] = lambda _event: None,
    disk: Callable[[Path], tuple[Size, Size]] = lambda _root: (ROOMY, ROOMY),
) -> DiskController:
    """Return a controller for some sandboxes. By default, it has no leader and plenty of room."""
    registry = registry or CollectorRegistry()
    cached = cached or Cache()
    sources = Sources(
        state=state or welcomed_agent().state,
        sandboxes=boxes,
        volumes=volumes or Volumes(boxes.root / "volumes", lambda _event: None),
        caches=UserCaches(boxes.root / "caches", "boot") if caches is None else caches,
        shrink_cache=shrink_cache,
        find_layers=lambda _launch: asyncio.sleep(0, ()),
        measure_images=lambda _device: asyncio.sleep(0, {}),
        free_images=lambda: asyncio.sleep(0),
        list_downloads=cached.list_sizes,
        shrink_downloads=cached.shrink,
    )
    store = store or create_reader(boxes).store
    finished = FinishedSandboxes(boxes, Sealer(store, threading.Lock()), find_running, registry)
    return DiskController(
        boxes.root,
        sources,
        finished,
        create_collector(sources.state, store, boxes, leader or Leader(), finished),
        submit,
        limits=limits,
        task_limits=DiskLimits(has_quota=False, usual_bytes=95 * UNIT),
        every_ms=0,
        inputs=InputRoom(),
        registry=registry,
        disk=disk,
    )


class Cache:
    """The downloads of a user, of which only `units - used_units` can be deleted."""

    def __init__(self) -> None:
        self.units = 0
        self.used_units = 0

    def list_sizes(self) -> dict[str, Size]:
        return {"carl": Size(self.units * UNIT)}

    def shrink(self, amount_bytes: int) -> bool:
        before = self.units
        self.units = max(self.used_units, self.units - math.ceil(amount_bytes / UNIT))
        return self.units < before


class Rig:
    """An agent with room for 100 units and a reserve of 2."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.foreign = 0
        self.now_ms = monotonic_ms()
        self.ahead_ms = READ_GRACE_MS
        self.running: set[str] | None = set()
        self.unfetched: set[str] = set()
        self.cache = Cache()
        self.leader = Leader()
        self.agent = welcomed_agent()
        self.stops: list[DiskExceeded] = []
        self.has_evicted_urgently = False
        self._owners: list[str] = []
        self.restart(kept_max=100)

    def restart(self, kept_max: int) -> None:
        self.boxes = Sandboxes(self.root, owner_of=self._find_owner)
        self.reader = create_reader(self.boxes)
        self.registry = CollectorRegistry()
        self.caches = UserCaches(self.root / "caches", "boot")
        self.caches.open()
        self.volumes = Volumes(self.root / "volumes", lambda _event: None)
        self.controller = create_controller(
            self.boxes,
            Limits(kept_max, 10**9, 0.1, reserve=Size(2 * UNIT, 0), capacity=Size()),
            self._find_running,
            registry=self.registry,
            state=self.agent.state,
            store=self.reader.store,
            leader=self.leader,
            cached=self.cache,
            caches=self.caches,
            volumes=self.volumes,
            shrink_cache=self._shrink_cache,
            submit=self.stops.append,
            disk=self._disk,
        )
        asyncio.run(self.controller.recover(()))

    def _find_owner(self, _key: TaskKey, fence: int) -> str:
        return self._owners[fence] if fence < len(self._owners) else "ann"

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

    def end(
        self, path: Path, *, is_stored: bool = False, has_failed: bool = False, **files: int
    ) -> Path:
        write(path, **files)
        key = TaskKey(FrameworkId(path.parents[3].name), TaskId(path.parents[1].name))
        self.boxes.release(AGENT, key, int(path.name), is_stored=is_stored, has_failed=has_failed)
        record = self.boxes.find_record(path)
        if record and key.framework_id == JOBS and not record.has_partial_files:
            seal(self.reader, path)
        return path

    def run(self, job: str, owner: str = "ann", units: int = 0, *, is_stored: bool = False) -> Path:
        return self.end(self.start(job, owner), is_stored=is_stored, stdout=units)

    def collect(self) -> None:
        async def rounds() -> None:
            while await self.controller.run_round():
                pass

        self.ahead_ms += jobs.ASK_AGAIN_MS
        self.now_ms = monotonic_ms()
        asyncio.run(rounds())

    async def _find_running(
        self, launches: Sequence[tuple[JobName, int]]
    ) -> list[jobs.JobNeed] | None:
        if self.running is None:
            return None
        kept = self.running | self.unfetched
        return [jobs.JobNeed(job in self.running, job in kept) for job, _ in launches]

    async def _shrink_cache(self, _cache: UserCache, _amount_bytes: int, is_urgent: bool) -> bool:
        self.has_evicted_urgently |= is_urgent
        return False

    def _disk(self, root: Path) -> tuple[Size, Size]:
        free = (100 - self.foreign - self.cache.units) * UNIT - measure(root).bytes
        return Size(free, UNLIMITED), Size(100 * UNIT, UNLIMITED)


def measure(root: Path) -> Size:
    """Return the size of a tree in whole units. Other threads may delete files meanwhile."""
    units: dict[int, int] = {}
    for directory, _, names in os.walk(root):
        for name in names:
            with suppress(FileNotFoundError):
                info = Path(directory, name).lstat()
                units[info.st_ino] = info.st_size // UNIT
    return Size(UNIT * sum(units.values()))


def write(sandbox: Path, **files: int) -> None:
    for name, units in files.items():
        path = sandbox / name.replace("__", "/")
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(b"x" * (units * UNIT))


def kept(*paths: Path) -> str:
    """Return a mark for each file or sandbox that exists, or whose attempt is in a pack."""
    return "".join("x" if path.exists() or _is_packed(path) else "-" for path in paths)


def _is_packed(path: Path) -> bool:
    if path.parent.name != "runs" or path.parents[3].name != JOBS:
        return False
    instance = InstanceId.parse(TaskId(path.parents[1].name))
    return bool(PackStore(path.parents[6] / "packs").find(instance.job, [instance.number]))


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    """Yield a rig that waits for each walk and deletion, however busy the machine is."""
    rig = Rig(tmp_path)
    monkeypatch.setattr(controller, "WORK_WAIT_S", 3_600)
    monkeypatch.setattr(jobs, "RESPONSE_WAIT_S", 3_600)
    # The clock stands still within a round, so that no statement of the leader expires there.
    # Walks then take no time either, so each round walks all trees again.
    for module in (collector, controller, jobs, trees):
        monkeypatch.setattr(module, "monotonic_ms", lambda: rig.now_ms + rig.ahead_ms)
    yield rig
    rig.controller.close()
