"""A walk tells the data that may have arrived in a tree since some time from the rest."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from tests.harness.agent.one_agent import KEY
from tests.harness.agent.sandbox_files import wait_for_next_timestamp
from trimast.agent.sandbox.collector import walks
from trimast.agent.sandbox.collector.walks import Measurement, WalkQueue
from trimast.agent.sandbox.footprints import NO_GRID
from trimast.agent.sandbox.sandboxes import SandboxRecord
from trimast.model.units import MIB


@pytest.mark.parametrize(
    ("command", "changed_mib"),
    [("true", 0), ("touch new", 0), ("touch a/deep/file", 1), ("mv ../other .", 4), ("touch b", 2)],
)
def test_new_data_includes_the_old_files_of_a_moved_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, changed_mib: int
) -> None:
    for directory, size_mib in {"sandbox/a": 1, "sandbox/b": 2, "other": 4}.items():
        (tmp_path / directory / "deep").mkdir(parents=True)
        (tmp_path / directory / "deep/file").write_bytes(os.urandom(size_mib * MIB))
    sandbox = SandboxRecord(KEY, 1, tmp_path / "sandbox", "ann")
    since_s = wait_for_next_timestamp(tmp_path / "probe")
    subprocess.run(command.split(), cwd=sandbox.path, check=True)

    monkeypatch.setattr(walks, "WAIT_MAX_S", 3_600)
    results: dict[SandboxRecord, Measurement | OSError] = {}
    queue = WalkQueue("test", NO_GRID, results.update, lambda _sandbox: since_s, lambda: since_s)
    queue.add(sandbox)
    asyncio.run(queue.advance())
    queue.close()
    measured = results[sandbox]
    assert isinstance(measured, Measurement)
    assert measured.changed.bytes // MIB == changed_mib
