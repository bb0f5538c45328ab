"""Results, real images and the files of other programs compete for an agent's disk."""

import json
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil
import pytest

from tests.harness.agent.container_node import why_no_real_podman
from tests.harness.agent.image_registry import ImageRegistry, build_image, start_registry
from tests.harness.cluster.small_disk_scene import GREEDY, Scene, restart_agent, start_scene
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
        yield scene


def read_account(scene: Scene, user: str) -> int:
    [agent] = json.loads(scene.cluster.run("agents", "--json"))
    return sum(use["used_bytes"] for use in agent["disk_users"] or () if use["user"] == user)


def list_pulls(image: str) -> list[psutil.Process]:
    processes = psutil.process_iter(["cmdline"])
    return [process for process in processes if image in str(process.info["cmdline"])]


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
    old = scene.submit(GREEDY, "fallocate -l 10M result", "--count", "21")
    scene.wait(GREEDY, old)
    registry.parts = build_image([4 * MIB] * 12)
    registry.admit = wait_for_room
    assert scene.read_free() < 48 * MIB
    scene.cluster.run("job", "forget", old, user=GREEDY)
    name = scene.submit(GREEDY, "true", "--image", registry.image)
    scene.wait(GREEDY, name)
    assert scene.show(GREEDY, name)["failures"] == []
    scene.check_results()
    assert eventually(lambda: read_account(scene, GREEDY) > 48 * MIB)


def test_an_image_that_is_too_large_fails_its_job_and_leaves_the_disk_free(
    scene: Scene, registry: ImageRegistry
) -> None:
    # Root may also use the reserved blocks, and podman keeps a layer once it is complete.
    registry.parts = build_image([ROOM_BYTES + 128 * MIB])
    name = scene.submit(GREEDY, "true", "--image", registry.image)
    # Each of the three pulls writes most of the disk, which takes a busy machine half a minute.
    assert eventually(lambda: scene.has_finished(GREEDY, name), within_s=240)
    [failure] = scene.show(GREEDY, name)["failures"]
    assert "do not fit" in failure["message"]
    assert scene.read_free() > ROOM_BYTES - 40 * MIB
    scene.add_result(128 * MIB)


def test_a_pull_dies_with_its_agent(scene: Scene, registry: ImageRegistry) -> None:
    has_finished = threading.Event()
    registry.parts = build_image([MIB, MIB, MIB])
    registry.admit = lambda number: number < 3 or has_finished.wait(300)
    name = scene.submit(GREEDY, "true", "--image", registry.image)
    assert eventually(lambda: any(scene.work_dir.glob("store/*/*/*/data-1")))
    with restart_agent(scene):
        assert eventually(lambda: not list_pulls(registry.image))
    scene.stop_consuming(name)
    has_finished.set()
