"""A job gets the versions of its lock, whichever tool wrote it, or is refused with a remedy."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from tests.harness.clients.python_projects import (
    a_pyproject,
    publish,
    read_tar,
    run_uv,
    unpack,
    write_files,
)
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.archives import obtain_archive
from trimast.jobs.environments.declarations import DependencySelection, find_declaration
from trimast.jobs.environments.inputs import Request
from trimast.jobs.environments.locks.pylock import read_pylock
from trimast.jobs.request import parse_job
from trimast.process.package_index import index_variables
from trimast.process.uv import find_uv

MACHINE_VARIABLES = {**os.environ, **index_variables(os.environ)}
"""The variables with which uv finds the lock tools. The fixtures replace them."""
LOCKED = {"alpha": "1.0", "beta": "1.0"}
STANDARD = a_pyproject("lab", "alpha") + (
    '[project.optional-dependencies]\nmore = ["gamma"]\n[dependency-groups]\ndev = ["delta"]\n'
)
POETRY_SOURCE = '[[tool.poetry.source]]\nname = "own"\nurl = "INDEX"\n'
POETRY_1 = """
[tool.poetry]
package-mode = false
extras = {more = ["gamma"]}
[tool.poetry.dependencies]
python = "^3.9"
alpha = "*"
gamma = {version = "*", optional = true}
[tool.poetry.group.dev.dependencies]
delta = "*"
"""
PDM_SOURCE = '[[tool.pdm.source]]\nname = "pypi"\nurl = "INDEX"\n'
PIPFILE = """
[[source]]
name = "own"
url = "INDEX"
verify_ssl = false
[packages]
Alpha = "*"
[dev-packages]
delta = "*"
"""


@pytest.fixture(autouse=True)
def index(project: Path) -> Path:
    for name in ("gamma", "delta"):
        publish(project.parent / "index", name, "1.0")
    return project.parent / "index"


@pytest.fixture
def index_url(index: Path) -> Iterator[str]:
    handler = partial(SimpleHTTPRequestHandler, directory=str(index))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def list_versions(*entries: str, **fields: str) -> dict[str, str]:
    """Return the dependencies that a job in this directory gets, whether downloaded or sent."""
    entries = entries or (str(find_declaration(Path.cwd())),)
    request = Request(
        entries, Path.cwd(), selection=Request.from_job(parse_job(fields), entries, None).selection
    )
    files = unpack(read_tar(obtain_archive(request)))
    pins = [line.split()[0] for line in files["requirements.txt"].decode().splitlines()]
    pairs = [pin.rstrip(";").split("==") for pin in pins]
    pairs += [Path(name).name.split("-")[:2] for name in files if name.endswith(".whl")]
    return {name: version for name, version in pairs if name != "lab"}


def run_tool(requirement: str, command: str) -> None:
    arguments = ["tool", "run", "--python", sys.executable, "--from", requirement]
    variables = {**MACHINE_VARIABLES, "VIRTUAL_ENV": sys.prefix}
    subprocess.run([find_uv(), *arguments, *command.split()], env=variables, check=True)


def publish_newer(index: Path) -> None:
    for name in ("alpha", "beta", "gamma", "delta"):
        publish(index, name, "1.5")


def check_selections_and_staleness(settings: Path, remedy: str) -> None:
    assert list_versions().items() >= {**LOCKED, "delta": "1.0"}.items()
    assert list_versions(groups="none") == LOCKED
    assert list_versions(extras="More", groups="none") == {**LOCKED, "gamma": "1.0"}
    with pytest.raises(BadDescription, match="typo"):
        list_versions(extras="typo")
    settings.write_text(settings.read_text().replace("gamma", "epsilon"))
    with pytest.raises(BadDescription, match=remedy):
        list_versions(extras="more")


def test_extras_and_groups_get_the_versions_of_a_uv_lock(project: Path, index: Path) -> None:
    write_files(project, {"pyproject.toml": STANDARD})
    run_uv("lock")
    publish_newer(index)
    assert list_versions("uv.lock", "gamma")["gamma"] == "1.0"
    check_selections_and_staleness(project / "pyproject.toml", "run: uv lock")


@pytest.mark.long
@pytest.mark.parametrize(
    ("tool", "command", "settings"),
    [
        ("poetry<2", "poetry lock", POETRY_1 + POETRY_SOURCE),
        ("poetry>=2", "poetry lock", STANDARD + POETRY_SOURCE),
        ("pdm[locked]", "pdm lock -G :all", STANDARD + PDM_SOURCE),
    ],
    ids=["poetry1", "poetry2", "pdm"],
)
def test_a_lock_is_obeyed_although_its_tool_is_not_installed(
    project: Path,
    index_url: str,
    monkeypatch: pytest.MonkeyPatch,
    *,
    tool: str,
    command: str,
    settings: str,
) -> None:
    write_files(project, {"pyproject.toml": settings.replace("INDEX", index_url)})
    with pytest.raises(BadDescription, match=r"run: \w+ lock"):
        list_versions()
    run_tool(tool, command)
    publish_newer(project.parent / "index")
    monkeypatch.delenv("UV_DEFAULT_INDEX")
    for name, value in index_variables(MACHINE_VARIABLES).items():
        monkeypatch.setenv(name, value)
    files_before = set(project.iterdir())
    check_selections_and_staleness(project / "pyproject.toml", r"run: \w+ lock")
    assert set(project.iterdir()) == files_before


@pytest.mark.long
def test_a_lock_of_pipenv_is_obeyed(project: Path, index: Path, index_url: str) -> None:
    (project / "pyproject.toml").unlink()
    pipfile = PIPFILE.replace("INDEX", index_url)
    write_files(project, {"Pipfile": pipfile})
    run_tool("pipenv", "pipenv lock")
    publish_newer(index)
    assert list_versions() == LOCKED
    assert list_versions(groups="dev") == {**LOCKED, "delta": "1.0"}
    write_files(project, {"Pipfile": pipfile + 'gamma = "*"'})
    with pytest.raises(BadDescription, match="run: pipenv lock"):
        list_versions()


@pytest.mark.parametrize(("requested", "expected"), [("", "3.9"), ("3.12", "3.12")])
def test_the_python_of_pipenv_is_a_default(project: Path, requested: str, expected: str) -> None:
    (project / "pyproject.toml").unlink()
    lock = {"_meta": {"requires": {"python_version": "3.9"}, "sources": []}, "default": {}}
    write_files(project, {"Pipfile.lock": json.dumps(lock)})
    assert obtain_archive(Request(("Pipfile.lock",), project, python=requested)).python == expected


@pytest.mark.long
def test_a_lock_of_pip_is_obeyed(project: Path, index: Path, index_url: str) -> None:
    run_tool("pip>=25.1", f"pip lock --index-url {index_url} alpha")
    publish_newer(index)
    assert list_versions() == LOCKED
    write_files(project, {"pyproject.toml": a_pyproject("lab", "alpha>1")})
    with pytest.raises(BadDescription, match="lacks alpha"):
        list_versions()


def test_a_standard_lock_yields_its_selection_and_its_python(tmp_path: Path) -> None:
    lock = tmp_path / "pylock.toml"
    lock.write_text("""
        lock-version = "1.0"
        [[packages]]
        name = "fast"
        marker = "'gpu' in extras or ('dev' in dependency_groups and os_name == 'nt')"
        wheels = [{name = "fast-1-cp312-cp312-manylinux1_x86_64.whl"}]
    """)
    assert read_pylock(lock, DependencySelection())["packages"] == []
    [package] = read_pylock(lock, DependencySelection(groups=("dev",)))["packages"]
    assert 'os_name == "nt"' in package["marker"]
    assert read_pylock(lock, DependencySelection(("gpu",)))["requires-python"] == ">=3.12,<3.13"
    lock.write_text(lock.read_text().replace("manylinux1", "macosx_11_0"))
    with pytest.raises(BadDescription, match="no file of fast for Linux"):
        read_pylock(lock, DependencySelection(("gpu",)))


def test_a_requirements_file_pins_the_project_beside_it(project: Path, index: Path) -> None:
    publish(index, "beta", "1.5")
    write_files(project, {"pyproject.toml": STANDARD, "requirements.txt": "beta==1.0"})
    assert list_versions() == LOCKED
    assert list_versions(extras="more", groups="dev") == {**LOCKED, "gamma": "1.0", "delta": "1.0"}
    assert list_versions("pyproject.toml") == {**LOCKED, "beta": "1.5", "delta": "1.0"}
    (project / "pyproject.toml").unlink()
    assert list_versions() == {"beta": "1.0"}
    with pytest.raises(BadDescription, match="need a project"):
        list_versions(extras="more")


def test_the_hashes_of_a_requirements_file_are_obeyed(project: Path, index: Path) -> None:
    run_uv("pip", "compile", "--generate-hashes", "pyproject.toml", "-o", "requirements.txt")
    assert list_versions() == LOCKED
    shutil.rmtree(index / "alpha")
    publish(index, "alpha", "1.0", "beta<1.9")
    with pytest.raises(BadDescription, match="hash"):
        list_versions("requirements.txt")


@pytest.mark.parametrize(
    ("files", "remedy"),
    [
        ({"uv.lock": "", "pdm.lock": ""}, "--requirements .*pdm.lock"),
        ({"Pipfile": ""}, "run: pipenv lock"),
        ({"Pipfile.lock": "{}"}, "write it again"),
        ({"environment.yml": ""}, "lacks a list `dependencies`"),
        ({"pixi.lock": ""}, "run: pixi lock"),
        ({"pixi.toml": ""}, "run: pixi lock"),
        ({"pylock.toml": 'lock-version = "2.0"'}, "write it again"),
    ],
)
def test_what_cannot_be_obeyed_is_refused(
    project: Path, files: dict[str, str], remedy: str
) -> None:
    write_files(project, files)
    with pytest.raises(BadDescription, match=remedy):
        list_versions()
