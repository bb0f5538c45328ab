"""Jobs and engines with conda environments."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.clients.conda_channels import publish_conda
from tests.harness.clients.python_projects import write_files
from tests.harness.cluster.local_cluster import StartCluster
from trimast.agent.environments.provider import BUILDING
from trimast.process.modules import IMPORT_ROOT
from trimast.process.package_index import index_variables
from trimast.process.uv import find_uv

TRIMAST = (sys.executable, "-m", "trimast.cli")
DECLARATION = """
name: lab
channels: [conda-forge, nodefaults]
dependencies:
  - python=3.12
  - click=8.2
  - pip:
    - -r requirements.txt
prefix: /home/ada/miniconda3/envs/lab
"""
SCRIPT = """
import os, ssl, sys
import click, click_plugins
from importlib.metadata import distribution
assert os.environ["CONDA_PREFIX"] == sys.prefix
print(sys.version_info[:2], distribution("click").read_text("INSTALLER").strip())
"""
ENGINE = """
import os, sys
import click
from trimast import jobs
def locate(_):
    return "caches" in sys.prefix and os.environ["CONDA_PREFIX"] == sys.prefix
print(list(jobs.map(locate, [0], requirements="current")))
"""


@pytest.fixture(autouse=True)
def project(start_cluster: StartCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    cluster = start_cluster(masters=1)
    monkeypatch.setenv("TRIMAST_MASTERS", ",".join(cluster.master_addresses))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "lab").mkdir()
    monkeypatch.chdir(tmp_path / "lab")
    return tmp_path / "lab"


def run(*command: str) -> str:
    result = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_a_job_shows_that_its_environment_is_being_built(project: Path, tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    files = {
        "bin/greet": "#!/bin/sh\necho hello\n",
        "bin/.greet-post-link.sh": f"until [ -e {gate} ]; do sleep 0.1; done",
    }
    publish_conda(tmp_path / "channel", "greet", "1", files=files)
    declaration = "channels: [../channel, nodefaults]\ndependencies: [greet]\n"
    write_files(project, {"environment.yml": declaration})
    command = (*TRIMAST, "run", "--clean", "--", "conda", "run", "greet")
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as job:
        assert job.stderr is not None
        try:
            assert any(BUILDING in line for line in job.stderr)
            assert BUILDING in run(*TRIMAST, "jobs")
            assert BUILDING in run(*TRIMAST, "job", "show", "last")
            assert BUILDING in run(*TRIMAST, "job", "explain", "last")
        finally:
            gate.touch()
        assert job.communicate()[0] == "hello\n"


@pytest.mark.long
def test_an_environment_file_with_packages_of_conda_forge_and_pypi(project: Path) -> None:
    files = {"environment.yml": DECLARATION, "requirements.txt": "click-plugins", "main.py": SCRIPT}
    write_files(project, files)
    assert run(*TRIMAST, "run", "--clean", "main.py") == "(3, 12) conda\n"


@pytest.mark.long
@pytest.mark.skipif(shutil.which("micromamba") is None, reason="needs micromamba")
def test_jobs_and_engines_get_the_active_conda_environment(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    prefix = tmp_path / "conda"
    python = str(prefix / "bin/python")
    version = sys.version_info[:2]  # Trimast itself is installed there.
    packages = (f"python={version[0]}.{version[1]}", "click")
    run("micromamba", "create", "-qy", f"-p{prefix}", "-cconda-forge", *packages)
    for name, value in index_variables(os.environ).items():
        monkeypatch.setenv(name, value)
    run(find_uv(), "pip", "install", f"--python={python}", "click-plugins", "-e", IMPORT_ROOT)
    monkeypatch.setenv("CONDA_PREFIX", str(prefix))
    monkeypatch.setenv("PATH", str(prefix / "bin"), prepend=os.pathsep)
    write_files(project, {"main.py": SCRIPT, "engine.py": ENGINE})
    assert run(*TRIMAST, "run", "--clean", "main.py") == f"{version} conda\n"
    assert run(python, "engine.py") == "[True]\n"
