"""A submission sends what the user has, or says what differs."""

import json
import os
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.harness.clients.python_projects import write_files
from tests.harness.clients.upload_sink import UploadSink
from trimast.cli.job import dry_run
from trimast.cli.job.submit import run, submit
from trimast.jobs import JobDiffers
from trimast.jobs.api import JobApi
from trimast.jobs.environments.own_environment import list_environments
from trimast.jobs.environments.summary import Summary
from trimast.jobs.environments.summary_text import describe_summary, warn_about_differences

ON_MIRROR = f"/packages/0a/1b/{'2c' * 30}/a.whl"


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    root = tmp_path / "study"
    root.mkdir()
    monkeypatch.chdir(root)
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "UV_PROJECT_ENVIRONMENT"):
        monkeypatch.delenv(name, raising=False)
    git("init")
    return root


def git(arguments: str) -> None:
    subprocess.run(["git", *arguments.split()], check=True, capture_output=True)


def write(names: str, text: str = "x") -> None:
    write_files(Path(), dict.fromkeys(names.split(), text))


def prepare(root: Path, **fields: Any) -> Summary:
    job = {"command": ["true"], "project": str(root), "requirements": "none", **fields}
    return JobApi(UploadSink()).prepare(job)[1]


def list_sent(summary: Summary) -> set[str]:
    return {file.name for file in summary.files} - {".gitignore", ".gitmodules"}


def test_tracked_files_travel_unless_they_may_be_secret(root: Path) -> None:
    write(".gitignore", "log*\n.env*")
    write("logic.py logs/deep/parse.py logs/deep/1.txt .env .env.example library/logger.py")
    git("add --force logic.py logs/deep/parse.py .env .env.example")
    git("-C library init")
    git("-C library add logger.py")
    sent = {"logic.py", "logs/deep/parse.py", ".env.example", "library/logger.py"}
    assert list_sent(prepare(root)) == sent


@pytest.mark.parametrize("directory", [".", "tables"])
def test_the_printed_options_add_all_that_was_left_out(root: Path, directory: str) -> None:
    write(".gitignore", "/data/\n*.csv\n*.egg-info\n.env")
    wanted = {"data/raw/1", ".env", *(f"tables/{number}.csv" for number in range(12))}
    write(" ".join(wanted))
    write("../outside __pycache__/a.pyc a.egg-info/PKG-INFO .venv/pyvenv.cfg")
    write(".pdm-build/.gitignore .pdm-build/study.pth", "*")
    os.symlink("../outside", "far away")
    os.chdir(directory)
    options = describe_summary(prepare(root))[-1].partition("to add: ")[2]
    summary = prepare(root, files=shlex.split(options)[1::2])
    assert list_sent(summary) == {*wanted, "far away"}
    assert not summary.omissions


def test_python_is_warned_about_the_rest_of_a_directory(root: Path) -> None:
    write(".gitignore", "data")
    write("data/sent data/rest")
    with pytest.warns(JobDiffers) as caught:
        warn_about_differences(prepare(root, files=["data/sent"]))
    [warning] = caught
    assert (
        str(warning.message) == "left out: data/rest (ignored by Git); to add: files=['data/rest']"
    )
    assert warning.filename == __file__
    assert not prepare(root, exclude=["data"]).omissions


@pytest.mark.parametrize(
    ("name", "text", "sent"),
    [
        (
            "pip.conf",
            "index-url = https://ann:hid$d@en@corp/simple",
            "index-url = https://corp/simple",
        ),
        (
            "requirements/a.txt",
            "a @ git+https://hidden@corp/a.git@v1",
            "a @ git+https://corp/a.git@v1",
        ),
        ("uv.lock", 'a = "http://corp?rev=1&token=hidden"', 'a = "http://corp"'),
        ("Pipfile", "https://a.fury.io/1a2B-cdefghijklmn/ann/", "https://a.fury.io/****/****/"),
        ("uv.toml", 'url = "https://corp/x7Kq2LmZ9pRt4VwB"', 'url = "https://corp/****"'),
        ("pdm.lock", f"http://corp/{'3f' * 16}{ON_MIRROR}", f"http://corp/****{ON_MIRROR}"),
        ("pyproject.toml", 'password = "hidden"', 'password = ""'),
    ],
)
def test_credentials_are_sent_only_on_request(root: Path, name: str, text: str, sent: str) -> None:
    harmless = "\n# https://ann:${TOKEN}@corp ssh://git@corp é"
    harmless += f" https://corp{ON_MIRROR} https://github.com/a/b/raw/{'1a' * 20}/c"
    harmless += " https://corp/artifactory/api/pypi/pypi-remote/simple, see https://corp/wiki"
    write(name, text + harmless)
    assert UploadSink().send({"project": str(root)}) == {name: sent + harmless}
    assert describe_summary(prepare(root))[-1].endswith(f"--file {name}")
    assert UploadSink().send({"project": str(root), "files": [name]}) == {name: text + harmless}


