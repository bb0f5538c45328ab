"""Clones, hard links and changes of old results neither block an agent nor cost any result."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import nullcontext
from functools import partial
from itertools import repeat
from pathlib import Path
from random import Random
from typing import Final

import pytest

from tests.harness.cluster.small_disk_scene import GREEDY, MODEST, Scene, restart_agent, start_scene
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import needs_file_system
from trimast.model.units import MIB

pytestmark = needs_file_system("xfs")

LEFT_BYTES: Final = 12 * MIB
"""With this much free, the agent is full, although no write fails."""
_CLONE: Final = "cp --reflink=always"
_SPLIT: Final = f"seq 0 {4 * MIB} $0 | xargs -I@ fallocate --punch-hole -o @ -l 4096 $1"
"""XFS reserves the size of each extent while cloning it, which could briefly fill this disk."""
_WRITE: Final = f"sh -c 'truncate -s $0 $1 && head -c $0 /dev/zero 1<> $1 && {_SPLIT}' $size"
"""The size is set first, since XFS would also preallocate beyond the end of a growing file."""
_PAIR: Final = f"{_WRITE} a; {_CLONE} a b"
_FILL: Final = f"fallocate -l $(($(df --output=avail -B1 . | tail -1) - {LEFT_BYTES})) filler"
CHANGES: Final = {
    "deleted": (_PAIR, "rm b"),
    "kept": (_PAIR, "true"),
    "unshared": (f"{_WRITE} a", "true"),
    "overwritten": (_PAIR, "dd if=/dev/zero of=b bs=1M count=100 conv=notrunc,fsync"),
    "replaced": (f"{_PAIR}; {_CLONE} a c", f"rm b c; {_WRITE} b; {_CLONE} b c"),
    "open": (f"{_PAIR}; exec 3< b; rm b", "exec 3<&-"),
    "in-volume": (f"{_WRITE} a; {_CLONE} a data/b", "rm data/b"),
    "in-cache": (f"{_WRITE} a; {_CLONE} a $XDG_CACHE_HOME/b", "rm $XDG_CACHE_HOME/b"),
    "linked": (f"{_WRITE} a; ln a data/b", "rm data/b"),
    "of-foreign-file": (f"{_CLONE} $dataset a; {_CLONE} a b", "rm a b"),
    "link-to-foreign-file": ("ln $dataset a; ln a b", "rm a b"),
    "of-old-result": (f"{_CLONE} $old/result a", "rm a"),
    "old-result-deleted": ("rm $old/result", "true"),
    "old-result-grows": ("true", "cd $old"),
}
"""What a task does while the disk has room, and what it does just before the disk is filled."""
SAMPLED_CHANGES: Final = [
    pytest.param(name, marks=() if name == "deleted" else pytest.mark.long) for name in CHANGES
]
with_links_and_clones = pytest.mark.parametrize("command", ["ln", _CLONE], ids=["link", "clone"])


@pytest.fixture
def reserve_mib() -> int:
    return 64


@pytest.fixture
def scene(reserve_mib: int) -> Iterator[Scene]:
    with start_scene("xfs", reserve_mib=reserve_mib) as scene:
        yield scene


def write_dataset(path: Path, size_bytes: int) -> None:
    subprocess.run(["sh", "-c", f"size={size_bytes}; {_WRITE} {path}"], check=True)
    path.chmod(0o666)  # Linux permits hard links only to writable files.


def start_change(scene: Scene, change: str, last_step: str) -> str:
    """Return the name of a job that waits between the two steps of a change."""
    size_bytes = Random(change).randint(110, 140) * MIB
    dataset = scene.work_dir / "dataset"
    write_dataset(dataset, size_bytes)
    markers = scene.markers
    for _ in range(3):
        script = f"size={size_bytes}; {_WRITE} result; pwd > {markers}/old"
        scene.wait(GREEDY, scene.submit(GREEDY, script))
    before, after = CHANGES[change]
    variables = f"size={size_bytes}; dataset={dataset}; old=$(cat {markers}/old)"
    return start_steps(scene, f"{variables}; {before}", f"{after}; {last_step}")


def start_steps(scene: Scene, before: str, after: str, user: str = GREEDY) -> str:
    """Return the name of a job that has run one script, and waits for `finish_change`."""
    markers = scene.markers
    steps = [
        "set -e",
        f"sleep 2; {before}; sleep 5; touch {markers}/ready",  # The agent gets used to each state.
        f"until [ -e {markers}/go ]; do sleep 0.02; done",
        f"{after}; rm {markers}/ready",
    ]
    name = scene.submit(user, "; ".join(steps), "--volume", f"{user}:data:1M")
    assert eventually((markers / "ready").exists), scene.show(user, name)["failures"]
    return name


def is_neighbor_blamed(scene: Scene) -> bool:
    return "unknown user or program has" in scene.cluster.run("agents")


def has_at_most(count: int, paths: list[Path]) -> bool:
    return sum(path.exists() for path in paths) <= count


def finish_change(scene: Scene, name: str, user: str = GREEDY) -> None:
    (scene.markers / "go").touch()
    ready = scene.markers / "ready"
    assert eventually(lambda: not ready.exists() or scene.has_finished(user, name))


@pytest.mark.parametrize("is_agent_down", [pytest.param(False, marks=pytest.mark.long), True])
@pytest.mark.parametrize("change", SAMPLED_CHANGES)
def test_a_greedy_user_with_shared_blocks_blocks_no_other_user(
    scene: Scene, change: str, is_agent_down: bool
) -> None:
    scene.add_result(8 * MIB)
    name = start_change(scene, change, _FILL)
    with restart_agent(scene) if is_agent_down else nullcontext():
        finish_change(scene, name)
    scene.wait(GREEDY, name)
    scene.add_result(1)
    scene.check_results()


@pytest.mark.parametrize("change", SAMPLED_CHANGES)
def test_results_with_shared_blocks_outlast_a_neighbor(scene: Scene, change: str) -> None:
    name = start_change(scene, change, "true")
    results = set(scene.work_dir.rglob("result"))
    with restart_agent(scene):
        finish_change(scene, name)
        scene.leave_free(LEFT_BYTES)
    scene.wait(GREEDY, name)
    assert eventually(lambda: is_neighbor_blamed(scene))
    [agent] = json.loads(scene.cluster.run("agents", "--json"))
    assert all(use["used_inodes"] < 1000 for use in agent["disk_users"])
    (scene.work_dir / "foreign").unlink()
    scene.add_result(1)
    assert results < set(scene.work_dir.rglob("result"))


@pytest.mark.long
@pytest.mark.parametrize(
    "step",
    ["mv $old/result .", f"{_CLONE} $dataset copy", "ln $dataset link; sleep 8; rm link"],
    ids=["move", "clone", "link"],
)
@pytest.mark.parametrize("reserve_mib", [128])  # Then new data would cause a deletion.
def test_a_step_that_takes_no_space_costs_no_result_beside_a_neighbor(
    scene: Scene, step: str
) -> None:
    # XFS briefly reserves several MiB. Closer to a full disk, that would repeat the running task.
    left_bytes = 4 * LEFT_BYTES
    scene.add_result(1)
    name = start_change(scene, "unshared", f"{step}; sleep 8")
    result_count = len(list(scene.work_dir.rglob("result")))
    scene.leave_free(left_bytes)
    assert eventually(lambda: is_neighbor_blamed(scene))
    finish_change(scene, name)
    scene.wait(GREEDY, name)
    attempts = scene.cluster.run("job", "attempts", name, user=GREEDY)
    assert not scene.show(GREEDY, name)["failures"], attempts
    assert "lost" not in attempts
    # The cleanup chooses its victims before it empties caches, and first measures the sandbox.
    [cache] = scene.work_dir.glob(f"caches/{GREEDY}.*/cache")
    cached = cache / "sentinel"
    for _ in range(3):
        cached.write_bytes(bytes(MIB))
        assert eventually(lambda: not cached.exists() or scene.read_free() > 2 * left_bytes)
    assert len(list(scene.work_dir.rglob("result"))) == result_count


@pytest.mark.long
@with_links_and_clones
@pytest.mark.parametrize("shard", ["0", "{}"], ids=["same", "own"])
def test_an_array_that_shares_foreign_files_costs_no_result(
    scene: Scene, command: str, shard: str
) -> None:
    for number in range(3):
        write_dataset(scene.work_dir / f"shard-{number}", 120 * MIB)
    for _ in range(4):
        scene.add_result(100 * MIB)
    scene.wait(GREEDY, scene.submit(GREEDY, "fallocate -l 10M result; sleep 3"))
    results = set(scene.work_dir.rglob("result"))
    scene.leave_free(75 * MIB)
    script = f"sleep 10; {command} {scene.work_dir}/shard-{shard} input"
    scene.wait(GREEDY, scene.submit(GREEDY, script, "--count", "3"))
    assert len(list(scene.work_dir.rglob("input"))) >= 3
    run_idle_job(scene)
    with restart_agent(scene):
        assert all(map(Path.exists, results))
    run_idle_job(scene)
    assert all(map(Path.exists, results))


def share_dataset(scene: Scene, random: Random, command: str, names: str = "a") -> None:
    """Let an array of any user link or clone the data set, and sometimes kill the agent."""
    user = random.choice([GREEDY, MODEST])
    copy = f"for name in {names}; do {command} {scene.work_dir}/dataset $name; done"
    script = f"set -e; {copy}; sleep {random.choice([0, 3])}"
    name = scene.submit(user, script, "--count", str(random.randint(2, 4)))
    if random.random() < 0.3:
        with restart_agent(scene):
            pass
    scene.wait(user, name)
    assert scene.show(user, name)["job"]["state"] == "done"


def run_idle_job(scene: Scene) -> None:
    """Run a job during several rounds of the cleanup, since a busy agent measures more often."""
    gate = scene.markers / "idle"
    name = scene.submit(MODEST, f"touch {gate}; while [ -e {gate} ]; do sleep 0.1; done")
    assert eventually(gate.exists)
    scene.wait_for_cleanup()
    gate.unlink()
    scene.wait(MODEST, name)


@pytest.mark.long
@with_links_and_clones
@pytest.mark.parametrize("names", ["a", "a b"], ids=["once", "twice"])
@pytest.mark.parametrize("reserve_mib", [16])
def test_sharing_a_foreign_file_does_not_raise_the_headroom(
    scene: Scene, command: str, names: str
) -> None:
    random = Random(command + names)
    write_dataset(scene.work_dir / "dataset", random.randint(500, 600) * MIB)
    for _ in range(3):
        scene.add_result(random.randint(30, 50) * MIB)
    scene.leave_free(60 * MIB)
    run_idle_job(scene)
    for _ in range(3):
        share_dataset(scene, random, command, names)
        scene.add_result(random.randint(1, 3) * MIB)
    run_idle_job(scene)
    scene.check_all_output()


@pytest.mark.long
@with_links_and_clones
@pytest.mark.parametrize("is_pipeline", [False, True])
@pytest.mark.parametrize("reserve_mib", [4])
def test_results_with_two_names_keep_the_headroom(
    scene: Scene, command: str, is_pipeline: bool
) -> None:
    old = scene.markers / "old"
    delay_s = 0 if command == "ln" else 1.5  # An earlier clone looks like that of a data set.
    steps = [
        f"{command} $(cat {old})/a input; size={40 * MIB}; {_WRITE} a; pwd > {old}",
        f"sleep {delay_s}; {command} $(cat {old})/a b",
    ]
    scripts = steps if is_pipeline else ["; ".join(steps)]
    for _ in range(scene.read_free() // (40 * MIB) + 3):
        for script in scripts:
            scene.wait(GREEDY, scene.submit(GREEDY, script))
        assert eventually(lambda: scene.read_free() > 70 * MIB)


@pytest.mark.long
@pytest.mark.parametrize("option", ["--link", "--reflink"])
@pytest.mark.parametrize("reserve_mib", [16])
def test_the_end_of_a_backup_costs_no_result_beside_a_neighbor(scene: Scene, option: str) -> None:
    for _ in range(7):
        scene.add_result(100 * MIB)
    run_idle_job(scene)
    backup = scene.work_dir / "backup"
    with restart_agent(scene):
        subprocess.run(["cp", "-a", option, scene.work_dir / "slaves", backup], check=True)
    run_idle_job(scene)
    scene.leave_free(40 * MIB)
    run_idle_job(scene)
    with restart_agent(scene):
        shutil.rmtree(backup)
    run_idle_job(scene)
    scene.check_all_output()


@pytest.mark.long
@with_links_and_clones
@pytest.mark.parametrize("reserve_mib", [128])
def test_sharing_the_file_that_caused_a_shortage_costs_no_result(
    scene: Scene, command: str
) -> None:
    scene.add_result(400 * MIB)
    run_idle_job(scene)
    with restart_agent(scene):
        write_dataset(scene.work_dir / "dataset", scene.read_free() - 80 * MIB)
    run_idle_job(scene)
    scene.wait(GREEDY, scene.submit(GREEDY, f"{command} {scene.work_dir}/dataset a; sleep 5"))
    share_dataset(scene, Random(command), command)
    run_idle_job(scene)
    scene.check_all_output()


@pytest.mark.long
@with_links_and_clones
@pytest.mark.parametrize("reserve_mib", [128])
def test_further_clones_do_not_hide_a_neighbor_that_keeps_writing(
    scene: Scene, command: str
) -> None:
    write_dataset(scene.work_dir / "dataset", 200 * MIB)
    scene.add_result(350 * MIB)
    for free_mib in (210, 180):  # The agent also counts its ballast of 64 MiB as free.
        scene.leave_free(free_mib * MIB)
        run_idle_job(scene)
    share_dataset(scene, Random(command), command)
    run_idle_job(scene)
    for free_mib in range(170, 80, -10):
        scene.leave_free(free_mib * MIB)
        scene.wait(GREEDY, scene.submit(GREEDY, f"{command} {scene.work_dir}/dataset a"))
    run_idle_job(scene)
    scene.check_all_output()


@pytest.mark.long
@with_links_and_clones
@pytest.mark.parametrize("reserve_mib", [128])
def test_sharing_files_as_a_neighbor_writes_them_costs_no_result(
    scene: Scene, command: str
) -> None:
    scene.add_result(500 * MIB)
    scene.leave_free(210 * MIB)
    run_idle_job(scene)
    random = Random(command)
    dataset = scene.work_dir / "dataset"
    for number in range(4):
        write_dataset(dataset, random.randint(24, 28) * MIB)
        share_dataset(scene, random, command)
        dataset.rename(f"{dataset}-{number}")
    run_idle_job(scene)
    scene.check_all_output()


@pytest.mark.long
@with_links_and_clones
def test_a_greedy_user_pays_for_a_file_that_looks_like_a_data_set(
    scene: Scene, command: str
) -> None:
    scene.add_result(8 * MIB)
    other = scene.markers / "other"
    helper = scene.consume(f"pwd > {other}")
    write = f"size={scene.read_free() - 2 * LEFT_BYTES}; {_WRITE} a; {command} a $(cat {other})/b"
    name = start_steps(scene, "true", write)
    with restart_agent(scene):
        finish_change(scene, name)
    scene.wait(GREEDY, name)
    scene.stop_consuming(helper)
    assert eventually(lambda: scene.read_free() > 200 * MIB)
    scene.add_result(1)
    scene.check_results()


@pytest.mark.long
@pytest.mark.parametrize("reserve_mib", [128])
def test_keeping_a_clone_in_a_checkpoint_and_a_volume_costs_no_result(scene: Scene) -> None:
    dataset = scene.work_dir / "dataset"
    write_dataset(dataset, 100 * MIB)
    scene.add_result(400 * MIB)
    scene.leave_free(200 * MIB)
    gate = scene.markers / "gate"
    wait = f"mkdir state; until [ -e {gate} ]; do sleep 0.02; done"
    script = f"{wait}; {_CLONE} {dataset} state; rm {gate}; trap 'exit 0' TERM; sleep 600 & wait"
    name = scene.submit(GREEDY, script, "--checkpoint=state")
    run_idle_job(scene)
    with restart_agent(scene):
        scene.leave_free(110 * MIB)
        gate.touch()
        assert eventually(lambda: not gate.exists())
    run_idle_job(scene)
    scene.stop_consuming(name)
    run_idle_job(scene)
    scene.wait(GREEDY, scene.submit(GREEDY, f"{_CLONE} {dataset} data", "--volume", "v:data:1M"))
    run_idle_job(scene)
    scene.check_results()


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))]
)
@pytest.mark.parametrize("reserve_mib", [16])
@pytest.mark.timeout(300)
def test_data_of_unknown_origin_costs_only_the_oldest_results_of_the_largest_user(
    scene: Scene, seed: int
) -> None:
    random = Random(seed)
    for _ in range(3):
        scene.add_result(random.randint(10, 30) * MIB)
    sandboxes: dict[str, Path] = {}
    for _ in range(6):
        name = scene.submit(GREEDY, f"fallocate -l {80 * MIB} result; pwd")
        scene.wait(GREEDY, name)
        sandboxes[name] = Path(scene.cluster.run("logs", name, user=GREEDY).strip())
    for free_mib in (150, random.randint(4, 60)):
        assert all(map(Path.exists, sandboxes.values()))  # The disk has had its headroom so far.
        share_beside_neighbor(scene, random, free_mib * MIB)
        scene.wait_for_cleanup()
    (scene.work_dir / "foreign").unlink()
    scene.add_result(1)
    is_kept = [sandbox.exists() for sandbox in sandboxes.values()]
    assert is_kept == sorted(is_kept)
    assert is_kept.count(False) <= 2
    # Whatever the agent has made of those files, it still makes room for a user's own data.
    scene.wait_for_cleanup()
    scene.wait(GREEDY, scene.submit(GREEDY, f"fallocate -l {scene.read_free() - 40 * MIB} result"))
    assert eventually(lambda: scene.read_free() > 80 * MIB)
    scene.wait_for_cleanup()
    scene.check_results()
    is_kept = [sandbox.exists() for sandbox in sandboxes.values()]
    assert is_kept == sorted(is_kept)
    assert not all(is_kept)
    for name, sandbox in sandboxes.items():
        if not sandbox.exists():
            assert "disk was nearly full" in scene.cluster.run("logs", name, user=GREEDY, code=1)


def share_beside_neighbor(scene: Scene, random: Random, free_bytes: int) -> None:
    """Let any user share a new data set and extend a file, while a neighbor takes space."""
    dataset = scene.work_dir / f"dataset-{free_bytes}"
    write_dataset(dataset, random.randint(30, 45) * MIB)
    command = random.choice(["ln", _CLONE])
    names = random.choice(["a", "a b", "data/a", "data/a b"])
    share = f"for name in {names}; do {command} {dataset} $name-{free_bytes}; done"
    extend = f"head -c {4 * MIB} /dev/zero >> data/log"
    user = random.choice([GREEDY, MODEST])
    name = start_steps(scene, extend, f"{share}; {extend}", user)
    with restart_agent(scene) if random.choice([True, False]) else nullcontext():
        finish_change(scene, name, user)
        assert not (scene.markers / "ready").exists()
        scene.leave_free(free_bytes)
    scene.wait(user, name)
    (scene.markers / "go").unlink()


@pytest.mark.long
def test_a_greedy_user_pays_for_what_they_add_to_an_old_result(scene: Scene) -> None:
    unit_bytes = (scene.read_free() - 80 * MIB) // 10
    scene.add_result(4 * unit_bytes)
    old = scene.markers / "old"
    scene.wait(GREEDY, scene.submit(GREEDY, f"pwd > {old}"))
    write = f"fallocate -l {3 * unit_bytes}"
    scene.wait(GREEDY, scene.submit(GREEDY, f"sleep 8; {write} $(cat {old})/late; sleep 5"))
    scene.wait(GREEDY, scene.submit(GREEDY, f"{write} result"))
    assert eventually(lambda: scene.read_free() > 3 * unit_bytes)
    scene.check_results()


@pytest.mark.long
def test_a_greedy_user_pays_for_a_new_file_with_two_names(scene: Scene) -> None:
    name = start_change(scene, "kept", f"{_FILL}; ln filler link")
    with restart_agent(scene):
        finish_change(scene, name)
    scene.wait(GREEDY, name)
    scene.add_result(1)


@pytest.mark.long
def test_a_greedy_user_with_many_clones_takes_little_memory_and_blocks_nobody(scene: Scene) -> None:
    scene.add_result(8 * MIB)
    usual_kib = scene.read_peak_memory_kib()
    dataset = scene.work_dir / "dataset"
    with dataset.open("wb") as file:  # XFS would not clone blocks that are only preallocated.
        file.writelines(repeat(bytes(MIB), scene.read_free() // MIB - 250))
    script = f"{_CLONE} {dataset} a && {_CLONE} a b && sleep 30"
    name = scene.submit(GREEDY, script, "--count", "200", "--cpus", "0.01", "--mem", "16M")
    assert eventually(lambda: len(list(scene.work_dir.rglob("b"))) == 200)
    scene.wait(GREEDY, name)
    assert scene.show(GREEDY, name)["job"]["state"] == "done"
    assert scene.read_peak_memory_kib() < 1.5 * usual_kib
    with restart_agent(scene):
        scene.leave_free(LEFT_BYTES)
    assert eventually(lambda: is_neighbor_blamed(scene))
    (scene.work_dir / "foreign").unlink()
    scene.add_result(1)
    clones = sorted(scene.work_dir.rglob("b"))
    assert len(clones) == 200
    # Deleting the clones frees nothing, but they are older than the file that fills the disk.
    name = start_steps(scene, "true", _FILL)
    with restart_agent(scene):
        finish_change(scene, name)
    # Each sandbox takes a round of the cleanup, so a slow machine only has to make progress.
    for count in range(150, 0, -50):
        assert eventually(partial(has_at_most, count, clones))
    assert eventually(lambda: scene.read_free() > 100 * MIB)
    scene.add_result(1)
    scene.check_results()
    assert scene.read_peak_memory_kib() < 1.5 * usual_kib


_LINK_CACHE: Final = "ln $XDG_CACHE_HOME/data ."
_FILL_CACHE: Final = f"{_WRITE} $XDG_CACHE_HOME/data"
HISTORIES: Final = {
    "plain": [f"{_WRITE} data"],
    "cache-cleaned": [f"{_FILL_CACHE}; {_LINK_CACHE}", "rm $XDG_CACHE_HOME/data"],
    "moved": [f"{_WRITE} data", *["mv $old/data ."] * 3],
    "linked": [_FILL_CACHE, *[_LINK_CACHE] * 4],
    "cloned": [f"{_WRITE} data", *[f"{_CLONE} $old/data ."] * 3],
    "cloned-and-linked": [f"{_WRITE} a; {_CLONE} a b; ln b $XDG_CACHE_HOME/b", "rm $old/a"],
}
"""Sequences of jobs that leave `$size` bytes on the disk. `$old` is the previous sandbox."""


def run_history(scene: Scene, user: str, history: str, size_bytes: int) -> None:
    old = scene.markers / user
    for step in HISTORIES[history]:
        script = f"old=$(cat {old}); set -e; size={size_bytes}; sleep 8; {step}; pwd > {old}"
        name = scene.submit(user, script)
        scene.wait(user, name)
        failures = scene.show(user, name)["failures"]
        assert not failures, failures[0]["message"]


def check_that_the_greedy_user_pays(scene: Scene) -> None:
    sandboxes = set(scene.work_dir.rglob(f"{MODEST}-*/runs/*/stdout"))
    assert sandboxes
    fill = f"fallocate -l {scene.read_free() - 60 * MIB} filler"
    scene.wait(GREEDY, scene.submit(GREEDY, fill))
    assert eventually(lambda: scene.read_free() > 90 * MIB)
    scene.add_result(1)
    assert all(map(Path.exists, sandboxes))


@pytest.mark.long
@pytest.mark.parametrize(
    ("modest", "greedy"),
    [
        *((history, "plain") for history in ("moved", "linked", "cloned")),
        ("plain", "cache-cleaned"),
        ("plain", "cloned-and-linked"),
    ],
)
def test_a_greedy_user_pays_however_files_have_reached_their_sandboxes(
    scene: Scene, modest: str, greedy: str
) -> None:
    runs = [(MODEST, modest, 330 * MIB), (GREEDY, greedy, 400 * MIB)]
    if greedy == "plain":  # A later write could cause an audit, which would hide a wrong total.
        runs.reverse()
    for run in runs:
        run_history(scene, *run)
    check_that_the_greedy_user_pays(scene)


@pytest.mark.long
def test_a_greedy_user_pays_after_a_linked_clone_has_lost_its_original(scene: Scene) -> None:
    scene.add_result(330 * MIB)
    old = scene.markers / "old"
    create = HISTORIES["cloned-and-linked"][0]
    scene.wait(GREEDY, scene.submit(GREEDY, f"size={400 * MIB}; {create}; pwd > {old}"))
    fill = f"fallocate -l {scene.read_free() - 60 * MIB} filler"
    scene.wait(GREEDY, scene.submit(GREEDY, f"sleep 10; rm $(cat {old})/a; {fill}; sleep 5"))
    assert eventually(lambda: scene.read_free() > 90 * MIB)
    scene.check_results()


@pytest.mark.long
def test_a_greedy_user_pays_for_a_checkpoint_that_outlasts_its_sandbox(scene: Scene) -> None:
    scene.add_result(330 * MIB)
    script = f"trap 'exit 0' TERM; mkdir -p state; size={400 * MIB}; {_WRITE} state/data"
    ready = scene.markers / "ready"
    name = scene.submit(GREEDY, f"{script}; touch {ready}; sleep 600 & wait", "--checkpoint=state")
    assert eventually(ready.exists)
    scene.stop_consuming(name)
    scene.wait(GREEDY, scene.submit(GREEDY, "sleep 12"))  # The agent measures both names.
    check_that_the_greedy_user_pays(scene)


@pytest.mark.long
def test_the_clones_of_a_greedy_user_do_not_hide_a_neighbor(scene: Scene) -> None:
    clones = f"size={20 * MIB}; {_WRITE} a; for i in $(seq 50); do {_CLONE} a $i; done"
    scene.wait(GREEDY, scene.submit(GREEDY, clones))
    name = start_steps(scene, f"size={200 * MIB}; {_WRITE} a", "true", user=MODEST)
    scene.leave_free(LEFT_BYTES)
    assert eventually(lambda: is_neighbor_blamed(scene))
    (scene.markers / "go").touch()
    scene.wait(MODEST, name)
    assert not scene.show(MODEST, name)["failures"]


@pytest.mark.long
def test_moving_and_cloning_a_result_takes_none_of_an_allowance(scene: Scene) -> None:
    old = scene.markers / "old"
    script = f"size={100 * MIB}; {_WRITE} data; touch result; pwd > {old}; sleep 3"
    scene.wait(MODEST, scene.submit(MODEST, script))
    scene.leave_free(60 * MIB)
    for step in (f"sleep 3; mv $(cat {old})/data .; {_CLONE} data result", "sleep 6"):
        scene.wait(MODEST, scene.submit(MODEST, step))
    assert len(list(scene.work_dir.rglob("result"))) == 2
