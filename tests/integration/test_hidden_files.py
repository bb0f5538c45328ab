"""A user who fills a disk with deleted files costs another user no result and no task."""

import re
from collections.abc import Iterator
from random import Random
from typing import Final

import pytest

from tests.harness.agent.file_holders import HOLDERS, write_holder
from tests.harness.cluster.small_disk_scene import GREEDY, MODEST, Scene, restart_agent, start_scene
from tests.harness.conditions import eventually
from tests.harness.faults.small_disks import needs_small_disks
from tests.harness.host_features import AS_IN_A_CONTAINER
from trimast.model.units import MIB

pytestmark = needs_small_disks

AGENTS: Final = {"root": (), "container": AS_IN_A_CONTAINER}
IN_CI: Final = {("root", "socket"), ("container", "descriptor")}
CASES: Final = [
    pytest.param(agent, holder, marks=() if (agent, holder) in IN_CI else pytest.mark.long)
    for agent in AGENTS
    for holder in HOLDERS
]


@pytest.fixture
def scene(request: pytest.FixtureRequest) -> Iterator[Scene]:
    with start_scene(privileges=AGENTS[getattr(request, "param", "root")]) as scene:
        yield scene


def hide_file(scene: Scene, holder: str, size_bytes: int, before: str = "true") -> str:
    program = write_holder(scene.directory, holder, size_bytes)
    hold = f"exec /usr/bin/python3 {program} <> input > {scene.markers}/held"
    return scene.submit(GREEDY, f"mkfifo input; {before}; {hold}")


def wait_until_held(scene: Scene) -> None:
    marker = scene.markers / "held"
    assert eventually(lambda: marker.exists() and bool(marker.read_text()))


def check_stopped(scene: Scene, name: str) -> None:
    scene.wait(GREEDY, name)
    assert "their share" in scene.show(GREEDY, name)["failures"][0]["message"]
    scene.add_result(10 * MIB)
    scene.check_results()


@pytest.mark.parametrize(("scene", "holder"), CASES, indirect=["scene"])
def test_the_holder_is_stopped_although_another_user_has_more_visible_files(
    scene: Scene, holder: str
) -> None:
    random = Random(holder)
    scene.add_result(random.randint(1, 10) * MIB)
    marker = scene.markers / "idle"
    idle = scene.submit(MODEST, f"fallocate -l 40M scratch && touch {marker} && exec sleep 600")
    assert eventually(marker.exists)
    visible_bytes = random.randint(20, 38) * MIB
    hidden_bytes = scene.read_free() - visible_bytes - MIB
    name = hide_file(scene, holder, hidden_bytes, f"fallocate -l {visible_bytes} visible")
    assert eventually(lambda: scene.has_finished(GREEDY, name) or scene.has_finished(MODEST, idle))
    assert scene.show(MODEST, idle)["failures"] == []
    check_stopped(scene, name)
    assert not scene.has_finished(MODEST, idle)


@pytest.mark.parametrize(
    ("holder", "restarts"),
    [
        ("socket", False),
        pytest.param("thread", False, marks=pytest.mark.long),
        pytest.param("ring", False, marks=pytest.mark.long),
        pytest.param("mapped-ring", False, marks=pytest.mark.long),
        pytest.param("ring", True, marks=pytest.mark.long),
    ],
)
def test_new_results_of_the_holder_replace_none_of_another_user(
    scene: Scene, holder: str, restarts: bool
) -> None:
    scene.add_result(46 * MIB)
    hide_file(scene, holder, 40 * MIB)
    wait_until_held(scene)
    scene.wait_for_cleanup()
    if restarts:
        with restart_agent(scene):
            pass
        scene.add_result(1)
    scene.finish(GREEDY, f"fallocate -l {scene.read_free() - 4 * MIB} result")
    assert eventually(lambda: scene.read_free() > 30 * MIB)
    scene.wait_for_cleanup()
    scene.check_results()
    scene.add_result(MIB)


