"""The controller deletes real files from a disk whose size is simulated."""

import asyncio
import os
import threading
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from tests.harness import conditions
from tests.harness.agent.disk_rig import Rig, kept, rig, write
from tests.harness.agent.one_agent import AGENT, KEY, on_disk, said, started, task_info
from tests.harness.agent.packs import create_reader
from tests.harness.agent.sandbox_files import get_file, make_deep
from tests.harness.callers import authenticate_as
from trimast.agent.core.events import RunTasks
from trimast.agent.disk import controller, finished, policy
from trimast.agent.disk.deletions import DeletionRecord
from trimast.agent.disk.jobs import READ_GRACE_MS
from trimast.agent.packs import output_routes
from trimast.agent.packs.output_routes import OutputRoutes
from trimast.agent.sandbox import trash, volumes
from trimast.agent.sandbox.contents import record_outputs
from trimast.agent.sandbox.output_files import read_results
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import ANYBODY, current_user
from trimast.model.agent import VolumeRecord
from trimast.model.agent_link import RunTask
from trimast.model.ids import JobName, LaunchId
from trimast.model.jobs.volumes import VolumeKey
from trimast.output.protocol import FileQuery
from trimast.process import tree_walk

__all__ = ["rig"]


def results_in(sandbox: Path, pattern: str = "*") -> list[object]:
    return [fields["path"] for fields, _ in read_results(sandbox, pattern, threading.Lock())]


def sealed_results(rig: Rig) -> list[object]:
    [run] = rig.reader.list_all(JobName("job"), None)
    assert run.sealed is not None
    return [fields["path"] for fields, _ in rig.reader.read(run, FileQuery("*"))]


def test_input_is_no_result_and_is_deleted_at_once_unless_the_task_changed_it(rig: Rig) -> None:
    box = rig.start("job", ref=1, edited=1, data__a=1, mixed__a=0)
    write(box, edited=1, mixed__new=0)
    assert results_in(box) == ["edited", "mixed/new"]
    assert (results_in(box, "r*"), results_in(box, "ref")) == ([], ["ref"])
    rig.end(box)
    rig.collect()
    assert not box.exists()
    assert sealed_results(rig) == ["edited", "mixed/new"]
    assert b"unchanged copy" in get_file(rig.boxes, "/jobs/job/files?pattern=ref")[1]
    assert b'"error": ""' in get_file(rig.boxes, "/jobs/job/files?pattern=unwritten")[1]


def test_an_input_that_is_named_as_an_output_stays(rig: Rig) -> None:
    box = rig.start("job", model=1, ref=1)
    record_outputs(box, ["model"])
    rig.end(box)
    rig.collect()
    assert sealed_results(rig) == ["model"]


def test_a_directory_of_input_that_became_a_link_is_not_followed(rig: Rig) -> None:
    box = rig.start("job", data__a=1)
    (box / "data").rename(rig.root / "outside")
    (box / "data").symlink_to(rig.root / "outside")
    rig.end(box)
    rig.collect()
    assert (rig.root / "outside/a").exists()


def test_input_goes_before_scratch_and_scratch_before_results(rig: Rig) -> None:
    fetched = rig.end(rig.start("task", has_job=False, ref=10), stdout=5)
    box = rig.start("job")
    record_outputs(box, ["out"])
    rig.end(box, out__a=5, junk__a=10, stdout=0)
    assert (results_in(box), results_in(box, "j*")) == (["stdout", "out/a"], ["junk/a"])
    left = []
    for rig.foreign in (50, 63, 73, 83):
        rig.collect()
        left.append(kept(fetched / "ref", box / "junk", fetched, box))
    assert left[:3] == ["xxxx", "-xxx", "--xx"]
    assert left[3] in ("---x", "--x-")


def test_a_request_for_deleted_scratch_is_an_error(rig: Rig) -> None:
    box = rig.start("job")
    record_outputs(box, ["out", "?.csv"])
    rig.end(box, junk=10)
    rig.foreign = 85
    rig.collect()
    for pattern in ("junk", "j*", "*.csv", ".tmp/a"):
        assert b"--outputs" in get_file(rig.boxes, f"/jobs/job/files?pattern={pattern}")[1]
    for pattern in ("*", "out/*.png", "out/a", "a.csv", "stdout"):
        assert b'"error": ""' in get_file(rig.boxes, f"/jobs/job/files?pattern={pattern}")[1]


