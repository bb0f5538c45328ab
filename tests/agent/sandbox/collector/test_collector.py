"""The collector deletes real files from a disk whose size is simulated."""

import asyncio
import os
import shutil
import threading
from pathlib import Path
from random import Random

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from tests.harness import conditions
from tests.harness.agent.collector_rig import UNIT, Rig, kept, measure, rig, write
from tests.harness.agent.sandbox_files import get_file
from tests.harness.callers import authenticate_as
from trimast.agent.sandbox import output_routes
from trimast.agent.sandbox.collector import backlog, policy, trash
from trimast.agent.sandbox.collector import collector as collector_module
from trimast.agent.sandbox.collector.capacity import READINGS_MAX
from trimast.agent.sandbox.collector.deletions import DeletionRecord
from trimast.agent.sandbox.collector.policy import READ_GRACE_MS, Limits
from trimast.agent.sandbox.contents import Size, record_outputs
from trimast.agent.sandbox.output_files import read_results
from trimast.agent.sandbox.output_routes import OutputRoutes
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import ANYBODY, current_user
from trimast.model.ids import JobName

__all__ = ["rig"]


def results_in(sandbox: Path, pattern: str = "*") -> list[object]:
    return [fields["path"] for fields, _ in read_results(sandbox, pattern, threading.Lock())]


def test_input_is_no_result_and_is_deleted_at_once_unless_the_task_changed_it(rig: Rig) -> None:
    box = rig.start("job", ref=1, edited=1, data__a=1, mixed__a=0)
    write(box, edited=1, mixed__new=0)
    assert results_in(box) == ["edited", "mixed/new"]
    assert (results_in(box, "r*"), results_in(box, "ref")) == ([], ["ref"])
    rig.end(box)
    assert rig.boxes.has_work.is_set()
    asyncio.run(rig.collector.take_released())
    assert sorted(path.name for path in box.rglob("*")) == ["edited", "mixed", "new"]
    assert b"unchanged copy" in get_file(rig.boxes, "/jobs/job/files?pattern=ref")[1]
    assert b'"error": ""' in get_file(rig.boxes, "/jobs/job/files?pattern=unwritten")[1]


def test_an_input_that_is_named_as_an_output_stays(rig: Rig) -> None:
    box = rig.start("job", model=1, ref=1)
    record_outputs(box, ["model"])
    rig.end(box)
    rig.collect()
    assert os.listdir(box) == results_in(box) == ["model"]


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
    for rig.foreign in (50, 60, 70, 78):
        rig.collect()
        left.append(kept(fetched / "ref", box / "junk", fetched, box / "out/a"))
    assert left[:3] == ["xxxx", "-xxx", "--xx"]
    assert left[3] in ("---x", "--x-")


def test_a_request_for_deleted_scratch_is_an_error(rig: Rig) -> None:
    box = rig.start("job")
    record_outputs(box, ["out", "?.csv"])
    rig.end(box, junk=10)
    rig.foreign = 80
    rig.collect()
    for pattern in ("junk", "j*", "*.csv", ".tmp/a"):
        assert b"--outputs" in get_file(rig.boxes, f"/jobs/job/files?pattern={pattern}")[1]
    for pattern in ("*", "out/*.png", "out/a", "a.csv", "stdout"):
        assert b'"error": ""' in get_file(rig.boxes, f"/jobs/job/files?pattern={pattern}")[1]


def test_the_user_who_holds_the_most_loses_the_oldest_and_no_more(rig: Rig) -> None:
    boxes = [rig.run("a", "ann", 10), *(rig.run("b", "bob", 10) for _ in range(4))]
    rig.foreign = 46
    rig.collect()
    assert kept(*boxes) == "x--xx"


def test_small_results_stay_if_a_large_one_frees_enough(rig: Rig) -> None:
    boxes = [rig.run("a", units=1), rig.run("b", units=30)]
    rig.foreign = 60
    rig.collect()
    assert kept(*boxes) == "x-"


def test_a_disk_that_others_have_filled_keeps_its_output(rig: Rig) -> None:
    box = rig.run("job", units=2)
    rig.foreign = 97
    rig.collect()
    assert kept(box) == "x"


@pytest.mark.parametrize("seed", range(8))
def test_no_growth_of_other_programs_costs_a_result(rig: Rig, seed: int) -> None:
    random = Random(seed)
    rig.has_accounts = True
    rig.foreign = random.randrange(80)
    for _ in range(10):
        rig.collect()
    rig.foreign = 0
    rig.counted_twice = random.choice([0, 50])
    sizes = [random.randint(1, 20) for _ in range(4)]
    boxes = [rig.run("job", random.choice(["ann", "bob"]), size) for size in sizes]
    rig.collect()
    room = 100 - sum(sizes)
    for _ in range(20):
        rig.foreign = random.choice([room, random.randrange(room), min(room, rig.foreign + 1)])
        rig.ahead_ms += random.choice([0, 10 * 3_600_000])
        if random.random() < 0.3:
            rig.restart(kept_max=100)
        rig.collect()
        assert kept(*boxes) == "xxxx"


