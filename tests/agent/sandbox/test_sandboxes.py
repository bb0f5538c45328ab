import asyncio
import os
import stat
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness import conditions
from tests.harness.agent.disk_rig import create_controller
from tests.harness.agent.one_agent import AGENT, KEY, OTHER
from tests.harness.agent.sandbox_files import make_deep
from trimast.agent.disk.policy import Limits
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import Sandboxes, open_to_container, owner_of
from trimast.agent.sandbox.trash import TRASH
from trimast.model.ids import TaskId, TaskKey


def collect(
    boxes: Sandboxes,
    until: Callable[[], bool],
    held: set[tuple[TaskKey, int]] | None = None,
    *,
    kept_max: int = 9,
    age_max_ms: int = 10**9,
) -> None:

    async def main() -> None:
        collecting = asyncio.create_task(collector.run(held or set()))
        await conditions.until(until)
        collecting.cancel()

    collector = create_controller(boxes, Limits(kept_max, age_max_ms, 0.0, Size(), Size()))
    asyncio.run(main())
    collector.close()


def test_the_path_of_a_sandbox_is_that_of_mesos(tmp_path: Path) -> None:
    path = Sandboxes(tmp_path).create(AGENT, KEY, 7)
    assert path == tmp_path / "agent-1/frameworks/f/executors/t/runs/7"
    assert path.is_dir()
    assert os.readlink(path.parent / "latest") == "7"


def test_a_sandbox_is_private_and_its_parents_let_the_user_pass(
    tmp_path: Path,
) -> None:
    path = Sandboxes(tmp_path).create(AGENT, KEY, 7)
    above = [directory for directory in path.parents if tmp_path in directory.parents]
    assert stat.S_IMODE(path.stat().st_mode) == 0o700
    assert {stat.S_IMODE(directory.stat().st_mode) for directory in above} == {0o711}
    assert len(above) == 6


def test_for_an_image_with_its_own_user_the_parent_directory_is_private(
    tmp_path: Path,
) -> None:
    boxes = Sandboxes(tmp_path)
    path = boxes.create(AGENT, KEY, 7)
    open_to_container(path)
    modes = [stat.S_IMODE(directory.stat().st_mode) for directory in (path.parent, path)]
    assert modes == [0o700, 0o777]
    boxes.create(AGENT, KEY, 8)
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o711


