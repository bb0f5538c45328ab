"""The search for deleted files either measures them, or says that it cannot."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE
from typing import Final

import pytest

from tests.harness.agent.file_holders import write_holder
from tests.harness.agent.one_agent import KEY
from trimast.agent.disk import deleted_files
from trimast.agent.disk.deleted_files import find_deleted_file_writers, measure_deleted_files
from trimast.agent.runtime.isolation import cgroup_name
from trimast.agent.sandbox.footprints import NO_GRID
from trimast.model.ids import LaunchId
from trimast.model.units import MIB

LAUNCH: Final = LaunchId(KEY, 7)


@contextmanager
def hold_file(directory: Path, holder: str) -> Iterator[dict[LaunchId, int]]:
    command = [sys.executable, str(write_holder(directory, holder, MIB))]
    with subprocess.Popen(
        command, cwd=directory, stdin=PIPE, stdout=PIPE, stderr=PIPE, start_new_session=True
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline()
        yield {LAUNCH: process.pid}


@pytest.mark.parametrize(("holder", "size_mib"), [("descriptor", 1), ("socket", 0)])
def test_a_file_is_measured_or_reported_as_hidden(
    tmp_path: Path, holder: str, size_mib: int
) -> None:
    with hold_file(tmp_path, holder) as pids:
        found = measure_deleted_files(pids, tmp_path.stat().st_dev, NO_GRID)[LAUNCH]
    assert (found.size.bytes // MIB, bool(found.hidden)) == (size_mib, size_mib == 0)


def test_a_search_that_runs_out_of_time_decides_against_its_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deleted_files, "SEARCH_CPU_S_MAX", -1)
    monkeypatch.setattr(deleted_files, "TASK_CPU_S_MIN", -1)
    device = tmp_path.stat().st_dev
    with hold_file(tmp_path, "descriptor") as pids:
        assert measure_deleted_files(pids, device, NO_GRID)[LAUNCH].hidden
        assert find_deleted_file_writers(pids, device, {LAUNCH: 0}) == {LAUNCH}


@pytest.mark.parametrize(("agent", "size_mib"), [("own", 2), ("other", 1)])
def test_a_cgroup_of_the_same_name_counts_only_below_the_same_agent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, agent: str, size_mib: int
) -> None:
    read_bytes = Path.read_bytes
    with hold_file(tmp_path, "descriptor") as pids, hold_file(tmp_path, "descriptor") as others:
        cgroups = {
            f"/proc/{pids[LAUNCH]}/cgroup": f"0::/own/{cgroup_name(LAUNCH)}".encode(),
            f"/proc/{others[LAUNCH]}/cgroup": f"0::/{agent}/{cgroup_name(LAUNCH)}/child".encode(),
        }
        monkeypatch.setattr(
            Path, "read_bytes", lambda path: cgroups.get(str(path)) or read_bytes(path)
        )
        found = measure_deleted_files(pids, tmp_path.stat().st_dev, NO_GRID)[LAUNCH]
    assert found.size.bytes // MIB == size_mib
