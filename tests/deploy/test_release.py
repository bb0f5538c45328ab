"""A release has all its files, and its package runs on distributions without Python."""

import shutil
import sys
from pathlib import Path

import pytest

from deploy.release import ARCHITECTURE, IMAGE
from tests.harness.programs.containers import Podman, what_is_missing
from tests.incident.documents import section
from trimast.model.version import VERSION

pytestmark = [
    pytest.mark.containers,
    pytest.mark.skipif(bool(what_is_missing()), reason=what_is_missing()),
    pytest.mark.skipif(shutil.which("micromamba") is None, reason="needs micromamba"),
    pytest.mark.timeout(900),
]

BUILD = """
import pathlib, sys
from deploy.release import PROGRAMS, build_release
build_release(list(PROGRAMS), pathlib.Path(sys.argv[1]))
"""


@pytest.fixture(scope="module")
def podman(tmp_path_factory: pytest.TempPathFactory) -> Podman:
    return Podman(tmp_path_factory.mktemp("podman"))


@pytest.fixture(scope="module")
def dist(podman: Podman, tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("dist")
    podman.run(sys.executable, "-c", BUILD, str(directory), timeout_s=800)
    return directory


def test_every_file_has_a_checksum(podman: Podman, dist: Path) -> None:
    checked = podman.run("sha256sum", "--check", "SHA256SUMS", directory=dist).splitlines()
    kinds = {Path(line.removesuffix(": OK")).suffix for line in checked}
    assert kinds == {".deb", ".gz", ".lock", ".rpm", ".tar", ".whl"}


def test_the_saved_image_runs(podman: Podman, dist: Path) -> None:
    podman.run("podman", "untag", IMAGE)
    archive = dist / f"trimast-{VERSION}-image-{ARCHITECTURE}.tar"
    podman.run("podman", "load", "--input", str(archive))
    version = podman.run("podman", "run", "--rm", "--network=none", IMAGE, "--version")
    assert version.startswith(f"trimast {VERSION}")


@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def test_the_package_survives_a_failover_and_leaves_nothing_behind(
    podman: Podman, dist: Path, tmp_path: Path, suite: str
) -> None:
    root = str(tmp_path / "root")
    podman.run(
        "mmdebstrap",
        "--variant=apt",
        "--include=ca-certificates,passwd,tzdata",
        suite,
        root,
        timeout_s=400,
    )
    install = section("tutorials/production-quorum", "Install the package").command("apt-get")
    script = Path(__file__).with_name("install_package.sh")
    left = podman.run(
        *("podman", "run", "--rm", "--init", "--network=none"),
        *(f"--volume={dist}:/dist:ro", f"--volume={script}:/install.sh:ro", "--rootfs", root),
        *("sh", "/install.sh", install),
        timeout_s=400,
    )
    assert left == ""
