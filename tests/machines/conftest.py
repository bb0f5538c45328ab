"""Fixtures of the test bed. Only `python -m tests.machines` collects these tests."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.machines import cache, guest
from tests.harness.machines.bed import Bed
from tests.harness.machines.cgroups import Cgroup
from tests.harness.machines.cloud import CLOUD_PACKAGES, configure_image
from tests.harness.machines.cluster import DEVELOPER, MachineCluster
from tests.harness.machines.host import copy_disk, mounted
from tests.harness.machines.images import PODMAN_PACKAGES
from tests.harness.machines.isolation import CGROUP_VARIABLE, SCRATCH

# Outside its namespaces, the test bed would change the network of the host.
if CGROUP_VARIABLE not in os.environ:
    collect_ignore_glob = ["test_*.py"]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--package", help="the Debian package on the machines")
    parser.addoption("--machine-logs", help="the directory for the journals of the machines")
    parser.addoption("--update-source", action="store_true", help="run the code of this checkout")


@pytest.fixture(scope="session")
def package(pytestconfig: pytest.Config) -> Path:
    return Path(pytestconfig.getoption("--package"))


@pytest.fixture(scope="session")
def fresh_disk(package: Path, pytestconfig: pytest.Config) -> Path:
    return _prepare_disk(cache.disk(package), SCRATCH / "fresh.img", pytestconfig)


@pytest.fixture
def podman_disk(package: Path, bed: Bed, pytestconfig: pytest.Config) -> Path:
    cached = cache.disk(package, *PODMAN_PACKAGES)
    return _prepare_disk(cached, bed.directory / "podman.img", pytestconfig)


@pytest.fixture
def cloud_disk(package: Path, bed: Bed, pytestconfig: pytest.Config) -> Path:
    cached = cache.disk(package, *CLOUD_PACKAGES)
    disk = _prepare_disk(cached, bed.directory / "cloud.img", pytestconfig)
    with mounted(disk) as root:
        configure_image(root, bed)
    return disk


@pytest.fixture(scope="session")
def present_package(package: Path, fresh_disk: Path, pytestconfig: pytest.Config) -> Path:
    """Return a Debian package with the code of this checkout."""
    if not pytestconfig.getoption("--update-source"):
        return package
    repacked = SCRATCH / "present.deb"
    with mounted(fresh_disk) as root:
        guest.repack(package, root, repacked)
    return repacked


def _prepare_disk(cached: Path, disk: Path, pytestconfig: pytest.Config) -> Path:
    copy_disk(cached, disk)
    with mounted(disk) as root:
        guest.configure(root)
        if pytestconfig.getoption("--update-source"):
            guest.update_source(root)
    return disk


@pytest.fixture
def bed(fresh_disk: Path, request: pytest.FixtureRequest) -> Iterator[Bed]:
    logs = Path(request.config.getoption("--machine-logs"), request.node.name)
    logs.mkdir(parents=True)
    with closing(Bed(fresh_disk, logs, Cgroup(os.environ[CGROUP_VARIABLE]))) as bed:
        yield bed


@pytest.fixture
def cluster(bed: Bed) -> Iterator[MachineCluster]:
    """Return a cluster that the test starts, and then uses as a developer."""
    cluster = MachineCluster(bed)
    with cluster.acting_as(DEVELOPER):
        yield cluster
    (bed.logs / "records").write_text(cluster.records.path.read_text())
