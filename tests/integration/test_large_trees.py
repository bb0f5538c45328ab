"""However long the agent needs for one user's files, jobs keep running and others keep results.

Each tree has some thousand files, and then a directory at which every walk and deletion stalls.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Final

import pytest

from tests.harness.cluster.small_disk_scene import GREEDY, MODEST, Scene, restart_agent, start_scene
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import needs_file_system
from tests.harness.faults.stalled_directory import stall_directory
from trimast.model.units import MIB
from trimast.process.tree_walk import DEPTH_MAX

pytestmark = needs_file_system("xfs")

RESERVE_MIB: Final = 64
RESULT_MIB: Final = 40
LEFT_BYTES: Final = 12 * MIB
"""With this much free, the agent is full, although no write fails."""
FILL: Final = f"fallocate -l $(($(df --output=avail -B1 . | tail -1) - {LEFT_BYTES})) large"
PLACES: Final = {"result": ".", "scratch": ".cache", "cache": "$XDG_CACHE_HOME", "volume": "data"}


@pytest.fixture
def scene() -> Iterator[Scene]:
    with start_scene("xfs", reserve_mib=RESERVE_MIB) as scene:
        scene.add_result(8 * MIB)
        yield scene


def make_tree_script(scene: Scene, place: str) -> str:
    """Return commands that write a tree, and link to the directory that a walk reaches last."""
    return (
        f"(mkdir -p {PLACES[place]}/tree && cd {PLACES[place]}/tree && mkdir a b"
        " && seq -f $(ls -U | head -1)/%g 2500 | xargs touch"
        f" && ln -s $(pwd -P)/$(ls -U | tail -1) {scene.markers}/last)"
    )


def leave_tree(scene: Scene, user: str, place: str, size_mib: int = 1) -> Path:
    script = f"fallocate -l {size_mib}M large; {make_tree_script(scene, place)}"
    scene.wait(user, scene.submit(user, script, "--volume", "v:data:1M"))
    assert eventually(lambda: read_account(scene, user)["used_inodes"] > 2500)
    return scene.markers / "last"


def read_account(scene: Scene, user: str) -> dict[str, int]:
    [agent] = json.loads(scene.cluster.run("agents", "--json"))
    accounts = (use for use in agent["disk_users"] or () if use["user"] == user)
    return next(accounts, {"used_inodes": 0, "used_bytes": 0})


@contextmanager
def finish_stalled(
    scene: Scene,
    user: str,
    first_step: str = "true",
    last_step: str = "true",
    place: str = "scratch",
) -> Iterator[Callable[[], bool]]:
    """Let a job finish whose sandbox cannot be measured until the block ends."""
    markers = scene.markers
    steps = [
        f"{first_step}; sleep 2",  # The agent measures a running task in this time.
        make_tree_script(scene, place),
        f"until [ -e {markers}/go ]; do sleep 0.02; done",
        last_step,
    ]
    options = ["--volume", "v:data:1M"] if place == "volume" else []
    name = scene.submit(user, "; ".join(steps), *options)
    assert eventually((markers / "last").exists)
    with stall_directory(markers / "last") as is_reached:
        (markers / "go").touch()
        scene.wait(user, name)
        yield is_reached


def write_results(scene: Scene, size_mib: int) -> None:
    """Run jobs of the greedy user in turn, which all must succeed."""
    for _ in range(size_mib // RESULT_MIB):
        assert eventually(lambda: scene.read_free() > RESULT_MIB * MIB + LEFT_BYTES)
        name = scene.submit(GREEDY, f"fallocate -l {RESULT_MIB}M filler")
        scene.wait(GREEDY, name)
        assert scene.show(GREEDY, name)["job"]["state"] == "done"


def overflow(scene: Scene) -> None:
    """Write more results than the disk can hold, and check that the other user is unaffected."""
    write_results(scene, scene.read_free() // MIB + 2 * RESULT_MIB)
    scene.add_result(1)
    scene.check_results()


@pytest.mark.parametrize("size_mib", [pytest.param(1, marks=pytest.mark.long), 150])
@pytest.mark.parametrize("user", [MODEST, pytest.param(GREEDY, marks=pytest.mark.long)])
def test_the_cleanup_continues_beside_a_new_tree(scene: Scene, user: str, size_mib: int) -> None:
    with finish_stalled(scene, user, f"fallocate -l {size_mib}M large") as is_reached:
        overflow(scene)
        assert is_reached()


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("user", [MODEST, GREEDY])
@pytest.mark.parametrize("place", PLACES)
def test_the_cleanup_continues_beside_an_old_tree(
    scene: Scene, place: str, user: str, is_restarted: bool
) -> None:
    scene.leave_free(scene.read_free() - 100 * MIB)
    with stall_directory(leave_tree(scene, user, place)) as is_reached:
        with restart_agent(scene) if is_restarted else nullcontext():
            (scene.work_dir / "foreign").unlink()  # This makes the agent doubt all sizes.
        overflow(scene)
        assert is_reached()


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
def test_nobody_pays_for_what_a_tree_hides(scene: Scene, is_restarted: bool) -> None:
    scene.add_result(250 * MIB)
    holder = scene.submit(MODEST, f"fallocate -l 60M held; touch {scene.markers}/held; sleep 600")
    assert eventually((scene.markers / "held").exists)
    write_results(scene, 200)
    with finish_stalled(scene, GREEDY, last_step=FILL):
        if is_restarted:
            scene.cluster.restart(scene.cluster.machines[1], "agent")
        assert eventually(lambda: has_reported_wait(scene))
    scene.add_result(1)
    scene.check_results()
    assert not scene.has_finished(MODEST, holder)


@pytest.mark.long
@pytest.mark.parametrize("last_step", ["true", "rm large", "fallocate -l 400M large"])
def test_results_outlast_a_neighbor_beside_a_tree(scene: Scene, last_step: str) -> None:
    scene.add_result(300 * MIB)
    with finish_stalled(scene, GREEDY, "fallocate -l 200M large", last_step):
        scene.add_result(1)
        scene.leave_free(LEFT_BYTES)
        assert eventually(lambda: has_reported_wait(scene))
    check_results_after_neighbor(scene)


@pytest.mark.long
def test_a_neighbor_that_leaves_room_during_a_walk_excuses_nobody(scene: Scene) -> None:
    with finish_stalled(scene, MODEST):
        scene.leave_free(scene.read_free() - 200 * MIB)
        # The agent must see that room was left. A fast machine would fill it between two rounds.
        scene.wait_for_cleanup()
        overflow(scene)


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("freed_by", ["task", "neighbor"])
def test_results_in_freed_space_outlast_a_neighbor(
    scene: Scene, freed_by: str, is_restarted: bool
) -> None:
    steps = ["fallocate -l 400M large", "rm large"]
    if freed_by == "neighbor":
        steps = []
        scene.leave_free(scene.read_free() - 400 * MIB)
    with finish_stalled(scene, GREEDY, *steps):
        (scene.work_dir / "foreign").unlink(missing_ok=True)
        for _ in range(12):
            scene.add_result(50 * MIB)
        with restart_agent(scene) if is_restarted else nullcontext():
            scene.leave_free(LEFT_BYTES)
        assert eventually(lambda: has_reported_wait(scene))
    check_results_after_neighbor(scene)


@pytest.mark.long
def test_a_slow_volume_does_not_exempt_its_user_from_shares(scene: Scene) -> None:
    with stall_directory(leave_tree(scene, GREEDY, "volume")) as is_reached:
        assert eventually(is_reached)
        scene.wait(GREEDY, scene.consume(FILL))
        scene.add_result(1)
    scene.check_results()


@pytest.mark.long
def test_the_cleanup_continues_after_a_restart_during_a_deletion(scene: Scene) -> None:
    last = leave_tree(scene, GREEDY, "result", RESULT_MIB)
    with stall_directory(last):
        overflow(scene)
        assert not last.exists()
        scene.cluster.restart(scene.cluster.machines[1], "agent")
        overflow(scene)


@pytest.mark.long
def test_a_tree_that_grows_during_its_walk_is_no_neighbor(scene: Scene) -> None:
    with finish_stalled(scene, GREEDY, place="result"):
        script = f"sleep 5; {FILL}; mv -T large {scene.markers}/last/large"
        scene.wait(GREEDY, scene.submit(GREEDY, script))
        assert eventually(lambda: has_reported_wait(scene))
    scene.add_result(1)
    scene.check_results()


@pytest.mark.long
def test_a_neighbor_that_frees_space_does_not_hide_a_tree(scene: Scene) -> None:
    with restart_agent(scene):
        scene.leave_free(scene.read_free() - 350 * MIB)
    with finish_stalled(scene, GREEDY, "fallocate -l 400M large"):
        scene.wait(MODEST, scene.submit(MODEST, "sleep 3"))
        (scene.work_dir / "foreign").unlink()
        for _ in range(6):
            scene.add_result(50 * MIB)
        scene.wait(GREEDY, scene.submit(GREEDY, FILL))
        assert eventually(lambda: has_reported_wait(scene))
    scene.add_result(1)
    scene.check_results()


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("place", ["volume", "result"])
def test_results_outlast_a_neighbor_after_writes_that_no_walk_has_seen(
    scene: Scene, place: str, is_restarted: bool
) -> None:
    for _ in range(8):
        scene.add_result(50 * MIB)
    last = scene.markers / "last"
    last_step = f"fallocate -l 320M {last}/large; sleep 10"
    with finish_stalled(scene, GREEDY, last_step=last_step, place=place):
        script = f"sleep 5; touch {last}/large; ln -s $XDG_CACHE_HOME {scene.markers}/cache"
        scene.wait(GREEDY, scene.submit(GREEDY, script))
        with restart_agent(scene) if is_restarted else nullcontext():
            scene.leave_free(LEFT_BYTES)
    check_results_after_cleanup(scene)


@pytest.mark.long
def test_a_restart_does_not_mistake_an_old_neighbor_for_a_tree(scene: Scene) -> None:
    with finish_stalled(scene, GREEDY):
        scene.leave_free(scene.read_free() - 200 * MIB)
        scene.wait(GREEDY, scene.submit(GREEDY, f"sleep 10; {FILL}"))
        scene.cluster.restart(scene.cluster.machines[1], "agent")
    scene.add_result(1)
    scene.check_results()


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_deleted_file_that_still_counts_is_no_neighbor(
    scene: Scene, is_replaced: bool, is_restarted: bool
) -> None:
    last = leave_tree(scene, GREEDY, "result", 400)
    sandbox = last.resolve().parents[1]
    with stall_directory(last):
        target = sandbox if is_replaced else "."
        script = f"sleep 3; rm {sandbox}/large; sleep 6; {FILL}; mv large {target}/new"
        scene.wait(GREEDY, scene.submit(GREEDY, script))
        if is_restarted:
            scene.cluster.restart(scene.cluster.machines[1], "agent")
    scene.add_result(1)
    scene.check_results()


@pytest.mark.long
@pytest.mark.parametrize(
    "last_step", ["true", "sleep 5", "sleep 5; touch -c tree/a/large tree/b/large"]
)
def test_a_slow_task_that_ends_as_a_neighbor_fills_the_disk_costs_no_result(
    scene: Scene, last_step: str
) -> None:
    scene.add_result(400 * MIB)
    markers = scene.markers
    steps = [
        make_tree_script(scene, "result"),
        f"ln -s $XDG_CACHE_HOME {markers}/cache",
        f"until [ -e {markers}/go ]; do sleep 0.02; done",
        f"sleep 3; fallocate -l 320M {markers}/last/large; sleep 10; touch {markers}/written",
        f"until [ -e {markers}/end ]; do sleep 0.02; done",
        last_step,
    ]
    name = scene.submit(GREEDY, "; ".join(steps))
    assert eventually((markers / "last").exists)
    with stall_directory(markers / "last") as is_reached:
        assert eventually(is_reached)
        (markers / "go").touch()
        assert eventually((markers / "written").exists)
        scene.leave_free(LEFT_BYTES)
        (markers / "end").touch()
        scene.wait(GREEDY, name)
    check_results_after_cleanup(scene)


@pytest.mark.long
@pytest.mark.parametrize("deleted", ["large", ".cache/large"])
@pytest.mark.parametrize("depth", [1, DEPTH_MAX + 1])
def test_a_deleted_file_that_no_audit_finds_is_no_neighbor(
    scene: Scene, deleted: str, depth: int
) -> None:
    script = f"{make_tree_script(scene, 'scratch')}; fallocate -l 400M {deleted}"
    scene.wait(GREEDY, scene.submit(GREEDY, script))
    scene.wait(GREEDY, scene.submit(GREEDY, "sleep 5"))
    last = scene.markers / "last"
    sandbox = last.resolve().parents[2]
    with stall_directory(last) if depth == 1 else nullcontext():
        script = f"mkdir -p {sandbox}{'/d' * depth}; rm {sandbox}/{deleted}; sleep 8; {FILL}"
        scene.wait(GREEDY, scene.submit(GREEDY, script))
    scene.add_result(1)
    scene.check_results()


@pytest.mark.long
def test_results_outlast_a_neighbor_beside_changing_links_until_the_operator_decides(
    scene: Scene,
) -> None:
    scene.wait(GREEDY, scene.submit(GREEDY, f"fallocate -l 250M a; ln -s $PWD {scene.markers}/old"))
    scene.submit(GREEDY, f"while sleep 1; do ln {scene.markers}/old/a link; rm link; done")
    scene.leave_free(scene.read_free() - 300 * MIB)
    scene.wait(MODEST, scene.submit(MODEST, "sleep 8"))
    (scene.work_dir / "foreign").unlink()
    for _ in range(9):
        scene.add_result(50 * MIB)
    scene.wait(MODEST, scene.submit(MODEST, "sleep 20"))
    with restart_agent(scene):
        scene.leave_free(LEFT_BYTES)
    check_results_are_spared(scene)
    with restart_agent(scene):
        (scene.work_dir / "slaves/.capacity.json").unlink()
    scene.add_result(1)


@pytest.mark.long
def test_pruned_clones_do_not_undo_the_room_that_a_neighbor_has_freed(scene: Scene) -> None:
    last = leave_tree(scene, MODEST, "result")
    script = (
        f"head -c 10M /dev/zero > a; mkdir -p .cache; ln -s $PWD/.cache/1 {scene.markers}/clone;"
        " for name in $(seq 50); do cp --reflink=always a .cache/$name; done"
    )
    scene.wait(GREEDY, scene.submit(GREEDY, script))
    scene.leave_free(scene.read_free() - 300 * MIB)
    scene.wait(MODEST, scene.submit(MODEST, "sleep 12"))
    with stall_directory(last):
        (scene.work_dir / "foreign").unlink()
        for _ in range(13):
            scene.add_result(50 * MIB)
        scene.leave_free(LEFT_BYTES)
        assert eventually(lambda: not (scene.markers / "clone").exists())
    check_results_are_spared(scene)


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("place", ["result", "volume"])
def test_results_outlast_a_neighbor_that_returns_before_a_walk_ends(
    scene: Scene, place: str, is_restarted: bool
) -> None:
    last = leave_tree(scene, GREEDY, place)
    database = f"{last}/database"
    scene.submit(GREEDY, f"fallocate -l 150M {database}; while touch {database}; do sleep 1; done")
    scene.leave_free(scene.read_free() - 300 * MIB)
    scene.wait(MODEST, scene.submit(MODEST, "sleep 12"))
    with stall_directory(last):
        (scene.work_dir / "foreign").unlink()
        for _ in range(11):
            scene.add_result(50 * MIB)
        scene.wait(MODEST, scene.submit(MODEST, "sleep 4"))
        with restart_agent(scene) if is_restarted else nullcontext():
            scene.leave_free(LEFT_BYTES)
    check_results_are_spared(scene)


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
def test_results_outlast_a_neighbor_after_a_write_into_a_finished_sandbox(
    scene: Scene, is_restarted: bool
) -> None:
    for _ in range(8):
        scene.add_result(50 * MIB)
    last = leave_tree(scene, GREEDY, "result")
    with stall_directory(last):
        scene.wait(GREEDY, scene.submit(GREEDY, f"sleep 3; fallocate -l 320M {last}/new; sleep 8"))
        with restart_agent(scene) if is_restarted else nullcontext():
            scene.leave_free(LEFT_BYTES)
    check_results_are_spared(scene)


@pytest.mark.long
def test_other_programs_are_not_blamed_for_more_than_they_hold(scene: Scene) -> None:
    last = leave_tree(scene, GREEDY, "result", 500)
    with stall_directory(last):
        script = f"cd {last.resolve().parents[1]}; sleep 3; truncate -s 0 large; sleep 6; {FILL}"
        scene.wait(GREEDY, scene.submit(GREEDY, script))
    scene.add_result(1)
    scene.check_results()


def check_results_are_spared(scene: Scene) -> None:
    """Check the results once the agent has decided whether to delete some for a neighbor."""

    def has_decided() -> bool:
        return has_logged(scene, "cleanup_spares_results") or has_logged(scene, "sandboxes_deleted")

    assert eventually(has_decided)
    scene.check_results()


def check_results_after_cleanup(scene: Scene) -> None:
    """Check that a neighbor has cost neither user a result, once the large file is measured."""
    assert eventually(lambda: read_account(scene, GREEDY)["used_bytes"] > 300 * MIB)
    # The cleanup chooses its victims before it empties caches.
    cached = scene.markers / "cache/sentinel"
    cached.write_bytes(bytes(MIB))
    assert eventually(lambda: not cached.exists() or scene.read_free() > RESERVE_MIB * MIB)
    (scene.work_dir / "foreign").unlink()
    scene.add_result(1)
    scene.check_results()
    assert (scene.markers / "last/large").exists()


def check_results_after_neighbor(scene: Scene) -> None:
    assert eventually(lambda: not (scene.markers / "last").exists())  # Scratch is pruned first.
    scene.check_results()
    (scene.work_dir / "foreign").unlink()
    scene.add_result(1)
    scene.check_results()


def has_reported_wait(scene: Scene) -> bool:
    return has_logged(scene, "cleanup_waits_for_large_trees")


def has_logged(scene: Scene, event: str) -> bool:
    logs = (scene.cluster.machines[1] / "agent").glob("*log")
    return any(event in path.read_text() for path in logs)
