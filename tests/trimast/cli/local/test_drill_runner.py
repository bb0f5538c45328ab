"""The summary of a drill."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from trimast.cli.local.drill_runner import (
    TASK_SCRIPT,
    AffectedTasks,
    AgentTrial,
    Trial,
    agent_summary_of,
    find_affected_tasks,
    nearest_rank,
    read_ledger,
    summary_of,
)
from trimast.local.processes import ProcessIdentity, is_alive


def test_the_summary_has_medians_maxima_and_sums() -> None:
    trials = [
        Trial(0.1, commit_s, commit_s + 0.5, *touched)
        for commit_s, touched in ((0.3, (1, 0, 0)), (0.1, (0, 0, 2)), (0.2, (0, 0, 0)))
    ]
    assert summary_of(trials) == {
        "commit_p50_s": 0.2,
        "commit_p99_s": 0.3,
        "offer_p50_s": 0.7,
        "offer_p99_s": 0.8,
        "lost": 1,
        "doubled": 0,
        "restarted": 2,
    }


def test_the_summary_of_killed_agents_has_the_same() -> None:
    trials = [AgentTrial(back_s, 0, 1, 0) for back_s in (0.3, 0.1, 0.2)]
    assert agent_summary_of(trials) == {
        "back_p50_s": 0.2,
        "back_p99_s": 0.3,
        "lost": 0,
        "doubled": 3,
        "restarted": 0,
    }


@pytest.mark.parametrize(("part", "value"), [(0.0, 1), (0.5, 50), (0.99, 99), (1.0, 100)])
def test_a_percentile_is_one_of_the_values(part: float, value: int) -> None:
    assert nearest_rank([float(n) for n in range(100, 0, -1)], part) == value


class Tasks:
    """Real processes, without a cluster."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "ledger"
        self._processes: list[subprocess.Popen[bytes]] = []

    def start(self, name: str) -> ProcessIdentity:
        before = len(read_ledger(self.path).get(name, []))
        variables = {"TASK_NAME": name, "TASK_LEDGER": str(self.path), "PATH": "/usr/bin:/bin"}
        self._processes.append(subprocess.Popen(["/bin/sh", "-c", TASK_SCRIPT], env=variables))
        while len(starts := read_ledger(self.path).get(name, [])) == before:
            assert self._processes[-1].poll() is None
        return starts[-1]

    def kill(self, process: ProcessIdentity) -> None:
        [found] = (each for each in self._processes if each.pid == process.pid)
        found.kill()
        found.wait()

    def end(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait()


@pytest.fixture
def tasks(tmp_path: Path) -> Iterator[Tasks]:
    started = Tasks(tmp_path)
    yield started
    started.end()


def test_a_task_records_its_own_process(tasks: Tasks) -> None:
    process = tasks.start("t1")
    assert is_alive(process)
    assert find_affected_tasks({"t1": process}, read_ledger(tasks.path)) == AffectedTasks()


def test_lost_doubled_and_restarted_tasks_are_counted_separately(tasks: Tasks) -> None:
    first = {name: tasks.start(name) for name in ("lost", "doubled", "restarted", "well")}
    tasks.kill(first["lost"])
    tasks.kill(first["restarted"])
    tasks.start("restarted")
    tasks.start("doubled")
    assert find_affected_tasks(first, read_ledger(tasks.path)) == AffectedTasks(
        lost=frozenset({"lost"}),
        doubled=frozenset({"doubled"}),
        restarted=frozenset({"restarted"}),
    )
