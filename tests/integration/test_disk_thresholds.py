"""A writer is stopped before the disk is full, and other programs do not stop the agent."""

import sys
from collections.abc import Callable
from typing import Final

import pytest

from tests.harness.cluster.small_disk_scene import GREEDY, MODEST, Scene, start_scene
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import needs_file_system
from trimast.model.units import MIB

pytestmark = [needs_file_system("ext4"), pytest.mark.timeout(600)]

WRITER: Final = """
import os, sys, time
path, first_mib, mib_per_s = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
file = os.open(path, os.O_WRONLY | os.O_CREAT)
began_s = time.monotonic()
size = 0
while True:
    target = int((first_mib + mib_per_s * (time.monotonic() - began_s)) * 2**20) + 1
    os.posix_fallocate(file, size, target - size)
    size = target
    time.sleep(0.02)
"""
"""Grows a file at a fixed rate. It writes no data, so the image of the disk stays sparse."""
NEIGHBOR: Final = """
import os, shutil, sys, time
file = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
free_min = shutil.disk_usage(".").free
open(sys.argv[1] + "/ready", "w").close()
while not os.path.exists(sys.argv[1] + "/stop"):
    assert os.write(file, bytes(4096)) == 4096
    free_min = min(free_min, shutil.disk_usage(".").free)
    time.sleep(0.02)
os.fsync(file)
print(free_min // 2**20)
"""
"""Appends to a log, checks its writes, and prints the least free space that it has seen, in MiB."""
SIZES: Final = [
    # The ratio is the same, but the writer takes most of the small disk at once to save time.
    pytest.param(4096, 3200, 50, id="4GiB"),
    pytest.param(40 * 1024, 0, 500, id="40GiB", marks=pytest.mark.long),
]


def to_command(scene: Scene, name: str, program: str, *arguments: object) -> str:
    path = scene.directory / name
    path.write_text(program)
    return " ".join(map(str, ["exec /usr/bin/python3", path, *arguments]))


def check_writer_is_stopped(
    scene: Scene, user: str, writer: str, *options: str, then: Callable[[], None] = lambda: None
) -> None:
    neighbor = scene.submit(MODEST, to_command(scene, "neighbor.py", NEIGHBOR, scene.markers))
    assert eventually((scene.markers / "ready").exists)
    name = scene.submit(user, writer, *options)
    then()
    assert eventually(lambda: scene.has_finished(user, name), within_s=400)
    assert "out_of_disk" in scene.cluster.run("job", "attempts", name, "--json", user=user)
    (scene.markers / "stop").touch()
    scene.wait(MODEST, neighbor)
    job = scene.show(MODEST, neighbor)["job"]
    assert (job["state"], job["done_on_full_disk"]) == ("done", 0)
    free_mib = int(scene.cluster.run("logs", neighbor, user=MODEST))
    sys.stdout.write(f"At least {free_mib} MiB have stayed free.\n")
    assert free_mib > 0


@pytest.mark.parametrize(("disk_mib", "first_mib", "mib_per_s"), SIZES)
@pytest.mark.parametrize("user", [MODEST, GREEDY], ids=["one-user", "two-users"])
def test_a_writer_is_stopped_before_a_write_of_its_neighbor_fails(
    user: str, disk_mib: int, first_mib: int, mib_per_s: int
) -> None:
    with start_scene("ext4", disk_mib=disk_mib, has_default_limits=True) as scene:
        writer = to_command(scene, "writer.py", WRITER, "data", first_mib, mib_per_s)
        check_writer_is_stopped(scene, user, writer)
        scene.finish(user, "true")


@pytest.mark.parametrize(("disk_mib", "first_mib", "mib_per_s"), SIZES)
def test_a_growing_volume_costs_no_other_user_a_result(
    disk_mib: int, first_mib: int, mib_per_s: int
) -> None:
    with start_scene("ext4", disk_mib=disk_mib, has_default_limits=True) as scene:
        for _ in range(2):
            scene.add_result(8 * MIB)
        writer = to_command(scene, "writer.py", WRITER, "data/db", first_mib, mib_per_s)
        check_writer_is_stopped(scene, GREEDY, writer, "--volume", "v:data:1M")
        scene.add_result(MIB)
        waiting = scene.submit(GREEDY, "true")
        assert eventually(lambda: "mal has the most" in str(scene.show(GREEDY, waiting)))
        scene.check_results()
        scene.cluster.run("volume", "delete", "v", "--yes", user=GREEDY)
        scene.wait(GREEDY, waiting)


def test_a_writer_in_a_cache_is_found_among_newer_tasks_of_its_user() -> None:
    with start_scene("ext4", disk_mib=4096, has_default_limits=True) as scene:
        writer = to_command(scene, "writer.py", WRITER, "$XDG_CACHE_HOME/model", 3200, 50)
        sleepers = f"{scene.markers}/sleeper-*"
        waiting = f"until [ $(ls {sleepers} | wc -l) = 24 ]; do sleep 0.1; done; {writer}"

        def start_sleepers() -> None:
            command = f"touch {scene.markers}/sleeper-$TRIMAST_TASK_NUMBER; exec sleep 600"
            scene.submit(GREEDY, command, "--count", "24", "--cpus", "0.05", "--mem", "16")

        check_writer_is_stopped(scene, GREEDY, waiting, then=start_sleepers)


@pytest.mark.parametrize("disk_mib", [4096, pytest.param(40 * 1024, marks=pytest.mark.long)])
def test_the_agent_frees_what_it_can_when_another_program_fills_the_disk(disk_mib: int) -> None:
    with start_scene("ext4", disk_mib=disk_mib, has_default_limits=True) as scene:
        names = [scene.finish(MODEST, "fallocate -l 150M result; echo kept") for _ in range(3)]
        quiet = scene.consume("true")
        for name in names[1:]:
            scene.cluster.run("job", "fetch", name, str(scene.markers / name), user=MODEST)
        scene.leave_free(10 * MIB)
        assert scene.cluster.run("logs", scene.finish(MODEST, "echo hi"), user=MODEST) == "hi\n"
        assert "disk was nearly full" in scene.cluster.run("logs", names[1], user=MODEST, code=1)
        assert scene.cluster.run("logs", names[0], user=MODEST) == "kept\n"
        assert not scene.has_finished(GREEDY, quiet)


@pytest.mark.long
def test_twelve_slow_writers_do_not_fill_a_disk() -> None:
    with start_scene("ext4", disk_mib=256, has_default_limits=True) as scene:
        writer = "while :; do head -c 100K /dev/zero >> data; sleep 0.25; done"
        name = scene.submit(GREEDY, writer, "--count", "12", "--retries", "0")

        def has_stopped_several() -> bool:
            assert scene.read_free() > 0
            return scene.show(GREEDY, name)["job"]["failed"] >= 3

        assert eventually(has_stopped_several, within_s=200)
        assert "had grown most" in scene.cluster.run("job", "attempts", name, user=GREEDY)