@pytest.mark.parametrize("damage", ["missing", pytest.param("corrupt", marks=pytest.mark.long)])
def test_files_that_were_hidden_before_an_upgrade_cost_no_result_and_no_retry(
    scene: Scene, damage: str
) -> None:
    scene.add_result(46 * MIB)
    only_once = f"[ -e {scene.markers}/started ] && exit; touch {scene.markers}/started"
    holder = hide_file(scene, "socket", 40 * MIB, only_once)
    wait_until_held(scene)
    scene.wait_for_cleanup()
    baseline = scene.work_dir / "foreign-use.json"
    with restart_agent(scene):
        baseline.unlink()  # Release 1.1 did not write it.
        if damage == "corrupt":
            baseline.write_text("{")
    scene.add_result(1)
    scene.wait_for_cleanup()
    with restart_agent(scene):
        pass
    scene.add_result(1)
    scene.finish(GREEDY, f"fallocate -l {scene.read_free() - 4 * MIB} result")
    assert eventually(lambda: scene.read_free() > 30 * MIB)
    scene.wait_for_cleanup()
    scene.check_results()
    scene.wait(GREEDY, holder)
    assert scene.show(GREEDY, holder)["job"]["state"] == "done"
    attempts = scene.cluster.run("job", "attempts", holder, user=GREEDY)
    assert re.search("lost .* cannot be measured", attempts), attempts


@pytest.mark.long
def test_a_task_that_fills_the_disk_with_hidden_files_is_stopped(scene: Scene) -> None:
    scene.add_result(8 * MIB)
    holder = hide_file(scene, "socket", 100 * MIB)
    wait_until_held(scene)
    scene.wait_for_cleanup()
    scene.add_result(scene.read_free() - 4 * MIB)
    scene.wait_for_cleanup()
    scene.add_result(3 * MIB)
    scene.wait(GREEDY, holder)
    assert "cannot be measured" in scene.show(GREEDY, holder)["failures"][0]["message"]
    scene.add_result(20 * MIB)
    scene.check_results()


@pytest.mark.long
def test_files_that_are_hidden_while_the_agent_and_the_master_are_down_count(scene: Scene) -> None:
    scene.add_result(20 * MIB)
    wait = f"touch {scene.markers}/waiting; until [ -e {scene.markers}/go ]; do sleep 0.1; done"
    name = hide_file(scene, "socket", scene.read_free() - MIB, wait)
    assert eventually((scene.markers / "waiting").exists)
    scene.wait_for_cleanup()
    with restart_agent(scene):
        scene.cluster.kill(scene.cluster.machines[0], "master")
        (scene.markers / "go").touch()
        wait_until_held(scene)
    scene.cluster.revive(scene.cluster.machines[0], "master")
    check_stopped(scene, name)


@pytest.mark.parametrize(
    ("scene", "holder"),
    [("root", "socket"), pytest.param("container", "undumpable", marks=pytest.mark.long)],
    indirect=["scene"],
)
def test_a_restart_does_not_make_old_data_of_other_programs_count_as_hidden(
    scene: Scene, holder: str
) -> None:
    with restart_agent(scene):  # Otherwise this data would be new for an hour.
        scene.leave_free(50 * MIB)
    scene.wait_for_cleanup()
    harmless = hide_file(scene, holder, 4096)
    wait_until_held(scene)
    with restart_agent(scene):
        pass
    writer = scene.submit(MODEST, f"fallocate -l {scene.read_free() - MIB} data; exec sleep 600")
    scene.wait(MODEST, writer)
    for _ in range(2):
        scene.wait_for_cleanup()
    assert "exceeds their share" in scene.show(MODEST, writer)["failures"][0]["message"]
    assert scene.show(GREEDY, harmless)["failures"] == []


@pytest.mark.long
@pytest.mark.parametrize("scene", AGENTS, indirect=True)
def test_ordinary_tasks_are_not_blamed_for_another_program(scene: Scene) -> None:
    scene.add_result(20 * MIB)
    with_zombie = scene.consume("(sleep 1 & exec sleep 600) & true", "--output", "relayed")
    with_temporary_file = hide_file(scene, "descriptor", MIB)
    wait_until_held(scene)
    scene.leave_free(MIB)
    for _ in range(2):
        scene.wait_for_cleanup()
    assert not scene.has_finished(GREEDY, with_zombie)
    assert not scene.has_finished(GREEDY, with_temporary_file)
    scene.check_results()
