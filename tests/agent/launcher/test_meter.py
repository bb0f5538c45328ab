"""The totals of a task are measured, or are 0."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.launcher.reports import report
from tests.harness.launcher.rig import Rig


@pytest.fixture
def without_cgroups(tmp_path: Path) -> Iterator[Rig]:
    rig = Rig(tmp_path)
    rig.connect()
    yield rig
    rig.close()


def test_totals_are_measured_without_cgroups_and_outlive_the_launcher(without_cgroups: Rig) -> None:
    rig = without_cgroups
    rig.start("small", "true")
    assert report(rig, "small")["totals"][1] == 0, "the kernel reports the launcher's own peak"
    rig.start("large", f"{sys.executable} -S -c \"x = b'x' * (100 << 20)\"; true")
    run_ms, peak_bytes, cpu_ms, _ = totals = report(rig, "large")["totals"]
    assert (run_ms > 0, 100 << 20 < peak_bytes < 130 << 20, cpu_ms > 0) == (True, True, True)
    rig.kill()
    rig.run()
    rig.connect()
    assert rig.watch("large")["totals"] == totals
