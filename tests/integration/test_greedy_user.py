"""One user consumes an agent's bytes, inodes and memory, and another user loses nothing.

The ways of consuming follow each other in a random order on one agent, so each meets what the
earlier ones have left. Every load stops at the size of the small disk, even if no limit works.
"""

import io
import os
import re
import signal
import tarfile
import tempfile
import zipfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import pytest

from tests.harness.cluster.small_disk_scene import (
    DISK_INODES,
    DISK_MIB,
    GREEDY,
    MODEST,
    Scene,
    restart_agent,
    start_scene,
)
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import needs_file_system
from tests.harness.faults.small_disks import needs_small_disks
from tests.harness.host_features import AS_IN_A_CONTAINER
from trimast.model.units import MIB

pytestmark = needs_small_disks

STEPS: Final = 32
"""A job fills the disk in this many steps."""
STEP_BYTES: Final = DISK_MIB * MIB // STEPS
STEP_INODES: Final = DISK_INODES // STEPS
GRADUAL_PAUSE_S: Final = 0.1
MEMORY_GROWTH_MAX: Final = 1.5
NAMED_LIMIT: Final = re.compile("disk|space|inode|memory|limit|share|more than|_max")

_WRITE: Final = f"head -c {STEP_BYTES} /dev/zero"
PLACES: Final = {
    "sandbox": ".",
    "volume": "data",
    "cache": "$XDG_CACHE_HOME",
    "tmp": "/tmp",
    "var-tmp": "/var/tmp",
    "shm": "/dev/shm",
}
SHAPES: Final = {
    "files": f"{_WRITE} > $step",
    "preallocated": f"touch $step; fallocate --keep-size -l {STEP_BYTES} $step",
    "sparse": f"truncate -s {2 * STEP_BYTES} $step; {_WRITE} >> $step",
    "wide": f"seq -f $step-%g {STEP_INODES} | xargs touch",
}
"""The shell command for one step of each kind of growth."""


def repeat(step: str, pause_s: float = 0) -> str:
    return f"for step in $(seq {STEPS}); do {step}; sleep {pause_s}; done 2> /dev/null"


def grow(place: str, shape: str, scene: Scene, random: Random) -> str:
    pause_s = random.choice([0, GRADUAL_PAUSE_S])
    options = []
    if place == "volume":
        options = ["--volume", "v:data:1M"]
    elif place == "shm":
        options = ["--memory", "32M"]
    enter = f"cd $(mktemp -d -p {PLACES[place]})"
    return scene.consume(f"{enter}; {repeat(SHAPES[shape], pause_s)}", *options)


def print_output(scene: Scene, random: Random) -> str:
    stream = random.choice([1, 2])
    return scene.consume(f"head -c {DISK_MIB}M /dev/zero | tr '\\0' x >&{stream}")


def allocate_memory(scene: Scene, _random: Random) -> str:
    return scene.consume(f"dd if=/dev/zero of=/dev/null bs={DISK_MIB}M count=1", "--memory", "32M")


def leave_outputs(scene: Scene, random: Random) -> str:
    step = SHAPES[random.choice(["files", "sparse", "wide"])]
    name = scene.submit(GREEDY, f"mkdir out; cd out; {repeat(step)}", "--outputs", "out")
    scene.wait(GREEDY, name)
    return name


def run_small_jobs(scene: Scene, random: Random) -> str:
    step = SHAPES[random.choice(["files", "wide"])]
    name = scene.submit(GREEDY, f"step=1; {step}; true", "--count", str(STEPS))

    def is_refused() -> bool:
        return "short of disk space" in scene.cluster.run("explain", "job", name, user=GREEDY)

    assert eventually(lambda: scene.has_finished(GREEDY, name) or is_refused())
    return name


def copy_inputs(scene: Scene, _random: Random) -> str:
    source = scene.submit(GREEDY, f"head -c {DISK_MIB // 8}M /dev/zero > part")
    scene.wait(GREEDY, source)
    name = scene.submit(GREEDY, "sleep 1", "--input-from", source, "--count", "8")
    scene.wait(GREEDY, name)
    return name


