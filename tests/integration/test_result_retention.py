"""Smaller users keep their results when several users each hold a large part of a disk."""

from collections.abc import Iterator
from random import Random

import pytest

from tests.harness.cluster.small_disk_scene import GREEDY, MODEST, Scene, restart_agent, start_scene
from tests.harness.conditions import eventually
from tests.harness.faults.small_disks import needs_small_disks
from trimast.model.units import MIB

pytestmark = needs_small_disks


@pytest.fixture
def scene() -> Iterator[Scene]:
    with start_scene() as scene:
        yield scene


def leave_result(scene: Scene, size_bytes: int, user: str = GREEDY) -> str:
    return scene.finish(user, f"fallocate -l {size_bytes} result")


def test_the_largest_user_pays_alone_for_what_they_add(scene: Scene) -> None:
    scene.add_result(58 * MIB)
    for size_mib in (2, 2, 44):
        leave_result(scene, size_mib * MIB)
    scene.wait_for_cleanup()
    leave_result(scene, 12 * MIB)
    scene.wait_for_cleanup()
    scene.check_results()
    assert scene.read_free() > 20 * MIB


def test_a_result_stays_while_a_larger_volume_is_within_its_share(scene: Scene) -> None:
    holder = scene.consume(f"fallocate -l {90 * MIB} data/db", "--volume", "v:data:1M")
    scene.add_result(MIB)
    scene.wait_for_cleanup()
    scene.add_result(scene.read_free() - 4 * MIB)
    scene.wait_for_cleanup()
    scene.check_results()
    assert not scene.has_finished(GREEDY, holder)


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2, 3))])
def test_a_larger_task_is_stopped_before_a_smaller_user_loses_a_result(
    scene: Scene, seed: int
) -> None:
    random = Random(seed)
    holder = scene.consume(f"fallocate -l {random.randint(75, 100) * MIB} scratch")
    scene.add_result(MIB)
    scene.wait_for_cleanup()
    scene.add_result(scene.read_free() - random.randint(3 * MIB, 5 * MIB))
    scene.wait_for_cleanup()
    if seed % 2:
        with restart_agent(scene):
            scene.cluster.kill(scene.cluster.machines[0], "master")
        scene.cluster.revive(scene.cluster.machines[0], "master")
        scene.add_result(1)
    scene.add_result(scene.read_free() - MIB)
    scene.wait(GREEDY, holder)
    assert "exceeds their share" in scene.show(GREEDY, holder)["failures"][0]["message"]
    scene.wait_for_cleanup()
    scene.check_results()


@pytest.mark.long
def test_new_results_take_nothing_from_a_larger_unfinished_job(scene: Scene) -> None:
    script = f"[ $TRIMAST_TASK_NUMBER = 10 ] && exec sleep 600; fallocate -l {10 * MIB} part"
    scene.submit(GREEDY, script, "--count", "11")
    assert eventually(lambda: scene.read_free() < 28 * MIB)
    for free_mib in (12, 4):
        scene.wait_for_cleanup()
        leave_result(scene, scene.read_free() - free_mib * MIB, MODEST)
    assert eventually(lambda: scene.read_free() > 10 * MIB)
    assert len(list(scene.work_dir.rglob("part"))) == 10


def test_beside_a_volume_that_cannot_give_way_new_results_replace_old_ones(scene: Scene) -> None:
    scene.consume(f"fallocate -l {100 * MIB} data/db", "--volume", "v:data:1M")
    scene.add_result(MIB)
    scene.cluster.log_in("ann", "developer")
    scene.wait_for_cleanup()
    oldest = leave_result(scene, scene.read_free() - 4 * MIB, "ann")
    leave_result(scene, 3 * MIB, "ann")
    assert eventually(lambda: scene.read_free() > 10 * MIB)
    assert "disk was nearly full" in scene.cluster.run("logs", oldest, user="ann", code=1)
    scene.add_result(MIB)
    scene.check_results()


def test_a_job_that_is_larger_than_the_room_beside_a_volume_learns_why_it_failed(
    scene: Scene,
) -> None:
    scene.consume(f"fallocate -l {100 * MIB} data/db", "--volume", "v:data:1M")
    scene.add_result(MIB)
    name = scene.submit(MODEST, "head -c 30M /dev/zero > result")
    scene.wait(MODEST, name)
    assert "disk was full" in scene.cluster.run("job", "show", name, user=MODEST)
