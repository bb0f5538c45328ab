"""The command line sends projects and environments, and a real agent builds them."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.clients.python_projects import a_pyproject, enter_project, run_uv
from tests.harness.cluster.local_cluster import StartCluster
from trimast import jobs
from trimast.jobs.description import BadDescription
from trimast.model.jobs.choices import BUILD_FAILED

pytestmark = pytest.mark.long


def trimast(line: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "trimast.cli", *line.split()]
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False
    )


def test_commands_run_with_their_packages_and_failures_are_explained(
    start_cluster: StartCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    project = enter_project(tmp_path, monkeypatch)
    run_uv("lock")
    # The agent has its own index, because a client sends what its index lacks.
    mirror = shutil.copytree(tmp_path / "index", tmp_path / "mirror")
    with monkeypatch.context() as patch:
        patch.setenv("UV_DEFAULT_INDEX", mirror.as_uri())
        cluster = start_cluster(masters=1)
    monkeypatch.setenv("TRIMAST_MASTERS", ",".join(cluster.master_addresses))
    monkeypatch.chdir(project / "tools")

    versions = {
        "run ../inline.py": "2.0",
        "run --clean train.py": "1.0",
        "run --project .. lab-tool": "1.0",
        "run --requirements beta<2 ../inline.py": "1.0",
    }
    for line, version in versions.items():
        result = trimast(line)
        assert result.stdout == f"beta {version}\n", result.stderr

    Path("first.sh").write_text("uv run train.py >state/out && cp state/out out")
    first = trimast(
        "submit --wait --clean --name first --volume v:state:10M --outputs out first.sh"
    )
    assert first.returncode == 0, first.stderr
    second = trimast("run --clean --input-from first cat inputs/first/0/tools/out")
    assert second.stdout == "beta 1.0\n", second.stderr

    conflict = trimast("run --requirements alpha --requirements beta>=2 true")
    assert conflict.returncode == 2
    assert "No solution found" in conflict.stderr

    (mirror / "alpha/index.html").write_text("")
    unbuilt = "--project .. --python-version >=3.11,<4"
    healthy = trimast(
        "submit --wait --service --name updated --update-min-healthy-time 1s sleep 99"
    )
    assert healthy.returncode == 0, healthy.stderr
    for kind in ("--count 3", "--service", "--service --name updated"):
        failed = trimast(f"submit --wait {kind} {unbuilt} -- lab-tool")
        assert failed.returncode == 1
        assert failed.stderr.count("the output of the failed build") == 1, failed.stderr

    with pytest.raises(jobs.CallFailed, match=BUILD_FAILED) as raised:
        jobs.map(
            abs, range(3), chunk=1, project="..", return_exceptions=True, requirements="../uv.lock"
        )
    assert str(raised.value).count("Creating virtual environment") == 1


def test_extras_and_groups_reach_commands_and_engines(
    start_cluster: StartCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    project = enter_project(tmp_path, monkeypatch)
    optional = (
        '[project.optional-dependencies]\nold = ["alpha"]\n[dependency-groups]\ntest = ["beta"]'
    )
    (project / "pyproject.toml").write_text(a_pyproject("lab") + optional)
    run_uv("lock")
    cluster = start_cluster(masters=1)
    monkeypatch.setenv("TRIMAST_MASTERS", ",".join(cluster.master_addresses))
    for options in ("--extra old", "--clean --group test"):
        result = trimast(f"run {options} tools/train.py")
        assert result.stdout == "beta 1.0\n", result.stderr
    with pytest.raises(BadDescription, match="typo"):
        jobs.map(abs, [1], project=".", extras=["typo"])
