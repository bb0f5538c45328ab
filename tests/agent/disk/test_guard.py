"""The guard measures real files, and compares them with the limits of tasks."""

import asyncio
import dataclasses
import math
import os
import subprocess
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from subprocess import PIPE
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from tests.harness.agent.one_agent import AGENT, KEY, OTHER, agent_with_running_task
from tests.harness.agent.sandbox_files import make_deep, wait_for_next_timestamp
from tests.harness.conditions import eventually
from tests.harness.faults.small_disks import fill_up, needs_small_disks, small_disk
from trimast.agent.core.events import AgentEvent, DiskExceeded, ExitObserved, ProcessExited
from trimast.agent.disk import accounts, failed_writes, guard, kernel_quotas
from trimast.agent.disk.failed_writes import FailedWrites
from trimast.agent.disk.shares import BYTES
from trimast.agent.environments.caches import UserCaches
from trimast.agent.launcher.messages import Shortage, ShortageReport
from trimast.agent.sandbox.collector.external_blocks import ExternalBlocks
from trimast.agent.sandbox.collector.ledger import GrowthLedger, Period
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.footprints import NO_GRID, read_grid
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.sandbox.volumes import Volumes
from trimast.model.ids import JOBS, LaunchId, TaskId, TaskKey
from trimast.model.units import MIB
from trimast.process import disk_quotas
from trimast.process.disk_quotas import DQBLK, SET_USER_QUOTA

LAUNCH = LaunchId(KEY, 7)


class Rig:
    """A task of bob with a limit of 1 MiB. He also has 1 MiB each of images, results and input."""

    def __init__(self, root: Path, reserve_bytes: int = 0) -> None:
        self.state = agent_with_running_task().state
        self.boxes = Sandboxes(root / "s", owner_of=lambda key, _: "bob" if key == KEY else "ann")
        self.sandbox = self.boxes.create(AGENT, KEY, 7)
        self.layer = root / "layer"
        self.layer.mkdir()
        self.caches = UserCaches(root / "caches", "boot")
        self.stops: list[DiskExceeded] = []
        self.has_stopped = threading.Event()
        self.registry = CollectorRegistry()
        shared = SharedBlocks(NO_GRID)
        self.ledger = GrowthLedger(ExternalBlocks(shared))
        sources = accounts.Sources(
            state=self.state,
            sandboxes=self.boxes,
            volumes=Volumes(root / "volumes", self._submit),
            caches=self.caches,
            find_layers=lambda _launch: asyncio.sleep(0, (self.layer,)),
            find_main_pids=lambda pids: asyncio.sleep(0, dict(pids)),
            measure_images=lambda _device: asyncio.sleep(0, {"bob": Size(MIB, 1)}),
            list_pulls=dict,
            list_checkpoint_footprints=dict,
            fetched_directory=root / "fetch",
            grid=read_grid(root),
            list_finished=lambda: {"bob": Size(MIB, 1)},
            shared=shared,
            ledger=self.ledger,
            list_checkpoints=lambda: {"bob": Size(MIB, 1)},
            list_fetched=lambda: {"bob": Size(MIB, 1)},
        )
        self.state.tasks[KEY].pid = 2**30
        self.guard = guard.DiskGuard(
            root,
            sources,
            self._submit,
            limits=DiskLimits(has_quota=False, usual_bytes=MIB),
            reserve=Size(reserve_bytes),
            every_ms=1_000,
            registry=self.registry,
            cleanup=SimpleNamespace(foreign_growth=Size(), find_shortage=lambda _free: Size()),
        )

    def _submit(self, event: AgentEvent) -> None:
        assert isinstance(event, DiskExceeded)
        self.stops.append(event)
        self.has_stopped.set()

    def review(self) -> list[DiskExceeded]:
        asyncio.run(self.guard.review())
        return self.stops


@pytest.fixture(autouse=True)
def complete_reviews(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accounts, "LOAD_MAX", 0)
    monkeypatch.setattr(guard, "MEASURE_WAIT_S", 3_600)


@pytest.fixture
def rig(tmp_path: Path) -> Rig:
    return Rig(tmp_path)


