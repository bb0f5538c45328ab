"""Cgroups of launchers that never return are removed, and no others."""

import threading
from pathlib import Path

import pytest

from agent.launcher.cgroups import abandoned
from agent.launcher.cgroups.abandoned import drop_abandoned, lock_mount


def a_launcher(place: Path, name: str, *, pid: str = "", task_pid: str = "") -> None:
    for group, inside in (("launcher", pid), ("task", task_pid)):
        folder = place / name / group
        folder.mkdir(parents=True)
        if inside:
            (folder / "cgroup.procs").write_text(inside)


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
        (place / "somebody" / "else").mkdir(parents=True)
    assert drop(places) == []


def test_a_missing_directory_is_ignored(tmp_path: Path) -> None:
    assert drop([tmp_path / "none"]) == []


def test_only_one_launcher_at_a_time_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(abandoned, "LOCK_TIMEOUT_S", 0.0)
    with lock_mount(str(tmp_path)) as first, lock_mount(str(tmp_path)) as second:
        assert (first, second) == (True, False)
    with lock_mount(str(tmp_path)) as third:
        assert third


def test_the_next_launcher_waits_for_the_lock(tmp_path: Path) -> None:
    turns: list[bool] = []

    def take_turn() -> None:
        with lock_mount(str(tmp_path)) as is_alone:
            turns.append(is_alone)

    other = threading.Thread(target=take_turn)
    with lock_mount(str(tmp_path)):
        other.start()
        assert turns == []
    other.join()
    assert turns == [True]
