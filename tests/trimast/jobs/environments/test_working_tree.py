"""A task imports the project from its sandbox, whatever the build backend and the layout."""

import io
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import read_tar, run_uv, unpack, write_files
from tests.harness.clients.upload_sink import UploadSink
from trimast.jobs.api import JobApi
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.archives import Archive, obtain_archive
from trimast.jobs.environments.inputs import Request
from trimast.jobs.project_files import ProjectWalk

EXTENSION = """#include <Python.h>
static PyModuleDef module = {PyModuleDef_HEAD_INIT, "fast", "first"};
PyMODINIT_FUNC PyInit_fast(void) { return PyModule_Create(&module); }
"""
MESON = """project('kit', 'c')
python = import('python').find_installation(pure: false)
python.install_sources('kit/__init__.py', subdir: 'kit')
python.extension_module('fast', 'fast.c', subdir: 'kit', install: true)
"""
CMAKE = """cmake_minimum_required(VERSION 3.18)
project(kit C)
find_package(Python COMPONENTS Interpreter Development.Module)
python_add_library(fast MODULE fast.c WITH_SOABI)
install(TARGETS fast DESTINATION kit)
"""


@pytest.fixture(autouse=True)
def project(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> Path:
    """Enter an empty directory. Only long tests download their backends."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    if not request.node.get_closest_marker("long"):
        monkeypatch.setenv("UV_NO_BUILD_ISOLATION", "1")
        monkeypatch.setenv("PATH", os.path.dirname(sys.executable), prepend=os.pathsep)
    (tmp_path / "kit").mkdir()
    monkeypatch.chdir(tmp_path / "kit")
    return tmp_path / "kit"


def settings(backend: str, *requires: str, version: str = 'version = "1"') -> str:
    return (
        f'[project]\nname = "kit"\ndescription = ""\n{version}\n'
        f'[build-system]\nrequires = {list(requires)}\nbuild-backend = "{backend}"\n'
    )


def git(*commands: str) -> None:
    identity = ["-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
    for command in commands:
        subprocess.run(["git", *identity, *command.split()], check=True)


def list_modification_times() -> dict[Path, int]:
    """Describe the working tree. Git may refresh its own index whenever it is asked."""
    return {path: path.stat().st_mtime_ns for path in Path().rglob("*") if ".git" not in path.parts}


def submit(entry: str = "pyproject.toml") -> Archive:
    """Return the archive of the current directory, and check that nothing was written there."""
    before = list_modification_times()
    archive = obtain_archive(Request((entry,), Path.cwd()))
    assert list_modification_times() == before
    return archive


def run_task(archive: Archive, code: str) -> str:
    """Return the output of Python code on an agent, with paths relative to its sandbox."""
    agent = Path.cwd().with_name("agent")
    shutil.rmtree(agent, ignore_errors=True)
    sandbox = agent / "sandbox"
    selection, _ = ProjectWalk(Path.cwd(), ()).take(entries_max=100)
    files = [entry for entry in selection.entries if not entry.is_directory]
    write_files(sandbox, {entry.name: Path(entry.path).read_text() for entry in files})
    if archive.generated_files:
        with tarfile.open(fileobj=io.BytesIO(archive.generated_files)) as tar:
            for name, data in unpack(archive.generated_files).items():
                (sandbox / name).write_bytes(data)
                (sandbox / name).chmod(tar.getmember(name).mode)
    for name, data in unpack(read_tar(archive)).items():
        (agent / Path(name).name).write_bytes(data)
    run_uv("pip", "install", "--no-deps", "--target", agent / "site", *agent.glob("*.whl"))
    paths = os.pathsep.join(str(sandbox / path) for path in archive.import_paths)
    command = [sys.executable, "-c", f"import site; site.addsitedir('site'); {code}"]
    variables = {"PYTHONPATH": paths, "MESOS_SANDBOX": str(sandbox)}
    output = subprocess.check_output(command, cwd=agent, env=variables, text=True)
    return output.replace(f"{sandbox}/", "").strip()


def test_packages_are_imported_from_where_setup_py_has_them(project: Path) -> None:
    homes = {"kit": "lib", "kit.more": "extra", "space.one": "src/space/one", "far.two": "two"}
    modules = [f"{home}/__init__.py" for home in homes.values()]
    arguments = f"name='kit', packages={list(homes)}, package_dir={homes}"
    write_files(project, dict.fromkeys([*modules, "tests/__init__.py", "build/lib/kit/old.py"], ""))
    write_files(project, {"setup.py": f"import setuptools; setuptools.setup({arguments})"})
    archive = submit(".")
    assert not archive.generated_files
    write_files(project, {"lib/__init__.py": "from . import new", "lib/new.py": ""})
    assert archive.is_current()
    code = "; ".join(f"import {name}; print({name}.__file__)" for name in homes)
    assert run_task(archive, code).split() == modules


def test_a_generated_module_joins_the_source_and_follows_its_input(project: Path) -> None:
    files = {
        "pyproject.toml": settings("setuptools.build_meta", "setuptools"),
        "setup.py": "import setuptools, shutil\n"
        "shutil.copy('table.in', 'kit/table.py')\nsetuptools.setup()",
        ".gitignore": "table.py",
        "table.in": "print(__file__)",
        "kit/table.py": "stale",
        "kit/__init__.py": "",
    }
    write_files(project, files)
    archive = submit()
    assert run_task(archive, "import kit.table") == "kit/table.py"
    _, summary = JobApi(UploadSink()).prepare({"command": ["true"], "project": str(project)})
    assert summary.requirements
    assert not summary.omissions
    write_files(project, {"kit/__init__.py": "EDITED = True"})
    assert archive.is_current()
    write_files(project, {"table.in": ""})
    assert not archive.is_current()


def test_a_build_gets_the_sources_that_are_sent(project: Path) -> None:
    files = {
        "pyproject.toml": settings("setuptools.build_meta", "setuptools"),
        "setup.py": "import glob, pathlib, setuptools\nopen('README.md').close()\n"
        "pathlib.Path('kit/table.py').write_text(' '.join(sorted(glob.glob('c/*.c'))))\n"
        "setuptools.setup(packages=['kit'])",
        ".gitignore": "ignored.c",
    }
    write_files(project, files)
    empty = ["README.md", "kit/__init__.py", "c/a.c", "c/excluded.c", "c/ignored.c"]
    write_files(project, dict.fromkeys(empty, ""))
    request = Request(("pyproject.toml",), project, exclude=("excluded.c", "*.md"))
    assert unpack(obtain_archive(request).generated_files) == {"kit/table.py": b"c/a.c"}
    archive = obtain_archive(request._replace(files=(f"{project}/c/ignored.c",)))
    assert unpack(archive.generated_files) == {"kit/table.py": b"c/a.c c/ignored.c"}
    write_files(project, {"kit/new.py": "", "run.log": ""})
    assert archive.is_current()
    write_files(project, {"c/new.c": ""})
    assert not archive.is_current()


def test_a_project_that_cannot_be_built_gets_a_remedy(project: Path) -> None:
    text = settings("uv_build", "uv_build")
    write_files(project, {"pyproject.toml": text})
    with pytest.raises(BadDescription, match="package = false"):
        submit()
    write_files(project, {"pyproject.toml": text + "[tool.uv]\npackage = false"})
    submit()


@pytest.mark.long
@pytest.mark.parametrize(
    "backend", ["hatchling.build", "flit_core.buildapi", "poetry.core.masonry.api", "pdm.backend"]
)
@pytest.mark.parametrize("module", ["kit/__init__.py", "src/kit/__init__.py"])
def test_every_backend_gives_the_working_tree(project: Path, backend: str, module: str) -> None:
    requirement = backend.partition(".build")[0].removesuffix(".masonry.api")
    write_files(project, {"pyproject.toml": settings(backend, requirement), module: ""})
    archive = submit()
    write_files(project, {module: "print(__file__)"})
    assert archive.is_current()
    assert run_task(archive, "import kit") == module


@pytest.mark.long
@pytest.mark.parametrize(("directory", "root"), [("", "."), ("member/", "..")])
def test_a_version_comes_from_git(project: Path, directory: str, root: str) -> None:
    requires = ("setuptools", "setuptools-scm")
    text = settings("setuptools.build_meta", *requires, version='dynamic = ["version"]')
    text += f'[tool.setuptools_scm]\nversion_file = "src/kit/_version.py"\nroot = "{root}"'
    write_files(project, {".gitignore": "_version.py", ".env": "", "docs/index.md": ""})
    write_files(project / directory, {"pyproject.toml": text, "src/kit/__init__.py": ""})
    git("init", "add .", "commit -m first", "tag v2.5")
    archive = submit(f"./{directory}")
    code = "import kit._version as v; print(v.__file__, v.version)"
    assert run_task(archive, code) == f"{directory}src/kit/_version.py 2.5"
    write_files(project / directory, {"src/kit/__init__.py": "EDITED = True"})
    assert archive.is_current()
    git("commit -am second", "tag v2.6")
    assert not archive.is_current()


@pytest.mark.long
@pytest.mark.parametrize(
    ("backend", "requirement"),
    [
        ("setuptools.build_meta", "setuptools"),
        ("mesonpy", "meson-python"),
        ("scikit_build_core.build", "scikit-build-core"),
    ],
)
def test_an_extension_is_beside_its_source(project: Path, backend: str, requirement: str) -> None:
    files = {
        "pyproject.toml": settings(backend, requirement),
        "setup.py": "from setuptools import *\n"
        "setup(packages=['kit'], ext_modules=[Extension('kit.fast', ['fast.c'])])",
        "meson.build": MESON,
        "CMakeLists.txt": CMAKE,
        "fast.c": EXTENSION,
        "kit/__init__.py": "",
    }
    write_files(project, files)
    archive = submit()
    write_files(project, {"kit/__init__.py": "print(__file__)"})
    assert archive.is_current()
    assert run_task(archive, "import kit.fast; print(kit.fast.__doc__)") == "kit/__init__.py\nfirst"
    write_files(project, {"fast.c": EXTENSION.replace("first", "second")})
    assert not archive.is_current()
