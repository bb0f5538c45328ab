"""Results, real images and the files of other programs compete for an agent's disk."""

import json
import threading
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Final

import psutil
import pytest

from tests.harness.agent.container_node import why_no_real_podman
from tests.harness.agent.image_registry import ImageRegistry, build_image, start_registry
from tests.harness.cluster.small_disk_scene import GREEDY, MODEST, Scene, restart_agent, start_scene
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import needs_file_system
from trimast.model.units import MIB

pytestmark = needs_file_system("ext4")

ROOM_BYTES: Final = 256 * MIB


@pytest.fixture
def registry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ImageRegistry]:
    if reason := why_no_real_podman():
        pytest.skip(reason)
    with start_registry() as registry:
        settings = tmp_path / "registries.conf"
        settings.write_text(f'[[registry]]\nlocation = "{registry.address}"\ninsecure = true\n')
        monkeypatch.setenv("CONTAINERS_REGISTRIES_CONF", str(settings))
        yield registry


@pytest.fixture
def scene(registry: ImageRegistry) -> Iterator[Scene]:
    with start_scene("ext4", has_image_store=True) as scene:
        with restart_agent(scene):
            scene.leave_free(ROOM_BYTES, "system")
            (scene.work_dir / "slaves/.capacity.json").unlink(missing_ok=True)
        yield scene


def read_account(scene: Scene, user: str) -> int:
    [agent] = json.loads(scene.cluster.run("agents", "--json"))
    return sum(use["used_bytes"] for use in agent["disk_users"] or () if use["user"] == user)


def list_pulls(image: str) -> list[psutil.Process]:
    processes = psutil.process_iter(["cmdline"])
    return [process for process in processes if image in str(process.info["cmdline"])]


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2, 3))])
def test_results_outlast_a_neighbor_that_grows_between_jobs_and_during_a_pull(
    scene: Scene, registry: ImageRegistry, seed: int
) -> None:
    def is_full_with_all_results() -> bool:
        scene.check_results(1)
        return "unknown user or program has" in scene.cluster.run("agents")

    def hold_layer(_number: int) -> bool:
        is_pulling.set()
        return may_finish.wait(300)

    random = Random(seed)
    is_pulling = threading.Event()
    may_finish = threading.Event()
    registry.admit = hold_layer
    for _ in range(4):
        scene.add_result(random.randint(45, 50) * MIB)
    scene.submit(GREEDY, "true", "--image", registry.image)
    assert eventually(is_pulling.is_set)

    scene.leave_free(random.randint(12, 15) * MIB)
    for _ in range(2):
        scene.check_results(1)
        scene.add_result(random.randint(1, 2) * MIB)
    scene.leave_free(random.randrange(MIB))
    assert eventually(is_full_with_all_results)
    with restart_agent(scene):
        scene.cluster.kill(scene.cluster.machines[0], "master")
        scene.cluster.revive(scene.cluster.machines[0], "master")
    assert eventually(lambda: "unknown user or program has" in scene.cluster.run("agents"))

    (scene.work_dir / "foreign").unlink()
    may_finish.set()
    scene.add_result(1)
    scene.check_results()


def test_old_results_make_room_for_an_image_as_it_arrives(
    scene: Scene, registry: ImageRegistry
) -> None:
    def wait_for_room(number: int) -> bool:
        previous = f"store/*/*/*/data-{number - 2}"
        return eventually(
            lambda: (
                (number < 2 or any(scene.work_dir.glob(previous))) and scene.read_free() > 15 * MIB
            )
        )

    scene.add_result(8 * MIB)
    scene.wait(GREEDY, scene.submit(GREEDY, "fallocate -l 10M result", "--count", "21"))
    registry.parts = build_image([4 * MIB] * 12)
    registry.admit = wait_for_room
    assert scene.read_free() < 48 * MIB
    name = scene.submit(GREEDY, "true", "--image", registry.image)
    scene.wait(GREEDY, name)
    assert scene.show(GREEDY, name)["failures"] == []
    scene.check_results()


@pytest.mark.parametrize("layer_count", [8, pytest.param(1, marks=pytest.mark.long)])
def test_an_image_that_is_too_large_fails_its_job_and_leaves_the_disk_free(
    scene: Scene, registry: ImageRegistry, layer_count: int
) -> None:
    scene.add_result(32 * MIB)
    registry.parts = build_image([ROOM_BYTES // layer_count] * layer_count)
    name = scene.submit(GREEDY, "true", "--image", registry.image)
    # Each of the two pulls writes most of the disk, which takes a busy machine over half a minute.
    assert eventually(lambda: scene.has_finished(GREEDY, name), within_s=240)
    [failure] = scene.show(GREEDY, name)["failures"]
    assert "the agent's disk has room for" in failure["message"]
    assert scene.read_free() > ROOM_BYTES - 40 * MIB
    scene.add_result(128 * MIB)
    scene.check_results()


@pytest.mark.long
def test_a_pull_survives_the_removal_of_a_larger_image_with_the_same_base(
    scene: Scene, registry: ImageRegistry
) -> None:
    may_finish = threading.Event()
    registry.parts = build_image([1, 2])
    registry.admit = lambda number: number < 2 or may_finish.wait(300)
    small = scene.submit(MODEST, "true", "--image", registry.image)
    assert eventually(lambda: any(scene.work_dir.glob("store/*/*/*/data-0")))

    small_parts = registry.parts
    registry.parts = small_parts | build_image([1, *[ROOM_BYTES // 8] * 8])
    registry.admit = lambda _number: True
    large = scene.submit(GREEDY, "true", "--image", registry.image)
    assert eventually(lambda: "do not fit" in scene.cluster.run("explain", "job", large))
    scene.stop_consuming(large)
    assert scene.read_free() > ROOM_BYTES - 16 * MIB

    registry.parts = small_parts
    may_finish.set()
    scene.wait(MODEST, small)
    assert scene.show(MODEST, small)["failures"] == []


def test_a_pull_dies_with_its_agent_and_its_layers_count_until_they_give_way(
    scene: Scene, registry: ImageRegistry
) -> None:
    has_finished = threading.Event()
    registry.parts = build_image([96 * MIB, MIB, MIB])
    registry.admit = lambda number: number < 3 or has_finished.wait(300)
    name = scene.submit(GREEDY, "true", "--image", registry.image)
    assert eventually(lambda: any(scene.work_dir.glob("store/*/*/*/data-1")))
    with restart_agent(scene):
        assert eventually(lambda: not list_pulls(registry.image))
    scene.stop_consuming(name)
    has_finished.set()
    assert eventually(lambda: read_account(scene, GREEDY) > 96 * MIB)
    scene.leave_free(0)
    assert eventually(lambda: scene.read_free() > 90 * MIB)
    scene.add_result(32 * MIB)
    scene.check_results()
