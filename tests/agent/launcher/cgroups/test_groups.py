"""The contract of cgroups, tested with every version on this machine and with a fake v2."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.launcher.cgroup_root import cgroup_root
from tests.harness.launcher.fake_cgroup2 import FakeCgroup2
from tests.harness.launcher.rig import await_that
from trimast.agent.launcher.cgroups.detection import NoGroups, cgroup_mounts
from trimast.agent.launcher.cgroups.interface import PROCESS, Bounds, Groups
from trimast.agent.launcher.cgroups.v1 import V1Groups
from trimast.agent.launcher.cgroups.v2 import V2Groups
from trimast.process.mounts import read_mounts

BOUNDS = Bounds(102, 50_000, 64 << 20, 32 << 20, 50)


@pytest.fixture(params=["v1", "v2", "simulated v2"])
def groups(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Groups]:
    """If the machine lacks this version, the groups are `NoGroups` with a reason."""
    root = cgroup_root(tmp_path)
    unified, mounts = cgroup_mounts(read_mounts())
    made: Groups = NoGroups(f"no {request.param} here")
    try:
        if request.param == "simulated v2":
            made = V2Groups(str(FakeCgroup2(tmp_path / "cgroup", monkeypatch).mount), root)
        elif request.param == "v2" and unified:
            made = V2Groups(unified, root)
        elif request.param == "v1" and {"memory", "cpu", "pids", "freezer"} <= mounts.keys():
            made = V1Groups(mounts, root)
    except OSError as error:
        made = NoGroups(str(error))
    yield made
    for name in made.names():
        await_that(lambda name=name: made.kill_all(name) and made.remove(name))  # type: ignore[misc]
    made.close()


Process = subprocess.Popen[bytes]


@pytest.fixture
def sleeper() -> Iterator[Process]:
    process = subprocess.Popen(["sleep", "60"])
    yield process
    process.kill()
    process.wait()


def has_none(groups: Groups) -> bool:
    """Whether there are no cgroups. Also checks the rest of the contract in this case."""
    if groups.kind != PROCESS:
        return False
    assert groups.reason
    assert groups.names() == []
    assert groups.members("g") == []
    assert groups.kill_all("g")
    assert groups.remove("g")
    assert not groups.exists("g")
    assert not groups.is_frozen("g")
    with pytest.raises(OSError, match=r"no .* here|denied|Read-only"):
        groups.make("g", BOUNDS)
    return True


def is_simulated(groups: Groups, tmp_path: Path) -> bool:
    """The imitation does not follow forks."""
    return isinstance(groups, V2Groups) and str(tmp_path) in groups._path


def enter(groups: Groups, pid: int) -> None:
    for path in groups.list_entries("g"):
        Path(path).write_text(str(pid))


def test_a_cgroup_is_created_entered_emptied_and_removed(groups: Groups, sleeper: Process) -> None:
    if has_none(groups):
        return
    assert not groups.exists("g")
    groups.make("g", BOUNDS)
    assert (groups.names(), groups.members("g")) == (["g"], [])
    enter(groups, sleeper.pid)
    assert groups.members("g") == [sleeper.pid]
    assert groups.exists("g")
    assert not groups.remove("g")
    await_that(lambda: groups.kill_all("g"))
    assert sleeper.wait(10) == -9
    assert groups.remove("g")
    assert groups.names() == []


def test_tasks_cannot_list_the_cgroups_of_others(groups: Groups, tmp_path: Path) -> None:
    if has_none(groups) or is_simulated(groups, tmp_path):
        return
    assert isinstance(groups, V1Groups | V2Groups)
    paths = [groups._path] if isinstance(groups, V2Groups) else [*groups._by_path]
    assert {Path(path).stat().st_mode & 0o777 for path in paths} == {0o711}


def test_children_are_in_the_cgroup_of_their_parent(groups: Groups, tmp_path: Path) -> None:
    if has_none(groups) or is_simulated(groups, tmp_path):
        return
    groups.make("g", BOUNDS)
    process = subprocess.Popen(["sh", "-c", "read line; setsid sleep 60 & wait"], stdin=-1)
    enter(groups, process.pid)
    assert process.stdin is not None
    process.stdin.write(b"go\n")
    process.stdin.close()
    await_that(lambda: len(groups.members("g")) == 2)
    await_that(lambda: groups.kill_all("g"))
    assert process.wait(10) == -9
    assert groups.members("g") == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can close devices")
def test_closed_devices_cannot_be_opened_and_all_others_can(groups: Groups, tmp_path: Path) -> None:
    if has_none(groups) or is_simulated(groups, tmp_path):
        return
    zero, full, like_null = (1, 5), (1, 7), (2, 3)
    groups.make("g", replace(BOUNDS, closed_devices=(zero, like_null, full)))
    assert groups.resize("g", BOUNDS)
    line = "read go; for name in null zero full random; do (: < /dev/$name) && echo $name; done"
    process = subprocess.Popen(["sh", "-c", line], stdin=-1, stdout=-1, stderr=-1, text=True)
    enter(groups, process.pid)
    opened, refused = process.communicate("go\n", timeout=20)
    assert (opened, refused.count("not permitted")) == ("null\nrandom\n", 2)


def test_a_frozen_cgroup_can_be_killed(groups: Groups, sleeper: Process) -> None:
    if has_none(groups):
        return
    groups.make("g", BOUNDS)
    enter(groups, sleeper.pid)
    assert not groups.is_frozen("g")
    groups.freeze("g", False)
    groups.freeze("g", True)
    assert groups.is_frozen("g")
    groups.freeze("g", False)
    assert not groups.is_frozen("g")
    groups.freeze("g", True)
    await_that(lambda: groups.kill_all("g"))
    assert sleeper.wait(10) == -9
    assert groups.remove("g")


def test_the_usage_can_be_read(groups: Groups, sleeper: Process) -> None:
    if has_none(groups):
        return
    groups.make("g", BOUNDS)
    enter(groups, sleeper.pid)
    usage = groups.usage("g")
    assert usage.pids == 1
    assert usage.cpu_user_s >= 0
    assert usage.mem_limit_bytes in {64 << 20, None}
    assert usage.mem_peak_bytes >= usage.mem_bytes
    assert groups.count_oom_kills("g", with_children=False) == 0


def test_limits_can_change_while_processes_run(groups: Groups, sleeper: Process) -> None:
    if has_none(groups):
        return
    groups.make("g", BOUNDS)
    enter(groups, sleeper.pid)
    assert groups.resize("g", Bounds(2048, 150_000, 128 << 20, 64 << 20, None))
    assert groups.memory("g").limit in {128 << 20, None}
    assert groups.resize("g", Bounds(2))
    assert groups.memory("g").limit is None
    assert groups.resize("g", BOUNDS)
    assert groups.memory("g").limit in {64 << 20, None}


def test_a_process_survives_a_limit_below_its_memory(groups: Groups, tmp_path: Path) -> None:
    if has_none(groups) or is_simulated(groups, tmp_path):
        return
    groups.make("g", Bounds(1024, mem_bytes=128 << 20))
    line = "import sys; input(); held = bytearray(64 << 20); print(flush=True); input(); del held;"
    line += "print(flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", line], stdin=-1, stdout=-1) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        enter(groups, process.pid)
        for is_possible in (False, True):
            process.stdin.write(b"\n")
            process.stdin.flush()
            process.stdout.readline()
            if groups.memory("g").limit is not None:
                assert groups.resize("g", Bounds(1024, mem_bytes=48 << 20)) == is_possible
        assert process.poll() is None
        process.kill()


def test_a_missing_cgroup_counts_as_empty_and_removed(groups: Groups) -> None:
    if has_none(groups):
        return
    assert groups.members("nobody") == []
    assert groups.kill_all("nobody")
    assert groups.remove("nobody")
    assert not groups.is_frozen("nobody")


def test_creating_a_cgroup_twice_keeps_its_processes(groups: Groups, sleeper: Process) -> None:
    if has_none(groups):
        return
    groups.make("g", BOUNDS)
    enter(groups, sleeper.pid)
    groups.make("g", BOUNDS)
    assert groups.members("g") == [sleeper.pid]


def test_nested_cgroups_of_a_task_are_removed_with_it(
    groups: Groups, sleeper: Process, tmp_path: Path
) -> None:
    if has_none(groups) or is_simulated(groups, tmp_path):
        return
    groups.make("g", BOUNDS)
    directories = [groups._path] if isinstance(groups, V2Groups) else list(groups._by_path)  # type: ignore[attr-defined]
    for directory in directories:
        if Path(directory, "g").exists():
            Path(directory, "g/own").mkdir()
            Path(directory, "g/own/cgroup.procs").write_text(str(sleeper.pid))
    assert not groups.remove("g")
    await_that(lambda: groups.kill_all("g"))
    assert sleeper.wait(10) == -9
    assert groups.remove("g")
    assert groups.names() == []