def test_a_task_that_exceeds_its_disk_is_reported(rig: Rig) -> None:
    (rig.sandbox / "file").write_bytes(bytes(MIB // 2))
    assert rig.review() == []
    (rig.layer / "file").write_bytes(bytes(MIB))
    [exceeded] = rig.review()
    assert (exceeded.key, exceeded.fence, exceeded.over.limit_bytes) == (KEY, 7, MIB)
    assert rig.registry.get_sample_value("trimast_agent_disk_quota_exceeded_total") == 1


def test_all_files_of_a_user_are_in_one_account(rig: Rig) -> None:
    cache = rig.caches.acquire(LaunchId(KEY, 7), "bob", (os.geteuid(), os.getegid()))
    for directory in (rig.sandbox, rig.layer, cache.home, cache.environments):
        (directory / "file").write_bytes(bytes(MIB))
    with tempfile.TemporaryFile(dir=rig.sandbox, buffering=0) as deleted:
        deleted.write(bytes(MIB))
        with subprocess.Popen(["cat"], stdin=PIPE, stdout=deleted, stderr=deleted) as holder:
            rig.state.tasks[KEY].pid = holder.pid
            rig.review()
    [use] = rig.guard.report().users
    assert (use.user, use.used_bytes // MIB, use.used_inodes) == ("bob", 9, 9)


def test_a_sandbox_that_cannot_be_measured_is_over_its_limit(rig: Rig) -> None:
    make_deep(rig.sandbox, 3000)
    stops = rig.review()
    subprocess.run(["rm", "-rf", rig.sandbox / "d"], check=True)
    assert "cannot be measured" in stops[0].over.reason


def test_a_huge_sandbox_delays_no_other_user(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    rig.state.tasks[OTHER] = dataclasses.replace(rig.state.tasks[KEY], key=OTHER)
    rig.boxes.create(AGENT, OTHER, 7)

    def measure(path: Path, *_observers: object) -> Size:
        if path == rig.sandbox:
            rig.has_stopped.wait(20)
        return Size(2 * MIB, 1)

    monkeypatch.setattr(accounts, "measure_tree", measure)
    assert [stop.key for stop in rig.review()] == [OTHER, KEY]


def test_the_layer_of_a_finished_task_leaves_the_ledger(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    period = Period(0.0, Size(), Size(), Size(), {})
    rig.ledger.begin(period)
    for tree in (rig.sandbox, rig.layer):
        (tree / "file").write_bytes(bytes(MIB))
    rig.review()
    assert period.added.bytes // MIB == 2
    rig.boxes.release(AGENT, KEY, 7)
    rig.review()
    assert period.added.bytes // MIB == 1
    assert list(period.trees) == [str(rig.sandbox)]


def test_the_walk_of_a_released_sandbox_is_abandoned(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_abandoned = threading.Event()

    def measure(
        path: Path,
        _forbid: object,
        _sampler: object,
        is_wanted: Callable[[], bool],
        _on_entry: object,
    ) -> Size:
        if path == rig.sandbox and eventually(lambda: not is_wanted()):
            is_abandoned.set()
        return Size()

    async def main() -> None:
        await rig.guard.review()
        rig.boxes.release(AGENT, KEY, 7)
        while not is_abandoned.is_set():
            await rig.guard.review()

    monkeypatch.setattr(guard, "MEASURE_WAIT_S", 0.1)
    monkeypatch.setattr(accounts, "measure_tree", measure)
    asyncio.run(asyncio.wait_for(main(), 60))


@needs_small_disks
def test_earlier_data_of_another_program_does_not_excuse_a_new_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with small_disk(tmp_path, 64):
        rig = Rig(tmp_path, reserve_bytes=MIB)
        rig.review()
        (tmp_path / "foreign").write_bytes(bytes(50 * MIB))
        rig.review()
        rig.state.tasks[OTHER] = dataclasses.replace(rig.state.tasks[KEY], key=OTHER)
        fill_up(rig.boxes.create(AGENT, OTHER, 7))
        rig.review()
        free, total = rig.guard.read_disk(tmp_path)
        totals = rig.guard._accounts.summarize(total.minus(free))
        assert "bob" in rig.guard._policy.find_victims(totals, BYTES, outdated=())


def test_a_quota_is_the_present_use_plus_the_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    requests: dict[int, tuple[int, ...]] = {}

    def quotactl_fd(_file: int, command: int, _uid: int, data: bytes) -> bytes:
        requests[command] = DQBLK.unpack(data)
        return DQBLK.pack(0, 0, MIB, 0, 0, 7, 0, 0, 0)

    monkeypatch.setattr(disk_quotas, "quotactl_fd", quotactl_fd)
    assert kernel_quotas.limit_growth(tmp_path, 70_000, Size(MIB, 3)) == Size(MIB, 7)
    assert requests[SET_USER_QUOTA] == (2048, 0, 0, 10, 0, 0, 0, 0, 5)


def test_an_unreadable_directory_is_not_charged_for_other_programs(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    def forbid(_path: Path, *_observers: object) -> Size:
        raise PermissionError

    monkeypatch.setattr(guard, "read_disk", lambda _path: (Size(100 * MIB), Size(9_000 * MIB)))
    rig.review()
    monkeypatch.setattr(accounts, "measure_tree", forbid)
    monkeypatch.setattr(guard, "read_disk", lambda _path: (Size(90 * MIB), Size(9_000 * MIB)))
    assert rig.review() == []
    [use] = rig.guard.report().users
    assert use.used_bytes // MIB == 4 + 10


def test_a_restart_on_a_full_disk_stops_a_task_only_once_it_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guard, "read_disk", lambda _path: (Size(), Size(9_000 * MIB)))
    rig = Rig(tmp_path, reserve_bytes=2 * MIB)
    (rig.sandbox / "old").write_bytes(bytes(MIB // 4))
    assert rig.review() == []
    (rig.sandbox / "new").write_bytes(bytes(MIB // 4))
    [stop] = rig.review()
    assert "bob exceeds their share" in stop.over.reason


@pytest.mark.parametrize(("writer", "stopped"), [("ann", OTHER), ("foreign", KEY)])
def test_a_burst_after_the_measurement_stops_only_whoever_is_then_the_largest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, writer: str, stopped: TaskKey
) -> None:
    rig = Rig(tmp_path, reserve_bytes=4 * MIB)
    rig.state.tasks[OTHER] = dataclasses.replace(rig.state.tasks[KEY], key=OTHER)
    other_sandbox = rig.boxes.create(AGENT, OTHER, 7)
    sizes = {rig.sandbox: Size(100 * MIB), other_sandbox: Size(60 * MIB)}
    free = Size(60 * MIB)
    monkeypatch.setattr(guard, "read_disk", lambda _path: (free, Size(230 * MIB)))
    monkeypatch.setattr(accounts, "measure_tree", lambda path, *_: sizes.get(path, Size()))
    rig.review()
    free = Size()
    rig.review()
    if writer == "ann":
        sizes[other_sandbox] = Size(120 * MIB)
    assert {stop.key for stop in rig.review() if stop.over.reason} == {stopped}


def test_a_deleted_file_that_still_counts_makes_no_old_data_look_new(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rig = Rig(tmp_path, reserve_bytes=4 * MIB)
    total = Size(1_000 * MIB)
    temporary = Size(300 * MIB)
    sizes = {rig.sandbox: temporary}
    free = Size(100 * MIB)
    monkeypatch.setattr(guard, "read_disk", lambda _path: (free, total))
    monkeypatch.setattr(accounts, "measure_tree", lambda path, *_: sizes.get(path, Size()))
    rig.review()
    free = free.plus(temporary)
    rig.review()
    sizes.clear()
    rig.review()
    used = total.minus(rig.guard.read_disk(tmp_path)[0])
    assert rig.guard.list_unfinished(used)[""].bytes < 4 * MIB


def test_a_single_low_reading_stops_no_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    room = Size(100 * MIB)
    readings = iter([room])
    monkeypatch.setattr(guard, "read_disk", lambda _path: (next(readings, room), room))
    rig = Rig(tmp_path, reserve_bytes=2 * MIB)
    rig.review()
    for position in range(6):
        (rig.sandbox / str(position)).write_bytes(bytes(MIB // 8))
        readings = iter([room] * position + [Size()])
        assert rig.review() == []


def succeed(writes: FailedWrites, launch: LaunchId) -> ProcessExited:
    event = asyncio.run(writes.amend(ProcessExited(*launch, 0, None)))
    assert isinstance(event, ProcessExited)
    return event


@pytest.mark.parametrize("place", ["sandbox", "layer", "cache", "elsewhere"])
def test_a_temporary_file_counts_as_a_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    monkeypatch.setattr(failed_writes, "_TIMESTAMP_LAG_S", 0)
    rig = Rig(tmp_path)
    cache = rig.caches.acquire(LAUNCH, "bob", (os.geteuid(), os.getegid()))
    places = {"sandbox": rig.sandbox, "layer": rig.layer, "cache": cache.home}
    writes = rig.guard._failed_writes
    writes.add(LAUNCH, wait_for_next_timestamp(tmp_path / "probe"), is_traceable=True)
    writes.assign_blame(LAUNCH, is_innocent=True)
    part = places.get(place, tmp_path) / "part"
    part.touch()
    part.unlink()
    assert succeed(writes, LAUNCH).may_have_partial_files == (place in places)


def test_the_core_learns_at_once_of_an_exit_that_waits_for_a_review(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    submitted: list[object] = []
    monkeypatch.setattr(Rig, "_submit", lambda _rig, event: submitted.append(event))
    rig = Rig(tmp_path)
    rig.guard._failed_writes.add(LAUNCH, math.inf, is_traceable=True)
    rig.guard.forward(ProcessExited(*LAUNCH, 0, None))
    assert submitted == [ExitObserved(*LAUNCH)]


@pytest.mark.parametrize("is_searched", [False, True])
def test_a_container_that_is_removed_before_the_search_may_have_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_searched: bool
) -> None:
    monkeypatch.setattr(Rig, "_submit", lambda _rig, _event: None)
    rig = Rig(tmp_path)
    writes = rig.guard._failed_writes
    writes.add(LAUNCH, math.inf, is_traceable=True)
    writes.assign_blame(LAUNCH, is_innocent=True)
    if is_searched:
        asyncio.run(writes.find_unharmed())
    rig.guard.forward(ExitObserved(*LAUNCH, has_layer=True))
    assert succeed(writes, LAUNCH).may_have_partial_files != is_searched


@pytest.mark.parametrize(("size_bytes", "is_suspect"), [(1024, False), (8 * 1024**2, True)])
def test_a_long_write_may_have_begun_before_the_disk_was_full(
    tmp_path: Path, size_bytes: int, is_suspect: bool
) -> None:
    rig = Rig(tmp_path)
    result = rig.sandbox / "result"
    result.write_bytes(os.urandom(size_bytes))
    os.truncate(result, 1024**3)
    writes = rig.guard._failed_writes
    writes.add(LAUNCH, result.stat().st_ctime + 0.5, is_traceable=True)
    writes.assign_blame(LAUNCH, is_innocent=True)
    assert succeed(writes, LAUNCH).may_have_partial_files == is_suspect


@pytest.mark.parametrize(("size_bytes", "is_suspect"), [(1024, False), (8 * MIB, True)])
def test_a_long_write_to_a_deleted_file_may_also_have_begun_earlier(
    rig: Rig, size_bytes: int, is_suspect: bool
) -> None:
    part = rig.sandbox / "part"
    part.write_bytes(os.urandom(size_bytes))
    with (
        part.open("rb") as reader,
        subprocess.Popen(
            ["cat"], stdin=PIPE, stdout=PIPE, stderr=PIPE, pass_fds=[reader.fileno()]
        ) as holder,
    ):
        part.unlink()
        rig.state.tasks[KEY].pid = holder.pid
        writes = rig.guard._failed_writes
        writes.add(LAUNCH, os.fstat(reader.fileno()).st_ctime + 0.5, is_traceable=True)
        writes.assign_blame(LAUNCH, is_innocent=True)
        asyncio.run(writes.check_deleted_files())
    assert succeed(writes, LAUNCH).may_have_partial_files == is_suspect


def test_a_success_without_a_trace_of_writes_gets_a_warning(tmp_path: Path) -> None:
    writes = Rig(tmp_path).guard._failed_writes
    writes.add(LAUNCH, math.inf, is_traceable=True)
    asyncio.run(writes.find_unharmed())
    event = succeed(writes, LAUNCH)
    assert not event.may_have_partial_files
    assert "may have been full" in event.disk_warning


def test_a_restarted_agent_warns_about_a_shortage_that_it_had_cleared(rig: Rig) -> None:
    (rig.sandbox / "later").touch()
    shortage = Shortage(0, lacks_inodes=False, is_warning=True)
    rig.guard._on_shortage(ShortageReport(LAUNCH, shortage))
    event = succeed(rig.guard._failed_writes, LAUNCH)
    assert not event.may_have_partial_files
    assert "may have been full" in event.disk_warning


def test_a_restarted_agent_does_not_take_its_own_use_of_a_cache_for_a_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failed_writes, "_TIMESTAMP_LAG_S", 0)
    owner = (os.geteuid(), os.getegid())
    UserCaches(tmp_path / "caches", "boot").acquire(LAUNCH, "bob", owner)
    rig = Rig(tmp_path)
    writes = rig.guard._failed_writes
    writes.add(LAUNCH, wait_for_next_timestamp(tmp_path / "probe"), is_traceable=True)
    writes.assign_blame(LAUNCH, is_innocent=True)
    rig.caches.acquire(LaunchId(OTHER, 8), "bob", owner)
    assert not succeed(writes, LAUNCH).may_have_partial_files


def test_two_unexplained_attempts_are_free_whatever_their_numbers(tmp_path: Path) -> None:
    writes = Rig(tmp_path).guard._failed_writes
    excused = []
    for task_id in ("job.0.50", "job.0.51", "job.0.52", "job.1.50"):
        launch = LaunchId(TaskKey(JOBS, TaskId(task_id)), 1)
        writes.add(launch, 0, is_traceable=False)
        excused.append(succeed(writes, launch).is_excused)
    assert excused == [True, True, False, True]