@pytest.mark.parametrize("rival", ["foreign", "volume"])
@pytest.mark.parametrize("seed", range(8))
def test_a_user_who_has_left_half_of_the_room_loses_nothing_when_others_take_it(
    rig: Rig, rival: str, seed: int
) -> None:
    random = Random(seed)
    rig.has_accounts = True
    rig.volume = 50
    boxes = [rig.run("job", units=5) for _ in range(3)]
    rig.collect()
    room = 35
    written = 0
    running: list[Path] = []
    while room:
        added = random.randint(0, max(0, room - written) // 2)
        written += added
        running.append(rig.start("job"))
        write(running[-1], result=added)
        if random.random() < 0.5:
            rig.collect()
        taken = random.randint(1, room - added)
        setattr(rig, rival, getattr(rig, rival) + taken)
        room -= added + taken
        if random.random() < 0.2:
            rig.restart(kept_max=100, held=list(rig.boxes.live()))
        if random.random() < 0.5:
            boxes.append(rig.end(running.pop()))
        rig.collect()
    boxes += map(rig.end, running)
    rig.collect()
    assert "-" not in kept(*boxes)


def test_another_program_costs_an_unfinished_job_nothing_close_to_the_reserve(rig: Rig) -> None:
    rig.has_accounts = True
    rig.running = {"job"}
    rig.collect()
    boxes = [rig.run("job", units=22) for _ in range(4)]
    for rig.foreign in (0, 6, 12):
        rig.collect()
    assert kept(*boxes) == "xxxx"


@pytest.mark.parametrize("linked", [0, 20])
@pytest.mark.parametrize("exits_late", [False, True])
def test_a_result_that_fills_the_disk_at_once_replaces_an_old_one(
    rig: Rig, linked: int, exits_late: bool
) -> None:
    rig.has_accounts = True
    rig.volume = 55
    rig.counted_twice = linked
    old = rig.run("job", units=20)
    rig.collect()
    rig.counted_twice = 0
    new = rig.start("job")
    write(new, result=20)
    if exits_late:
        rig.exits_during_review.append(new)
        rig.collect()
    else:
        rig.end(new)
    rig.collect()
    assert kept(old, new) == "-x"


def test_there_is_room_only_if_all_running_tasks_could_finish() -> None:
    finished = policy.FinishedSandboxes(Limits(9, 9, headroom=0.1))
    finished.size = Size(500)
    assert not finished.has_room(Size(90), running=Size(500))
    assert finished.has_room(Size(120), running=Size(500))


def test_a_task_keeps_what_it_wrote_before_another_program_filled_the_disk(rig: Rig) -> None:
    rig.has_accounts = True
    box = rig.start("job")
    write(box, result=60)
    rig.collect()
    rig.foreign = 40
    rig.collect()
    rig.end(box)
    rig.collect()
    assert kept(box) == "x"


def test_a_task_that_exits_as_a_shortage_begins_keeps_its_result(rig: Rig) -> None:
    rig.has_accounts = True
    box = rig.start("job")
    write(box, result=60)
    rig.collect()
    rig.foreign = 40
    rig.exits_during_review.append(box)
    for _ in range(2):
        rig.collect()
    assert kept(box) == "x"


@pytest.mark.parametrize("room", [12, 40])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_neither_a_joint_overflow_nor_its_retry_keeps_the_disk_full(
    rig: Rig, room: int, is_restarted: bool
) -> None:
    rig.has_accounts = True
    result = rig.run("result", "bob", 30)
    box = rig.start("job")
    rig.collect()
    [launch] = rig.boxes.live()
    rig.foreign = 70 - room
    write(box, data=room)
    rig.boxes.mark_partial(*launch)
    if is_restarted:
        rig.restart(kept_max=100, held=[launch])
    rig.end(box)
    for _ in range(2):
        rig.collect()
    retry = rig.run("job", units=room)
    rig.collect()
    assert kept(result, box, retry) == "x--"


def test_an_evicted_cache_spares_results_beside_foreign_data(rig: Rig) -> None:
    rig.has_accounts = True
    rig.foreign = 5
    rig.cached = 5
    old = rig.run("job", units=78)
    rig.collect()
    new = rig.run("job", units=4)
    rig.foreign += 10
    rig.collect()
    assert kept(old, new) == "xx"


def test_foreign_data_that_has_left_room_does_not_excuse_a_user(rig: Rig) -> None:
    rig.has_accounts = True
    for rig.foreign in [0] * 10 + [30] * READINGS_MAX:
        rig.collect()
    box = rig.run("job", units=70)
    rig.collect()
    assert kept(box) == "-"


def test_files_that_were_counted_twice_do_not_excuse_a_user(rig: Rig) -> None:
    rig.has_accounts = True
    rig.foreign = 30
    rig.counted_twice = 30
    rig.collect()
    rig.running = {"job"}
    box = rig.run("job", units=60)
    rig.collect()
    rig.counted_twice = 0
    rig.running = set()
    rig.collect()
    assert kept(box) == "-"


def test_deleted_files_that_still_counted_do_not_excuse_a_volume(rig: Rig) -> None:
    rig.has_accounts = True
    box = rig.run("job", "mal", units=20)
    rig.collect()
    rig.counted_twice = 50
    rig.accounts_age_ms = 60_000
    for _ in range(READINGS_MAX):
        rig.collect()
    rig.counted_twice = 0
    rig.volume = 80
    rig.collect()
    assert kept(box) == "-"


def test_foreign_data_counts_again_after_a_wrong_reading(rig: Rig) -> None:
    rig.has_accounts = True
    rig.run("job", units=2)
    rig.collect()
    rig.foreign = 98
    for rig.counted_twice in (0, 30, 0):
        rig.collect()
    assert rig.collector.foreign_growth.bytes == 98 * UNIT


def test_a_program_that_takes_all_freed_space_causes_no_chain_of_deletions(rig: Rig) -> None:
    rig.has_accounts = True
    rig.collect()
    boxes = [rig.run("job", units=4) for _ in range(21)]
    rig.collect()
    boxes.append(rig.run("job", units=4))
    for _ in range(10):
        rig.foreign = 100 - measure(rig.root).bytes // UNIT
        rig.collect()
    assert kept(*boxes).count("-") in (2, 3)  # That is twice the new result, rounded up.


def test_a_busy_agent_regains_its_headroom_on_a_disk_that_has_shrunk(rig: Rig) -> None:
    rig.has_accounts = True
    for number in range(60):
        if number == 42:
            rig.foreign = 6
        rig.run("job", units=2)
        rig.collect()
        assert 76 * UNIT <= measure(rig.root).bytes <= 84 * UNIT or number < 42
    assert measure(rig.root).bytes <= 78 * UNIT


def test_results_make_room_for_a_smaller_user_but_not_for_foreign_data(rig: Rig) -> None:
    rig.has_accounts = True
    boxes = [rig.run("job", units=5) for _ in range(16)]
    rig.collect()
    rig.foreign = 10
    rig.collect()
    assert "-" not in kept(*boxes)
    rig.volume = 8
    rig.collect()
    assert kept(*boxes).count("-") == 1


def test_the_size_of_a_sandbox_has_all_that_is_deleted_with_it(rig: Rig) -> None:
    box = rig.start("job")
    record_outputs(box, ["stdout"])
    rig.end(box, stdout=0, is_stored=True)
    rig.collect()
    assert rig.collector.list_sizes()["ann"].files == len(list(box.parents[2].rglob("*")))


def test_the_headroom_is_a_fraction_of_what_sandboxes_can_use() -> None:
    finished = policy.FinishedSandboxes(Limits(9, 9, headroom=0.1))
    finished.size = Size(100, 0)
    assert finished.find_shortage(Size(50, 50)) == Size(0, 0)
    assert finished.find_shortage(Size(0, 50)) == Size(10, 0)


def test_stored_results_go_first_also_after_a_restart(rig: Rig) -> None:
    boxes = [rig.run("a", "ann", 20), rig.run("b", "bob", 10, is_stored=True)]
    rig.collect()
    rig.restart(kept_max=100)
    rig.foreign = 60
    rig.collect()
    assert kept(*boxes) == "x-"


def test_a_running_job_loses_results_only_to_a_full_disk_and_that_is_recorded(rig: Rig) -> None:
    rig.running = {"big"}
    boxes = [*(rig.run("big", units=10) for _ in range(3)), rig.run("old", "bob", 2)]
    small = rig.run("small", "carl")
    rig.foreign = 58
    rig.collect()
    assert kept(*boxes, small) == "xxxxx"
    rig.foreign = 63
    rig.collect()
    assert kept(*boxes, small) == "--xxx"
    deleted = "trimast_agent_sandboxes_deleted_total"
    assert rig.registry.get_sample_value(deleted, {"reason": "disk_full"}) == 2
    record = DeletionRecord(rig.root / ".deletions.json")
    record.load()
    assert "still running" in record.explain(JobName("big"), since=0)
    assert record.explain(JobName("big"), since=9) == ""


def test_a_result_that_vanished_during_a_restart_explains_no_shortage(rig: Rig) -> None:
    rig.has_accounts = True
    rig.foreign = 40
    old = rig.run("old", units=30)
    rig.collect()
    rig.running = {"new", "old"}
    new = rig.run("new", units=20)
    rig.collect()
    shutil.rmtree(new)
    rig.restart(kept_max=100)
    period = rig.collector.ledger.period
    assert period is not None
    assert period.added.bytes < UNIT
    rig.foreign = 65
    rig.collect()
    assert kept(old) == "x"


def test_one_user_cannot_push_out_the_results_of_another(rig: Rig) -> None:
    rig.restart(kept_max=3)
    rig.running = {"many"}
    boxes = [rig.run("result", "ann"), *(rig.run("many", "carl") for _ in range(4))]
    rig.collect()
    rig.running = set()
    rig.collect()
    assert kept(*boxes) == "xxxxx"  # Its owner has time to read it.
    rig.ahead_ms += READ_GRACE_MS
    rig.collect()
    assert kept(*boxes) == "x--xx"


def test_a_job_counts_as_running_without_a_leader_and_after_a_retry(rig: Rig) -> None:
    boxes = [rig.run("job") for _ in range(2)]
    rig.restart(kept_max=1)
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
    assert rig.boxes.all_launches() == []
    trash.empty_trash(rig.root)
    assert os.listdir(rig.root / trash.TRASH) == []


def test_the_reason_is_saved_before_a_deletion(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    after_crash = DeletionRecord(rig.root / ".deletions.json")
    monkeypatch.setattr(trash, "remove_trees", lambda _paths: after_crash.load())
    rig.restart(kept_max=0)
    rig.run("job")
    rig.collect()
    assert "too many sandboxes" in after_crash.explain(JobName("job"), since=0)


def test_starts_slow_down_while_the_backlog_grows(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (policy, collector_module):
        monkeypatch.setattr(module, "BATCH_MAX", 1)
    rig.restart(kept_max=0)
    rig.run("job")
    rig.ahead_ms += 1_000
    with monkeypatch.context() as patch:
        patch.setattr(trash, "remove_trees", lambda _paths: [rig.run("job"), rig.run("job")])
        assert asyncio.run(rig.collector.collect())
    assert rig.registry.get_sample_value("trimast_agent_collector_behind") == 1
    rig.collect()
    assert (rig.boxes.may_start.is_set(), rig.boxes.all_launches()) == (True, [])


def test_only_the_owner_of_a_backlog_waits(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collector_module, "INPUTS_WAITING_MAX", 2)
    for owner in ("bob", "bob", "ann"):
        rig.end(rig.start(f"job-{owner}", owner, data=1))
    asyncio.run(rig.collector.collect())
    waits_s: list[float] = []
    monkeypatch.setattr(rig.boxes.may_start, "wait", waits_s.append)
    rig.start("job-ann", "ann")
    assert waits_s == []
    rig.start("job-bob", "bob")
    assert len(waits_s) == 1


def test_no_sandbox_is_missing_before_recovery(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output_routes, "RECOVERY_WAIT_S", 0)
    rig.run("job")

    async def story() -> None:
        boxes, app = Sandboxes(rig.root, needs_recovery=True), web.Application()
        authenticate_as(app, ANYBODY)
        output_routes.wait_for_recovery(app, boxes)
        OutputRoutes(boxes, threading.Lock()).mount(app)
        async with TestClient(TestServer(app)) as client:
            assert (await client.get("/jobs/job/files")).status == 503
            await boxes.recover(())
            assert b"stdout" in await (await client.get("/jobs/job/files")).read()

    asyncio.run(story())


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
                rig.run(f"job{number}", owner)
                await rig.collector.collect()
            await conditions.until(lambda: removed == [("ann", 1)])
            assert rig.boxes.slowed_owners == {"bob"}
        finally:
            gate.set()
        await conditions.until(lambda: len(removed) == 6 and not rig.boxes.slowed_owners)

    monkeypatch.setattr(trash, "remove_trees", remove_slowly)
    monkeypatch.setattr(backlog, "WAIT_MAX_S", 0)
    monkeypatch.setattr(backlog, "PENDING_MAX", 2)
    rig.restart(kept_max=0)
    rig.ahead_ms += 1_000
    asyncio.run(story())


@pytest.mark.parametrize(("cached", "result", "left"), [(50, 10, 50), (50, 40, 0), (95, 0, 0)])
def test_the_caches_of_users_go_before_results_and_from_a_full_disk(
    rig: Rig, cached: int, result: int, left: int
) -> None:
    rig.foreign = cached
    rig.cached = cached
    sandbox = rig.end(rig.start("job"), result=result)
    asyncio.run(rig.collector.collect())
    assert rig.cached == left
    assert (sandbox / "result").exists()
