"""A launcher for each test, which is stopped with all its tasks afterwards."""

from collections.abc import Iterator
from glob import glob
from pathlib import Path

import pytest

from tests.harness.launcher.cgroup_root import cgroup_root
from tests.harness.launcher.rig import Rig


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    rig = Rig(tmp_path)
    rig.connect()
    yield rig
    rig.close()


@pytest.fixture
def held(tmp_path: Path) -> Iterator[Rig]:
    """With cgroups if the machine has them."""
    rig = Rig(tmp_path, root=cgroup_root(tmp_path))
    rig.connect()
    yield rig
    rig.close()
    assert glob(f"/sys/fs/cgroup/**/{cgroup_root(tmp_path)}", recursive=True) == []
