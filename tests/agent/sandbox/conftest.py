"""Real file systems for the tests of measurements."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.faults.loop_disk import loop_disk, needs_file_system


@pytest.fixture(
    params=[pytest.param(kind, marks=needs_file_system(kind)) for kind in ("xfs", "ext4")]
)
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    with loop_disk(tmp_path / "disk", 1024, request.param) as mounted:
        yield mounted.path
