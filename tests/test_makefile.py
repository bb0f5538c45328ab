"""The first commands of a newcomer install only what they need, and only into the clone."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.harness.sources import ROOT
from tests.tiers import CI_TIERS, REST_PATHS


def list_commands(directory: Path, *targets: str) -> str:
    """Return the commands that make would run in a fresh clone."""
    (directory / "pyproject.toml").touch()
    (directory / "tests/conformance/pymesos").mkdir(parents=True, exist_ok=True)
    (directory / "tests/conformance/pymesos/install.py").touch()
    shutil.copy(ROOT / "Makefile", directory)
    return subprocess.check_output(["make", "--dry-run", *targets], cwd=directory, text=True)


@pytest.mark.parametrize(
    ("target", "extras"),
    [("demo", set()), ("test", {"test"}), ("test-all", {"test", "dev", "results"})],
)
def test_a_target_installs_only_its_extras(tmp_path: Path, target: str, extras: set[str]) -> None:
    commands = list_commands(tmp_path, target)
    assert "-e .;" in commands
    assert set(re.findall(r"-e '\.\[(\w+)\]'", commands)) == extras


@pytest.mark.parametrize("target", ["demo", "test"])
def test_the_only_system_package_of_a_newcomer_is_venv(tmp_path: Path, target: str) -> None:
    commands = list_commands(tmp_path, target)
    assert set(re.findall(r"apt-get install (?:-qy )?([\w -]+)", commands)) == {"python3-venv"}
    assert not re.search("install_packages|npm|micromamba", commands)


def test_ci_and_test_all_run_each_tier_of_ci_once(tmp_path: Path) -> None:
    ci_targets = re.findall(r"(?m)^make (\S+)", (ROOT / ".ci" / "run").read_text())
    for targets in (ci_targets, ["test-all"]):
        commands = list_commands(tmp_path, *targets)
        tiers = re.findall(r"(?m)/pytest .*--tier=(\w+)$", commands)
        assert tiers == list(CI_TIERS)


def test_the_paths_of_the_tiers_exist() -> None:
    assert [path for path in REST_PATHS if not (ROOT / path).exists()] == []
