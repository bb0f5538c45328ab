"""A job gets what its code uses in the user's environment, which is not that of Trimast."""

import os
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import (
    list_packages,
    publish,
    read_tar,
    run_uv,
    write_files,
)
from tests.harness.clients.submission import prepare_submission
from trimast.jobs.description import BadDescription
from trimast.jobs.environments import origins
from trimast.jobs.environments.inputs import OWN_PYTHON
from trimast.jobs.environments.sources import choose_for_command
from trimast.jobs.environments.summary_text import describe_summary
from trimast.jobs.environments.user_code import add_user_python
from trimast.jobs.plan import Plan, make_plan

SITE = f"lib/python{OWN_PYTHON}/site-packages"


@pytest.fixture(autouse=True)
def paper(project: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a directory that is no project, with only the Python of the system on PATH."""
    paper = project.parent / "paper"
    write_files(paper, {"main.py": "import os, beta\n"})
    monkeypatch.chdir(paper)
    monkeypatch.setenv("PATH", os.defpath)
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        monkeypatch.delenv(name, raising=False)
    return paper


@pytest.fixture
def venv(paper: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Activate an environment with beta 1.0, although the index has 2.0."""
    venv = paper.parent / "venv"
    run_uv("venv", venv)
    run_uv("pip", "install", "--prefix", venv, "beta==1.0")
    monkeypatch.setenv("PATH", f"{venv}/bin:{os.defpath}")
    return venv


def plan(*arguments: str) -> Plan:
    job = prepare_submission("--", *arguments, is_local=False).job
    return make_plan(job, choose_for_command(job))


def list_planned(*arguments: str) -> list[str] | None:
    archive = plan(*arguments).archive
    return None if archive is None else list_packages(read_tar(archive))


@pytest.mark.usefixtures("venv")
def test_python_code_gets_the_active_environment() -> None:
    for command in ("main.py", "python main.py", "python3 -m main"):
        assert list_planned(*command.split()) == ["beta==1.0"]
    assert list_planned("uname") is None
    write_files(Path(), {".git/HEAD": "", "run.sh": "python main.py"})
    assert list_planned("run.sh") == ["beta==1.0"]


def test_an_environment_that_is_named_or_alone_need_not_be_active() -> None:
    run_uv("venv", "env")
    run_uv("pip", "install", "--prefix", "env", "beta==1.0")
    assert list_planned("main.py") == ["beta==1.0"]
    run_uv("venv", ".venv")
    assert list_planned("env/bin/python", "main.py") == ["beta==1.0"]
    assert plan("env/bin/python", "main.py").job.command == ["python", "main.py"]


@pytest.mark.parametrize("command", ["main.py", "python main.py", "python -m main"])
def test_a_script_brings_its_local_modules(command: str) -> None:
    files = {
        "main.py": "import json, utils as u  # unused\nimport data",
        "utils.py": "def f():\n    from models.deep import net",
        "models/deep/net.py": "from . import layers\nimport last",
        "models/deep/layers.py": "",
        "last.py": "import utils",
    }
    write_files(Path(), {**files, "unused.py": "", "data/large.csv": ""})
    planned = plan(*command.split())
    assert {file.name for file in planned.summarize().files} == set(files)
    assert (planned.job.words[0], planned.archive) == ("python3", None)


def test_requirements_keep_the_installed_versions_and_are_completed(venv: Path) -> None:
    index = venv.parent / "index"
    publish(index, "gamma", "1.0", "missing; sys_platform == 'win32' or python_version >= '3.30'")
    publish(index, "delta", "1.0")
    run_uv("pip", "install", "--prefix", venv, "gamma", "delta")
    Path("requirements.txt").write_text("beta\ngamma")
    assert list_planned("main.py") == ["beta==1.0", "delta==1.0", "gamma==1.0"]
    line = describe_summary(plan("main.py").summarize())[-1]
    assert line == f"packages: 3 from requirements.txt (not locked), with Python {OWN_PYTHON}"


def edit_beta(venv: Path) -> None:
    [module] = venv.glob(f"{SITE}/beta*.py")
    module.unlink()  # It may be a link to uv's cache.
    module.write_text("VERSION = 'edited'\n")


@pytest.mark.parametrize("declaration", ["requirements.txt", "uv.lock"])
def test_an_edit_of_a_declared_package_travels(venv: Path, declaration: str) -> None:
    if declaration == "uv.lock":
        Path("pyproject.toml").write_text(
            '[project]\nname = "paper"\nversion = "1"\ndependencies = ["beta==1.0"]\n'
        )
        run_uv("lock")
    else:
        Path(declaration).write_text("beta==1.0")
    assert list_planned("main.py") == ["beta==1.0"]
    edit_beta(venv)
    assert list_planned("main.py") == ["wheels/beta"]


def test_an_edit_that_is_too_large_to_send_is_refused(
    venv: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(origins, "BYTES_MAX", 1)
    edit_beta(venv)
    with pytest.raises(BadDescription, match="you have changed the installed beta"):
        plan("main.py")


def test_a_lock_gets_the_python_of_the_environment() -> None:
    project = '[project]\nname = "paper"\nversion = "1"\nrequires-python = ">=3.11"\n'
    Path("pyproject.toml").write_text(project)
    run_uv("lock")
    write_files(Path(), {".venv/pyvenv.cfg": "version_info = 3.11.2\n"})
    assert plan("main.py").summarize().python == "3.11"


def test_a_local_version_is_kept(venv: Path) -> None:
    run_uv("pip", "install", "--prefix", venv, publish(venv.parent / "cpu", "beta", "2.0+cpu"))
    [origin] = venv.glob(f"{SITE}/*2.0+cpu*/direct_url.json")
    origin.unlink()
    record = origin.with_name("RECORD")
    rows = [row for row in record.read_text().splitlines() if origin.name not in row]
    record.write_text("\n".join(rows))
    for old in venv.glob(f"{SITE}/beta-1.0*/METADATA"):
        old.unlink()
    Path("requirements.txt").write_text("beta")
    assert list_planned("main.py") == ["wheels/beta"]


@pytest.mark.usefixtures("venv")
def test_the_environment_replaces_a_declaration_that_cannot_be_resolved(
    caplog: pytest.LogCaptureFixture,
) -> None:
    Path("requirements.txt").write_text("beta==0.1")
    assert list_planned("main.py") == ["beta==1.0"]
    assert "requirements.txt cannot be used" in caplog.text
    Path("requirements.txt").write_text("beta==2.0")
    assert list_planned("main.py") == ["beta==2.0"]


def test_packages_without_a_record_are_sent(
    venv: Path, project: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files = {
        "old.py": "",
        "old-1.0.egg-info/PKG-INFO": "Metadata-Version: 1.1\nName: old\nVersion: 1.0\n",
        "old-1.0.egg-info/installed-files.txt": "../old.py\nPKG-INFO\n",
        "lab.egg-link": f"{project}/src\n../",
        "easy-install.pth": f"{project}/src\n",
    }
    write_files(venv / SITE, files)
    write_files(project, {"src/lab.egg-info/PKG-INFO": "Name: lab\nVersion: 0.3\n"})
    assert list_planned("main.py") == ["beta==1.0", "wheels/lab", "wheels/old"]

    write_files(venv / SITE, {"lost-1.egg-info/PKG-INFO": "Name: lost\nVersion: 1\n"})
    with pytest.raises(BadDescription, match=r"imports beta .* --requirements"):
        plan("main.py")
    Path("main.py").write_text("import os\n")
    assert list_planned("main.py") is None
    assert "the job lacks the packages of" in caplog.text


@pytest.mark.parametrize("declaration", ["requirements.txt", "environment.yml"])
def test_an_active_conda_environment_replaces_a_declaration(venv: Path, declaration: str) -> None:
    (venv / "conda-meta").mkdir()
    Path(declaration).touch()
    job = prepare_submission("--project=.", "main.py", is_local=False).job
    assert add_user_python(job, choose_for_command(job)).requirements == ("current",)