def test_the_user_who_holds_the_most_loses_the_oldest_and_no_more(rig: Rig) -> None:
    boxes = [rig.run("a", "ann", 10), *(rig.run(f"b{n}", "bob", 10) for n in range(4))]
    rig.foreign = 46
    rig.collect()
    assert kept(*boxes) == "x-xxx"


def test_the_size_of_a_sandbox_has_all_that_is_deleted_with_it(rig: Rig) -> None:
    box = rig.start("job")
    record_outputs(box, ["stdout"])
    rig.end(box, stdout=0, junk=0, is_stored=True)
    rig.collect()
    files = [*box.parents[2].rglob("*"), *rig.root.glob("packs/job/*")]
    assert rig.controller.report.users[0].used_inodes == len(files)


def test_stored_results_go_first_also_after_a_restart(rig: Rig) -> None:
    boxes = [rig.run("a", "ann", 20), rig.run("b", "bob", 10, is_stored=True)]
    rig.collect()
    rig.restart(kept_max=100)
    rig.foreign = 65
    rig.collect()
    assert kept(*boxes) == "x-"


@pytest.mark.parametrize("has_leader", [True, False])
def test_no_count_or_shortage_deletes_unfetched_results(rig, has_leader):
    rig.restart(kept_max=1)
    rig.unfetched = {"big", "small"}
    rig.running = set() if has_leader else None
    boxes = [*(rig.run("big", units=10) for _ in range(3)), rig.run("small", "bob", 1)]
    rig.foreign = 68
    rig.collect()
    assert kept(*boxes) == "xxxx"
    rig.running = set()
    rig.unfetched = {"small"}
    rig.collect()
    assert kept(*boxes) == "---x"


def test_fetched_results_make_room_for_the_unfetched_ones_of_a_larger_user(rig):
    rig.unfetched = {"big"}
    boxes = [rig.run("big", units=85), rig.run("old", "bob", 8)]
    rig.collect()
    assert kept(*boxes) == "x-"


def test_a_running_job_loses_only_failed_attempts_to_a_full_disk_and_that_is_recorded(rig):
    rig.running = {"big"}
    boxes = [
        rig.end(rig.start("big"), has_failed=fails, stdout=10) for fails in (False, True, True)
    ]
    rig.foreign = 67
    rig.collect()
    assert kept(*boxes) == "xxx"
    rig.restart(kept_max=100)
    rig.foreign = 69
    rig.collect()
    assert sorted(kept(*boxes)) == ["-", "x", "x"]
    assert kept(boxes[0]) == "x"
    deleted = "trimast_agent_sandboxes_deleted_total"
    assert rig.registry.get_sample_value(deleted, {"reason": "disk_full"}) == 1
    record = DeletionRecord(rig.root / ".deletions.json")
    record.load()
    assert "still running" in record.explain(JobName("big"), since=0)
    assert record.explain(JobName("big"), since=9) == ""


def test_one_user_cannot_push_out_the_results_of_another(rig: Rig) -> None:
    rig.restart(kept_max=3)
    rig.running = {f"many{n}" for n in range(4)}
    boxes = [rig.run("result", "ann"), *(rig.run(job, "carl") for job in sorted(rig.running))]
    rig.collect()
    rig.running = set()
    rig.collect()
    assert kept(*boxes) == "xxxxx"  # Its owner has time to read it.
    rig.ahead_ms += READ_GRACE_MS
    rig.collect()
    assert kept(*boxes) == "x--xx"


def test_a_job_counts_as_running_without_a_leader_and_after_a_retry(rig: Rig) -> None:
    boxes = [rig.run("job") for _ in range(2)]
    rig.restart(kept_max=0)
    rig.running, rig.ahead_ms = None, 2 * 10**9
    rig.collect()
    assert kept(*boxes) == "xx"
    rig.running, rig.ahead_ms = set(), 0
    rig.collect()
    rig.running, rig.ahead_ms = None, 2 * 10**9
    rig.collect()
    rig.running = {"job"}
    rig.collect()
    assert kept(*boxes) == "xx"


