"""The generated references in the repository agree with the code."""

import subprocess
import sys
from pathlib import Path

from tests.harness.sources import ROOT
from tests.reference_pages import DIRECTORY


def test_the_generated_references_are_current(tmp_path: Path) -> None:
    output = tmp_path / "reference"
    output.mkdir()
    subprocess.run([sys.executable, "-m", "tests.reference_pages", output], cwd=ROOT, check=True)
    assert "`trimast_master_role_weight`" in (output / "metrics.md").read_text(encoding="utf-8")
    for page in sorted(output.iterdir()):
        committed = (DIRECTORY / page.name).read_text(encoding="utf-8").splitlines()
        generated = page.read_text(encoding="utf-8").splitlines()
        assert committed == generated, f"{page.name} is out of date; run `make references`"
