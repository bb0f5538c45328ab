"""Agents are never told to install the public namesake of a private package."""

import os
import re
import shutil
import sys
from hashlib import sha256
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import (
    a_pyproject,
    list_packages,
    publish,
    run_uv,
    write_files,
)
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.archives import obtain_archive
from trimast.jobs.environments.inputs import Request
from trimast.jobs.environments.workers import _obtain_optional

INDEX = '[[tool.uv.index]]\nname = "corp"\nurl = "{url}"\n'
ASSIGNED = INDEX + 'explicit = true\n[tool.uv.sources]\nbeta = {{ index = "corp" }}\n'
LINKS = '[tool.uv]\nfind-links = ["{url}/beta"]\n'
REFUSAL = r"for beta \(from \S*private\S*\), so .*\(uv add \./FILE\.whl"


def use_patched_beta(project: Path, settings: str) -> Path:
    """Let the project take another beta 1.0 than that of the default index. Return its wheel."""
    private = project.parent / "private"
    pyproject = a_pyproject("lab", "alpha", "beta") + settings.format(url=private.as_uri())
    write_files(project, {"pyproject.toml": pyproject})
    return publish(private, "beta", "1.0", "alpha; extra == 'patched'")


def lock_without_hashes() -> None:
    run_uv("lock")
    lock = Path("uv.lock")
    lock.write_text(re.sub(r', hash = "[^"]*"', "", lock.read_text()))


@pytest.mark.parametrize("settings", [INDEX, ASSIGNED])
@pytest.mark.parametrize("requirements", [("uv.lock",), ("uv.lock", "alpha")])
def test_a_locked_private_package_without_a_hash_is_refused(
    project: Path, settings: str, requirements: tuple[str, ...]
) -> None:
    use_patched_beta(project, settings)
    lock_without_hashes()
    with pytest.raises(BadDescription, match=REFUSAL):
        obtain_archive(Request(requirements, project))


def test_a_further_requirement_keeps_the_hash_of_a_private_package(project: Path) -> None:
    wheel = use_patched_beta(project, ASSIGNED)
    run_uv("lock")
    archive = obtain_archive(Request(("uv.lock", "alpha"), project))
    assert sha256(wheel.read_bytes()).hexdigest().encode() in archive.data


def test_a_mirror_needs_no_hashes(project: Path) -> None:
    lock_without_hashes()
    assert "beta==1.0" in list_packages(obtain_archive(Request(("uv.lock",), project)).data)


@pytest.mark.parametrize("settings", [INDEX, ASSIGNED, LINKS])
def test_workers_get_an_installed_private_package_only_as_a_file(
    project: Path, monkeypatch: pytest.MonkeyPatch, settings: str
) -> None:
    obtain_archive(Request(("alpha",)))  # The resolver is imported while `sys.path` is complete.
    wheel = use_patched_beta(project, settings)
    site = project.parent / "site"
    run_uv("pip", "install", "--target", site, "alpha")
    request = Request(("current",), project, is_optional=True)
    with monkeypatch.context() as patch:
        patch.setattr(sys, "path", [str(site), os.path.dirname(os.__file__)])
        with pytest.raises(BadDescription, match=REFUSAL):
            _obtain_optional(request)
        run_uv("pip", "install", "--target", site, "--reinstall", wheel)
        assert list_packages(obtain_archive(request).data) == ["alpha==1.0", "wheels/beta"]


@pytest.mark.parametrize("settings", [INDEX, LINKS])
def test_a_copy_of_a_public_package_in_a_further_source_is_not_private(
    project: Path, monkeypatch: pytest.MonkeyPatch, settings: str
) -> None:
    obtain_archive(Request(("alpha",)))
    wheel = use_patched_beta(project, settings)
    public = Path(os.environ["UV_DEFAULT_INDEX"].removeprefix("file://"))
    shutil.copytree(public / "beta", wheel.parent, dirs_exist_ok=True)
    site = project.parent / "site"
    run_uv("pip", "install", "--target", site, "alpha")
    with monkeypatch.context() as patch:
        patch.setattr(sys, "path", [str(site), os.path.dirname(os.__file__)])
        assert "beta==1.0" in list_packages(obtain_archive(Request(("current",), project)).data)
