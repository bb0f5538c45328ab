"""Finding the cgroup mounts of a machine."""

import threading
from pathlib import Path

import pytest

from trimast.agent.launcher.cgroups import detection
from trimast.agent.launcher.cgroups.detection import (
    cgroup_mounts,
    drop_abandoned,
    find_groups,
    hierarchies,
    lock_mount,
)
from trimast.agent.launcher.cgroups.interface import PROCESS
from trimast.process.mounts import parse_mounts

HYBRID = """\
25 30 0:22 / /proc rw,nosuid - proc proc rw
34 33 0:28 / /sys/fs/cgroup/cpu,cpuacct rw,nosuid shared:9 - cgroup cgroup rw,cpu,cpuacct
35 33 0:29 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
36 33 0:30 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd
37 33 0:31 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw,nsdelegate
"""


def test_mounts_of_v1_and_v2_are_distinguished() -> None:
    unified, mounts = cgroup_mounts(parse_mounts(HYBRID))
    assert unified == "/sys/fs/cgroup/unified"
    assert mounts["cpu"] == mounts["cpuacct"] == "/sys/fs/cgroup/cpu,cpuacct"
    assert mounts["memory"] == "/sys/fs/cgroup/memory"
    assert mounts["name=systemd"] == "/sys/fs/cgroup/systemd"
    assert "pids" not in mounts


def test_each_hierarchy_is_listed_once() -> None:
    mounts = {"cpu": "/cpu,cpuacct", "cpuacct": "/cpu,cpuacct", "name=systemd": "/systemd"}
    assert hierarchies("/unified", mounts) == ["/cpu,cpuacct", "/systemd", "/unified"]
    assert hierarchies("", {}) == []


def test_without_cgroup_mounts_nothing_is_found() -> None:
    assert cgroup_mounts(parse_mounts("25 30 0:22 / /proc rw - proc proc rw\n")) == ("", {})


def test_without_a_root_no_cgroups_are_used() -> None:
    groups = find_groups("")
    assert (groups.kind, groups.reason) == (PROCESS, "cgroups are disabled")


def a_launcher(place: Path, name: str, *, pid: str = "", task_pid: str = "") -> None:
    for group, inside in (("launcher", pid), ("task", task_pid)):
        directory = place / name / group
        directory.mkdir(parents=True)
        if inside:
            (directory / "cgroup.procs").write_text(inside)


@pytest.fixture
def places(tmp_path: Path) -> list[Path]:
    return [tmp_path / "memory", tmp_path / "pids"]


def left(places: list[Path]) -> list[list[str]]:
    return [sorted(path.name for path in place.iterdir()) for place in places]


def drop(places: list[Path]) -> list[str]:
    return drop_abandoned(map(str, places), "own")


def test_empty_cgroups_are_removed_from_every_hierarchy(places: list[Path]) -> None:
    for place in places:
        a_launcher(place, "gone")
        a_launcher(place, "own")
    assert drop(places) == ["gone"]
    assert left(places) == [["own"], ["own"]]


def test_cgroups_with_processes_are_kept(places: list[Path]) -> None:
    a_launcher(places[0], "dead")
    a_launcher(places[1], "dead", task_pid="4711")
    a_launcher(places[1], "alive", pid="4712")
    assert drop(places) == []
    assert left(places) == [["dead"], ["alive", "dead"]]


def test_cgroups_of_other_programs_are_kept(places: list[Path]) -> None:
    for place in places:
        (place / "someone" / "else").mkdir(parents=True)
    assert drop(places) == []


def test_a_missing_directory_is_ignored(tmp_path: Path) -> None:
    assert drop([tmp_path / "none"]) == []


def test_only_one_launcher_at_a_time_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(detection, "LOCK_TIMEOUT_S", 0.0)
    with lock_mount(str(tmp_path)) as first, lock_mount(str(tmp_path)) as second:
        assert (first, second) == (True, False)
    with lock_mount(str(tmp_path)) as third:
        assert third


def test_the_next_launcher_waits_for_the_lock(tmp_path: Path) -> None:
    acquired: list[bool] = []

    def acquire_lock() -> None:
        with lock_mount(str(tmp_path)) as is_alone:
            acquired.append(is_alone)

    other = threading.Thread(target=acquire_lock)
    with lock_mount(str(tmp_path)):
        other.start()
        assert acquired == []
    other.join()
    assert acquired == [True]