def test_the_next_run_does_not_open_the_sandbox_of_a_container_to_all(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    earlier = boxes.create(AGENT, KEY, 7)
    open_to_container(earlier)
    boxes.create(AGENT, KEY, 8)
    assert stat.S_IMODE(earlier.stat().st_mode) == 0o700
    assert stat.S_IMODE(earlier.parent.stat().st_mode) == 0o711


def test_a_later_launch_has_a_new_sandbox_which_is_the_latest(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    first, second = boxes.create(AGENT, KEY, 7), boxes.create(AGENT, KEY, 8)
    assert (first.is_dir(), boxes.find(KEY)) == (True, second)
    assert os.readlink(second.parent / "latest") == "8"


def test_creating_the_same_sandbox_twice_fails(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    boxes.create(AGENT, KEY, 7)
    with pytest.raises(FileExistsError):
        boxes.create(AGENT, KEY, 7)


def test_unknown_tasks_have_no_sandbox(tmp_path: Path) -> None:
    (tmp_path / "agent-1/frameworks/f/executors/t/runs/7").mkdir(parents=True)
    assert Sandboxes(tmp_path).find(KEY) is None


def test_sandboxes_from_before_a_restart_are_found(tmp_path: Path) -> None:
    path = Sandboxes(tmp_path).create(AGENT, KEY, 7)
    boxes = Sandboxes(tmp_path)
    collect(boxes, until=lambda: boxes.find(KEY) == path)


def test_the_oldest_sandboxes_are_removed_when_there_are_too_many(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    first, second = boxes.create(AGENT, KEY, 7), boxes.create(AGENT, OTHER, 8)
    boxes.release(AGENT, KEY, 7)
    boxes.release(AGENT, OTHER, 8)
    collect(
        boxes,
        until=lambda: not (tmp_path / "agent-1/frameworks/f/executors/t").exists(),
        kept_max=1,
    )
    assert (first.exists(), second.exists(), boxes.find(KEY)) == (False, True, None)


def test_a_task_whose_name_is_too_long_for_a_directory_has_no_sandbox_to_remove(
    tmp_path: Path,
) -> None:
    boxes = Sandboxes(tmp_path)
    boxes.release(AGENT, TaskKey(KEY.framework_id, TaskId("\N{SNOWMAN}" * 200)), 6)
    after = boxes.create(AGENT, KEY, 7)
    boxes.release(AGENT, KEY, 7)
    collect(boxes, until=lambda: not after.exists(), kept_max=0)


def test_the_sandbox_of_a_live_task_is_kept(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    settled, live = boxes.create(AGENT, KEY, 7), boxes.create(AGENT, OTHER, 8)
    boxes.release(AGENT, KEY, 7)
    collect(boxes, until=lambda: not settled.exists(), kept_max=0)
    assert live.exists()


def test_the_sandbox_of_a_recovered_task_is_kept(tmp_path: Path) -> None:
    before = Sandboxes(tmp_path)
    held, settled = before.create(AGENT, KEY, 7), before.create(AGENT, OTHER, 8)
    boxes = Sandboxes(tmp_path)
    collect(boxes, until=lambda: not settled.exists(), held={(KEY, 7)}, kept_max=0)
    assert (held.exists(), boxes.find(KEY)) == (True, held)


def test_sandboxes_that_are_too_old_are_removed(tmp_path: Path) -> None:
    path = Sandboxes(tmp_path).create(AGENT, KEY, 7)
    (path / "stdout").write_text("x")
    os.utime(path, (1, 1))
    boxes = Sandboxes(tmp_path)
    collect(boxes, until=lambda: not (tmp_path / "agent-1/frameworks/f").exists(), age_max_ms=1000)


def test_a_link_out_of_a_sandbox_is_not_followed(tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "precious").write_text("x")
    root = tmp_path / "slaves"
    boxes = Sandboxes(root)
    path = boxes.create(AGENT, KEY, 7)
    (path / "link").symlink_to(outside)
    boxes.release(AGENT, KEY, 7)
    collect(boxes, until=lambda: not path.exists(), kept_max=0)
    assert (outside / "precious").exists()


def test_a_sandbox_nested_deeper_than_the_recursion_limit_is_removed(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    path = boxes.create(AGENT, KEY, 7)
    make_deep(path, 3000)
    boxes.release(AGENT, KEY, 7)
    trash = tmp_path / TRASH
    collect(boxes, until=lambda: not path.exists() and not any(trash.iterdir()), kept_max=0)


def test_the_output_of_a_finished_task_is_checked_once_more(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path)
    path = boxes.create(AGENT, KEY, 7)
    assert (boxes.written_paths(), boxes.written_paths()) == (([path], []), ([path], []))
    boxes.release(AGENT, KEY, 7)
    assert (boxes.written_paths(), boxes.written_paths()) == (([], [path]), ([], []))


def test_after_a_restart_the_newest_launch_of_a_task_is_found(tmp_path: Path) -> None:
    before = Sandboxes(tmp_path)
    first, second = before.create(AGENT, KEY, 7), before.create(AGENT, KEY, 8)
    hour_ago_s = time.time() - 3600
    os.utime(first, (hour_ago_s, hour_ago_s))
    boxes = Sandboxes(tmp_path)
    collect(boxes, until=lambda: boxes.find(KEY) is not None)
    assert boxes.find(KEY) == second


def test_an_agent_that_has_restarted_knows_the_owner(tmp_path: Path) -> None:
    path = Sandboxes(tmp_path, owner_of=lambda *_: "ann").create(AGENT, KEY, 7)
    restarted = Sandboxes(tmp_path)
    asyncio.run(restarted.recover(()))
    assert [each.owner for each in restarted.take_released()] == [owner_of(path)] == ["ann"]
    assert owner_of(restarted.path(AGENT, KEY, 8)) == ""


def test_a_sandbox_that_is_released_during_recovery_is_collected(tmp_path: Path) -> None:
    path = Sandboxes(tmp_path).create(AGENT, KEY, 7)
    restarted = Sandboxes(tmp_path, needs_recovery=True)
    restarted.release(AGENT, KEY, 7)
    collect(restarted, until=lambda: not path.exists(), held={(KEY, 7)}, kept_max=0)


def test_the_other_runs_of_a_task_stay(tmp_path: Path) -> None:
    boxes = Sandboxes(tmp_path, owner_of=lambda *_: "ann")
    second = [boxes.create(AGENT, KEY, fence) for fence in (7, 8)][1]
    boxes.release(AGENT, KEY, 7)
    collect(boxes, lambda: len(os.listdir(second.parent)) == 3, kept_max=0)
    assert sorted(os.listdir(second.parent)) == ["8", "8.user", "latest"]
