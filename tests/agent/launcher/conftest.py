"""Launchers for tests. No task outlives its test.

Starting a launcher costs more than most tests, so prefer `shared_rig` and `shared_held`. A test
needs `rig` or `held` if it stops the launcher, or depends on the launcher's history: its journal,
its log, its memory, or the launches that it has revoked.
"""

from collections.abc import Iterator
from glob import glob
from pathlib import Path

import pytest

from tests.harness.launcher.cgroup_root import cgroup_root
from tests.harness.launcher.rig import Rig


def run_launcher(directory: Path, root: str = "") -> Iterator[Rig]:
    rig = Rig(directory, root=root)
    rig.connect()
    yield rig
    rig.close()
    if root:
        assert glob(f"/sys/fs/cgroup/**/{root}", recursive=True) == []


def borrow_launcher(rig: Rig, tmp_path: Path) -> Iterator[Rig]:
    rig.boxes = tmp_path
    yield rig
    rig.clear()


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    """A new launcher without cgroups."""
    yield from run_launcher(tmp_path)


@pytest.fixture
def held(tmp_path: Path) -> Iterator[Rig]:
    """A new launcher, with cgroups if the machine has them."""
    yield from run_launcher(tmp_path, cgroup_root(tmp_path))


@pytest.fixture(scope="package")
def package_rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    yield from run_launcher(tmp_path_factory.mktemp("rig"))


@pytest.fixture(scope="package")
def package_held(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    directory = tmp_path_factory.mktemp("held")
    yield from run_launcher(directory, cgroup_root(directory))


@pytest.fixture
def shared_rig(package_rig: Rig, tmp_path: Path) -> Iterator[Rig]:
    """Like `rig`, but earlier tests may have used the launcher."""
    yield from borrow_launcher(package_rig, tmp_path)


@pytest.fixture
def shared_held(package_held: Rig, tmp_path: Path) -> Iterator[Rig]:
    """Like `held`, but earlier tests may have used the launcher."""
    yield from borrow_launcher(package_held, tmp_path)


@pytest.fixture
def has_cgroups(package_held: Rig) -> bool:
    """Whether launchers of this user can create cgroups."""
    return package_held.has_cgroups
