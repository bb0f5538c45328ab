"""The packages have all files and need no Python, and the lock file matches pyproject.toml."""

import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from deploy.release import LOCK, ROOT, pack, write_checksums
from trimast.model.version import VERSION

SETTINGS = {"/etc/trimast/agent.env", "/etc/trimast/master.env"}
FILES = {
    "/opt/trimast/bin/trimast",
    "/opt/trimast/ssl/cert.pem",
    "/usr/share/doc/trimast/docs/guides/operating.md",
    "/usr/bin/trimast",
    "/usr/lib/systemd/system/trimast-agent.service",
    "/usr/lib/systemd/system/trimast-master.service",
}

needs_rpm = pytest.mark.skipif(shutil.which("rpm") is None, reason="needs Debian's package rpm")


def package(directory: Path, kind: str) -> Path:
    """Pack a small environment. test_release.py builds the real one."""
    program = directory / "environment" / "bin" / "trimast"
    program.parent.mkdir(parents=True)
    program.write_text("#!/opt/trimast/bin/python3\n")
    pack(kind, directory, directory)
    [made] = directory.glob(f"*.{kind}")
    return made


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@needs_rpm
def test_the_rpm_package_is_complete(tmp_path: Path) -> None:
    made = package(tmp_path, "rpm")
    assert made.name.startswith(f"trimast-{VERSION}-1.")
    assert "digests OK" in output("rpm", "--checksig", made)
    query = ("rpm", "--query", "--package", made)
    assert set(output(*query, "--list").splitlines()) >= FILES
    assert set(output(*query, "--configfiles").splitlines()) == SETTINGS
    assert "python" not in output(*query, "--requires")
    scripts = output(*query, "--scripts")
    assert all(f"{name} scriptlet" in scripts for name in ("postinstall", "preuninstall"))


@pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="needs dpkg")
def test_the_debian_package_is_complete(tmp_path: Path) -> None:
    made = package(tmp_path, "deb")
    assert made.name.startswith(f"trimast_{VERSION}_")
    rows = output("dpkg-deb", "--contents", made).splitlines()
    assert {row.split()[5].removeprefix(".") for row in rows} >= FILES
    assert not any(row.endswith(tuple(SETTINGS)) for row in rows)
    assert any(row.endswith("/share/zoneinfo -> /usr/share/zoneinfo") for row in rows)
    assert "python" not in output("dpkg-deb", "--field", made, "Depends")


def test_the_lock_file_satisfies_the_dependencies() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    locked = dict(re.findall(r"^(\S+)==(\S+)", LOCK.read_text(), re.MULTILINE))
    wanted = map(Requirement, project["dependencies"] + project["optional-dependencies"]["results"])
    unmet = [each for each in wanted if locked.get(each.name, "0") not in each.specifier]
    assert unmet == [], "run `make lock`"


def test_sha256sum_accepts_the_checksums(tmp_path: Path) -> None:
    (tmp_path / "a.whl").write_text("a")
    write_checksums(tmp_path)
    assert output("env", "-C", tmp_path, "sha256sum", "--check", "SHA256SUMS") == "a.whl: OK\n"