def unpack(paths: Sequence[str], file_bytes: int, scene: Scene, random: Random) -> str:
    archive_path = scene.directory / "archives" / f"{random.getrandbits(32)}.tar.gz"
    with tarfile.open(archive_path, "w:gz", compresslevel=1) as archive:
        for path in paths:
            member = tarfile.TarInfo(path)
            member.size = file_bytes
            archive.addfile(member, io.BytesIO(bytes(file_bytes)))
    return scene.consume("true", "--uri", archive_path.as_uri())


def upload_files(scene: Scene, _random: Random) -> str:
    with tempfile.TemporaryDirectory() as directory:
        for step in range(STEPS):
            Path(directory, str(step)).write_bytes(bytes([step]) * STEP_BYTES)
        return scene.consume("true", "--file", directory)


def build_environment(scene: Scene, _random: Random) -> str:
    wheel_path = scene.directory / "large-1-py3-none-any.whl"
    metadata = {
        "METADATA": "Metadata-Version: 2.1\nName: large\nVersion: 1\n",
        "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "RECORD": "",
    }
    with zipfile.ZipFile(wheel_path, "w", zipfile.ZIP_DEFLATED) as wheel:
        for file_name, text in metadata.items():
            wheel.writestr(f"large-1.dist-info/{file_name}", text)
        for step in range(STEPS):
            wheel.writestr(f"large/{step}", bytes(STEP_BYTES))
    return scene.consume("true", "--requirements", str(wheel_path), "--python-version", ">=3.8")