def test_a_crash_leaves_no_half_of_a_sandbox(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    rig.restart(kept_max=0)
    rig.run("job")
    with monkeypatch.context() as patch:
        patch.setattr(trash, "remove_trees", lambda _paths: None)
        rig.collect()
    rig.restart(kept_max=0)
    assert rig.boxes.list_all() == []
    trash.empty_trash(rig.root)
    assert os.listdir(rig.root / trash.TRASH) == []


def test_the_reason_is_saved_before_a_deletion(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    after_crash = DeletionRecord(rig.root / ".deletions.json")
    rig.restart(kept_max=0)
    monkeypatch.setattr(rig.reader.store, "delete", lambda *_: after_crash.load())
    rig.run("job")
    rig.collect()
    assert "too many sandboxes" in after_crash.explain(JobName("job"), since=0)


def test_no_sandbox_is_missing_before_recovery(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output_routes, "RECOVERY_WAIT_S", 0)
    write(rig.start("job"), stdout=0)

    async def story() -> None:
        boxes, app = Sandboxes(rig.root, needs_recovery=True), web.Application()
        authenticate_as(app, ANYBODY)
        reader = create_reader(boxes)
        output_routes.wait_for_recovery(app, reader)
        OutputRoutes(reader).mount(app)
        async with TestClient(TestServer(app)) as client:
            assert (await client.get("/jobs/job/files")).status == 503
            await boxes.recover(())
            assert b"stdout" in await (await client.get("/jobs/job/files")).read()

    asyncio.run(story())


def test_a_volume_counts_for_its_user_until_its_files_are_gone(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate = threading.Event()

    def remove_slowly(paths: list[str]) -> None:
        gate.wait()
        trash.remove_trees(paths)

    async def story() -> None:
        try:
            rig.volumes.reconcile((VolumeRecord(volume, is_doomed=True),))
            await conditions.until(lambda: not path.exists())
            await rig.controller.run_round()
            assert kept(result) == "x"
        finally:
            gate.set()
        while len(rig.controller.report.users) > 1:
            await rig.controller.run_round()
        assert [user.user for user in rig.controller.report.users] == ["ann"]

    monkeypatch.setattr(volumes, "remove_trees", remove_slowly)
    result = rig.run("small", "ann", 2)
    volume = VolumeKey("bob", "data", 0).held_since(1)
    rig.volumes.reconcile_now((VolumeRecord(volume),))
    path = rig.volumes.path_of(volume.role, volume.persistence_id)
    write(path, large=95)
    rig.collect()
    asyncio.run(story())
    assert kept(result) == "x"


def test_slow_deletions_delay_only_their_user(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    gate = threading.Event()
    removed: list[tuple[str, int]] = []

    def remove_slowly(paths: list[str]) -> None:
        if current_user() == "bob":
            gate.wait()
        removed.append((current_user(), len(paths)))

    async def story() -> None:
        try:
            for number, owner in enumerate(["bob"] * 5 + ["ann"]):
                box = rig.run(f"job{number}", owner)
                while rig.boxes.find_record(box):
                    await rig.controller.run_round()
            await conditions.until(lambda: removed == [("ann", 1)])
            assert rig.boxes.slowed_owners == {"bob"}
            assert rig.registry.get_sample_value("trimast_agent_collector_behind") == 1
        finally:
            gate.set()
        await conditions.until(lambda: len(removed) == 6 and not rig.boxes.slowed_owners)

    monkeypatch.setattr(trash, "remove_trees", remove_slowly)
    rig.restart(kept_max=0)
    monkeypatch.setattr(controller, "WORK_WAIT_S", 0)
    monkeypatch.setattr(finished, "BACKLOG_MAX", 2)
    rig.ahead_ms += 3_600_000
    monkeypatch.setattr(finished, "READ_GRACE_MS", 0)
    asyncio.run(story())


@pytest.mark.parametrize(("used_units", "is_kept"), [(0, True), (45, False)])
def test_a_cache_goes_before_results_as_far_as_it_is_unused(
    rig: Rig, used_units: int, is_kept: bool
) -> None:
    rig.cache.units = 45
    rig.cache.used_units = used_units
    box = rig.run("job", units=50)
    rig.collect()
    assert (kept(box) == "x") == is_kept


def start_task(rig: Rig) -> Path:
    said(rig.agent, RunTasks((RunTask(KEY.framework_id, task_info(KEY), 7, ""),)))
    on_disk(rig.agent)
    rig.agent.handle(started(KEY), 0)
    box = rig.boxes.create(AGENT, KEY, 7)
    rig.collect()
    return box


@pytest.mark.parametrize(
    ("foreign", "units", "reason"), [(0, 96, ""), (50, 47, "this task grew fastest")]
)
def test_a_task_is_stopped_for_its_limit_or_its_growth(
    rig: Rig, foreign: int, units: int, reason: str
) -> None:
    rig.foreign = foreign
    write(start_task(rig), data=units)
    rig.collect()
    rig.collect()
    stop = rig.stops[0]
    assert reason in stop.over.reason
    assert bool(stop.over.limit_bytes) != bool(reason)
    assert rig.controller.report.users[0].is_over_share


def test_a_sandbox_that_cannot_be_measured_is_over_its_limit(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tree_walk, "DEPTH_MAX", 2)
    make_deep(start_task(rig), 4)
    rig.collect()
    assert "cannot be measured" in rig.stops[0].over.reason


@pytest.mark.parametrize("has_grown", [True, False])
def test_a_slow_writer_is_stopped_at_last_but_not_a_large_task(rig, monkeypatch, has_grown):
    monkeypatch.setattr(policy, "HORIZON_S", 0)
    box = start_task(rig)
    write(box, early=70)
    rig.foreign = 10
    rig.collect()
    for step in range(19):
        if has_grown:
            write(box, **{f"part{step}": 1})
        else:
            rig.foreign += 1
        assert rig.stops == []
        rig.collect()
    assert ["had grown most" in stop.over.reason for stop in rig.stops[:1]] == [True] * has_grown


def test_another_program_stops_no_task_whose_last_writes_were_not_measured(rig: Rig) -> None:
    box = start_task(rig)
    write(box, first=1)
    rig.collect()
    write(box, last=1)
    rig.foreign = 95
    rig.collect()
    rig.collect()
    assert rig.stops == []


def share_a_cache(rig: Rig, *jobs: str) -> tuple[Path, list[Path]]:
    """Return the cache of a user, and the sandboxes of the tasks that use it, oldest first."""
    boxes = [rig.start(job) for job in jobs]
    owner = (os.getuid(), os.getgid())
    caches = [rig.caches.acquire(LaunchId(*launch), "ann", owner) for launch in rig.boxes.live()]
    rig.collect()
    return caches[0].home, boxes


def test_a_growing_cache_costs_only_the_newest_task_that_uses_it(rig: Rig) -> None:
    home, [_idle, writer] = share_a_cache(rig, "idle", "writer")
    for name in ("first", "second"):
        write(home, **{name: 48})
        rig.collect()
    rig.collect()
    rig.end(writer)
    rig.collect()
    assert {stop.key.task_id for stop in rig.stops} == {"writer.1.0"}


def test_a_refused_user_keeps_the_cache_of_a_running_task(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.agent.disk.usage.SHRINK_AGAIN_MS", 0)
    home, [reader] = share_a_cache(rig, "reader")
    write(home, model=1)
    write(reader, data=93)
    for _ in range(3):
        asyncio.run(rig.controller.run_round())
    assert rig.controller.report.users[0].is_over_share
    assert not rig.has_evicted_urgently


def test_a_stopped_attempt_does_not_block_its_retry_even_after_a_restart(rig: Rig) -> None:
    rig.running = {"job"}
    box = rig.start("job")
    rig.boxes.mark_partial(*next(iter(rig.boxes.live())))
    rig.end(box, data=96)
    rig.restart(kept_max=100)
    rig.collect()
    assert kept(box) == "-"
