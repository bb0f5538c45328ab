"""A few rounds with real masters. `make soak` runs many more."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.consistency.cluster import PROGRAMS
from tests.harness.sources import ROOT


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create namespaces")
@pytest.mark.skipif(not all(map(shutil.which, PROGRAMS)), reason=f"needs the programs {PROGRAMS}")
@pytest.mark.timeout(400)
def test_clients_see_no_violation_under_pairs_of_faults(tmp_path: Path) -> None:
    options = ["--minutes", "0.35", "--seed", "40", "--logs", str(tmp_path)]
    command = [sys.executable, "-m", "tests.consistency", *options]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "Violations: 0." in result.stdout