_DEEP_PATH: Final = "/".join(["d" * 60] * 60)
WAYS: Final[dict[str, Callable[[Scene, Random], str]]] = {
    **{f"{place}-{shape}": partial(grow, place, shape) for place in PLACES for shape in SHAPES},
    "sandbox-deep": lambda scene, _: scene.consume(repeat(f"mkdir -p $step/{'d/' * STEP_INODES}")),
    "output": print_output,
    "memory": allocate_memory,
    "outputs": leave_outputs,
    "small-jobs": run_small_jobs,
    "inputs": copy_inputs,
    "uploads": upload_files,
    "environment": build_environment,
    "archive-large": partial(unpack, [str(n) for n in range(STEPS)], STEP_BYTES),
    "archive-wide": partial(unpack, [str(n) for n in range(DISK_INODES)], 0),
    "archive-deep": partial(unpack, [f"{n}/{_DEEP_PATH}" for n in range(DISK_INODES // 80)], 0),
}
"""Each function lets the greedy user consume something, and returns the name of the job."""


@pytest.fixture
def privileges() -> tuple[str, ...]:
    """The command that limits the agent. A test can override this with a parameter."""
    return ()


@pytest.fixture
def scene(request: pytest.FixtureRequest, privileges: tuple[str, ...]) -> Iterator[Scene]:
    """A cluster whose agent has a tmpfs, or the file system that the parameter names."""
    with start_scene(getattr(request, "param", ""), privileges) as scene:
        yield scene


def check_way(scene: Scene, way: str, random: Random) -> None:
    name = WAYS[way](scene, random)
    if way.startswith("volume"):  # It can take this small disk between two readings, and stays.
        scene.wait_for_cleanup()
        scene.stop_consuming(name)
    scene.add_result(random.randrange(1, 4096))
    scene.check_results(1)
    scene.stop_consuming(name)
    # This also notices a job that has failed before it could consume anything.
    for failure in scene.show(GREEDY, name)["failures"]:
        assert NAMED_LIMIT.search(failure["message"])
    scene.cluster.run("job", "forget", "--older-than", "0s", user=GREEDY)


def check_ways(scene: Scene, ways: Sequence[str], random: Random) -> None:
    for _ in range(3):
        scene.add_result(MIB)
    service = scene.submit(MODEST, "exec sleep 3600")
    scene.check_results()
    memory_before_kib = scene.read_peak_memory_kib()

    ways = random.sample(ways, len(ways))
    for count, way in enumerate(ways, 1):
        try:
            check_way(scene, way, random)
            assert not scene.has_finished(MODEST, service)
            assert scene.read_peak_memory_kib() <= MEMORY_GROWTH_MAX * memory_before_kib
        except AssertionError as error:
            error.add_note(f"The greedy user has run: {ways[:count]}")
            raise
    scene.check_results()


@pytest.mark.timeout(400)
def test_a_sample_of_greedy_jobs_costs_another_user_nothing(scene: Scene) -> None:
    check_ways(scene, ["volume-files", "archive-deep", "tmp-wide"], Random(0))


@pytest.mark.parametrize("privileges", [AS_IN_A_CONTAINER])
def test_an_agent_in_a_container_passes_files_after_it_has_acted_as_a_user(scene: Scene) -> None:
    running = scene.consume("true")
    scene.wait_for_cleanup()  # By then, the agent has inspected that task.
    command = ("sh", "-c", "echo piped > /dev/stdout")
    output = scene.cluster.run("task", "exec", f"{running}.0", "--", *command, user=GREEDY)
    assert output == "piped\n"
    name = unpack(["large"], 80 * MIB, scene, Random(0))
    assert scene.show(GREEDY, name)["failures"] == []


def test_a_command_runs_in_a_task_while_the_disk_has_no_inodes(scene: Scene) -> None:
    name = scene.submit(MODEST, f"touch {scene.markers}/ready; exec sleep 600")
    assert eventually((scene.markers / "ready").exists)
    with pytest.raises(OSError, match="No space"):
        create_files(scene.work_dir, DISK_INODES)
    output = scene.cluster.run("task", "exec", f"{name}.0", "--", "echo", "piped", user=MODEST)
    assert output == "piped\n"


def create_files(directory: Path, count: int) -> None:
    for number in range(count):
        (directory / f"foreign-{number}").touch()


@contextmanager
def pause_process(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def pause_agent(scene: Scene) -> AbstractContextManager[None]:
    return pause_process(scene.cluster.pid(scene.cluster.machines[1], "agent"))


def wait_for_marker(path: Path) -> str:
    return f"until [ -e {path} ]; do sleep 0.02; done"


@pytest.mark.parametrize(
    ("absence", "is_deleted"),
    [
        (pause_agent, False),
        (pause_agent, True),
        (restart_agent, True),
    ],
)
def test_an_attempt_that_has_met_a_full_disk_is_repeated(
    scene: Scene, absence: Callable[[Scene], AbstractContextManager[None]], is_deleted: bool
) -> None:
    markers = scene.markers
    steps = {"fails": "echo whole", "ignores": "echo whole; true", "computes": "true"}
    names = {}
    for kind, step in steps.items():
        wait = f"touch {markers}/{kind}; {wait_for_marker(markers / 'full')}"
        names[kind] = scene.submit(MODEST, f"trap 'rm {markers}/{kind}' EXIT; {wait}; {step}")
    assert eventually(lambda: all((markers / kind).exists() for kind in steps))
    wait = f"touch {markers}/ready; {wait_for_marker(markers / 'go')}"
    fill = f"head -c {DISK_MIB}M /dev/zero > data; touch {markers}/full"
    delete = f"{wait_for_marker(markers / 'delete')}; rm data {markers}/ready; exec sleep 600"
    greedy = scene.submit(GREEDY, f"sleep 0.5; {wait}; {fill}; {delete}")
    assert eventually((markers / "ready").exists)
    assert eventually(lambda: "none on 1 shared agent" in scene.cluster.run("status", user=MODEST))

    # Without the agent, the writer is faster than every measurement.
    with absence(scene):
        (markers / "go").touch()
        assert eventually(lambda: not any((markers / kind).exists() for kind in steps))
        if is_deleted:
            (markers / "delete").touch()
            assert eventually(lambda: not (markers / "ready").exists())

    for kind, name in names.items():
        scene.wait(MODEST, name)
        assert scene.show(MODEST, name)["job"]["state"] == "done"
        attempts = scene.cluster.run("job", "attempts", name, "--json", user=MODEST)
        assert "writes may have failed" in attempts
        output = scene.cluster.run("logs", name, user=MODEST)
        assert output == ("" if kind == "computes" else "whole\n")
    if not is_deleted:
        scene.wait(GREEDY, greedy)
        assert scene.show(GREEDY, greedy)["job"]["state"] == "failed"


def test_an_agent_recovers_from_a_disk_that_a_task_and_a_neighbor_filled_in_its_absence(
    scene: Scene,
) -> None:
    markers = scene.markers
    scene.finish(MODEST, "head -c 48M /dev/zero > result")
    wait = f"touch {markers}/ready; {wait_for_marker(markers / 'go')}"
    fill = f"[ -e {markers}/full ] || head -c {DISK_MIB}M /dev/zero > data; touch {markers}/full"
    scene.submit(MODEST, f"{wait}; {fill}")
    assert eventually((markers / "ready").exists)
    with restart_agent(scene):
        (scene.work_dir / "foreign").write_bytes(bytes(48 * MIB))
        (markers / "go").touch()
        assert eventually((markers / "full").exists)
    scene.add_result(1)


@needs_file_system("xfs")
@pytest.mark.parametrize("scene", ["xfs"], indirect=True)
def test_a_write_that_xfs_refuses_despite_free_space_is_noticed(scene: Scene) -> None:
    preallocate = f"fallocate -l $(($(df --output=avail -B1 . | tail -1) - {3 * MIB})) data"
    markers = scene.markers
    wait = f"touch {markers}/ready; {wait_for_marker(markers / 'go')}"
    write = f"dd if=/dev/zero of=result bs=16M count=1; rm {markers}/ready"
    name = scene.submit(GREEDY, f"{wait}; {preallocate}; {write}")
    assert eventually((markers / "ready").exists)
    with pause_agent(scene):  # Otherwise it would stop the task for its growth.
        (markers / "go").touch()
        assert eventually(lambda: not (markers / "ready").exists())
    list_attempts = partial(scene.cluster.run, "job", "attempts", name, "--json", user=GREEDY)
    assert eventually(lambda: "writes may have failed" in list_attempts())


def copy_large_input(scene: Scene, _random: Random) -> str:
    source = scene.submit(GREEDY, f"truncate -s {DISK_MIB}M part")
    scene.wait(GREEDY, source)
    return scene.submit(GREEDY, "true", "--input-from", source)


@pytest.mark.parametrize(
    "way",
    [
        copy_large_input,
        pytest.param(upload_files, marks=pytest.mark.long),
        pytest.param(build_environment, marks=pytest.mark.long),
        pytest.param(WAYS["archive-wide"], marks=pytest.mark.long),
    ],
)
def test_input_that_can_never_fit_fails_once(
    scene: Scene, way: Callable[[Scene, Random], str]
) -> None:
    (scene.work_dir / "foreign").write_bytes(bytes(DISK_MIB * MIB // 4))
    name = way(scene, Random(0))
    scene.wait(GREEDY, name)
    [failure] = scene.show(GREEDY, name)["failures"]
    assert "do not fit on the agent's disk" in failure["message"]
    scene.add_result(MIB)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", [1, 2])
def test_no_greedy_job_costs_another_user_anything(scene: Scene, seed: int) -> None:
    check_ways(scene, list(WAYS), Random(seed))


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("privileges", [AS_IN_A_CONTAINER])
def test_no_greedy_job_harms_another_user_of_an_agent_in_a_container(scene: Scene) -> None:
    # Such an agent cannot mount or limit memory, so these ways would load the machine instead.
    ways = [way for way in WAYS if not way.startswith(("tmp", "var-tmp", "shm", "memory"))]
    check_ways(scene, ways, Random(3))