@pytest.mark.parametrize("secret", ["/hidden/", "/a.hidden/simple", "/simple?hidden", "/a;hidden"])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("pyproject.toml", '[[tool.poetry.source]]\nurl = "SOURCE"'),
        ("pyproject.toml", '[tool.uv.sources]\na = { git = "SOURCE" }'),
        ("pyproject.toml", '[dependency-groups]\ndev = ["a @ SOURCE"]'),
        ("pyproject.toml", '# [[tool.uv.index]]\n# url = "SOURCE"'),
        ("requirements.txt", "SOURCE"),
        ("requirements.txt", "# -i SOURCE"),
        ("setup.cfg", "dependency_links =\n  https://pypi.org/simple\n  SOURCE"),
        ("setup.py", "setup(install_requires=['a @ git+SOURCE'])"),
        ("tox.ini", "setenv = PIP_EXTRA_INDEX_URL = SOURCE"),
        ("poetry.lock", 'url = "SOURCE"'),
    ],
)
def test_no_shape_of_token_travels_in_a_source(
    root: Path, name: str, text: str, secret: str
) -> None:
    write(name, text.replace("SOURCE", f"https://corp{secret}"))
    assert "hidden" not in UploadSink().send({"project": str(root)})[name]


def test_links_and_the_settings_of_a_program_travel_unchanged(root: Path) -> None:
    text = """
        [project.urls]
        Source = "https://corp/team/study"
        [tool.poetry]
        homepage = "https://corp/study"
        [tool.uv]  # See https://corp/wiki?page=uv
        [tool.study]
        url = "https://corp/data/1.zip"
    """
    write("pyproject.toml", text)
    assert UploadSink().send({"project": str(root)}) == {"pyproject.toml": text}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("pixi.lock", "- conda: https://conda.anaconda.org/bioconda/noarch/a-1-0.conda"),
        ("pixi.lock", "- conda: https://corp/conda-forge/linux-64/a-1-0.tar.bz2"),
        ("environment.yml", "channels: [https://repo.anaconda.com/pkgs/main, https://corp/conda]"),
        ("uv.lock", 'url = "https://corp/repository/pypi/packages/a-b/1.0/a_b-1.0.tar.gz"'),
        ("uv.lock", 'git = "https://github.com/a/b?subdirectory=c&tag=v1#1a2b"'),
        ("setup.py", "setup(url='https://simplejson.readthedocs.io/en/latest')"),
    ],
)
def test_public_locations_travel_unchanged(root: Path, name: str, text: str) -> None:
    write(name, text)
    assert UploadSink().send({"project": str(root)}) == {name: text}


@pytest.mark.parametrize(
    "url",
    [
        "https://conda.anaconda.org/t/hidden/team",
        "https://objects.githubusercontent.com/a.whl?jwt=hidden",
        "https://pypi.org/simple,https://corp/hidden/simple",
    ],
)
def test_no_token_travels_beside_a_public_host(root: Path, url: str) -> None:
    write("pip.conf", f"find-links = {url}")
    assert "hidden" not in UploadSink().send({"project": str(root)})["pip.conf"]


def test_content_that_git_has_not_fetched_is_named(root: Path) -> None:
    write("model", f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 9\n")
    write(".gitmodules", "")
    os.mkdir("vendor")
    git(f"update-index --add --cacheinfo 160000,{'1' * 40},vendor")
    line = describe_summary(prepare(root))[-1]
    assert "model (only a Git LFS pointer); vendor (submodule not checked out)" in line


def test_the_packages_of_the_agent_are_no_silent_default(root: Path) -> None:
    write("train.py")
    assert "those of the agent" in describe_summary(prepare(root, requirements=[]))[-1]
    assert len(describe_summary(prepare(root, requirements="none"))) == 1


def test_differences_from_the_users_environment_are_named(root: Path) -> None:
    for package in ("six-1.16.0", "Same_Name-2.0", "extra-1", "pip-25", "setuptools-66"):
        write(f".venv/lib/python3.11/site-packages/{package}.dist-info/METADATA")
    packages = ["new==1", "same-name==2.0.0", "six==1.17.0"]
    summary = Summary(root, requirements=["uv.lock"], packages=packages, python="3.12")
    assert describe_summary(summary.compared_with(list_environments(root)))[1].split("; ") == [
        "packages: 3 from uv.lock, with Python 3.12",
        ".venv has Python 3.11 (--python-version 3.11)",
        ".venv differs: six 1.16.0 (job: 1.17.0)",
        "only in .venv: extra, setuptools (see --requirements)",
        "not in .venv: new",
    ]


@pytest.mark.parametrize("command", [submit, run])
@pytest.mark.parametrize("program", ["tools/train.py", "job.sh"])
def test_a_dry_run_shows_everything_and_needs_no_master(
    command: Any, program: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dry_run, "_describe_target", lambda *_: "")
    write("job.sh", "#!/bin/sh\n#SBATCH --array=1-2\npython3 tools/train.py\n")
    write(".env", "TOKEN=hidden")
    before = set(Path().rglob("*"))
    arguments = ["--dry-run", "--master=127.0.0.1:1", "--project=.", program]
    result = CliRunner().invoke(command, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    text, _, job = result.stdout.partition("\njob:\n")
    for expected in ("--file .env", "\n  tools/train.py\n", "packages to install:"):
        assert expected in text
    assert json.loads(job)["environment"]
    assert set(Path().rglob("*")) == before


def test_a_dry_run_refuses_an_invalid_job() -> None:
    options = ["--dry-run", "--master=127.0.0.1:1", "--requirements=none", "--time-limit=soon"]
    result = CliRunner().invoke(submit, [*options, "true"])
    assert result.exit_code == 2
    assert "not a valid duration" in result.stderr
