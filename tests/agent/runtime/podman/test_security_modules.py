"""Under a simulated AppArmor, runc replaces crun, or else the agent names the problem."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.container_node import FAKE_IMAGE, ContainerNode, fake_rules, play
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.podman import client, security_modules
from trimast.agent.runtime.podman.client import Podman
from trimast.agent.runtime.podman.settings import PodmanRules


@pytest.fixture
def rules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> PodmanRules:
    rules = fake_rules(tmp_path / "home", monkeypatch)
    (tmp_path / "home/podman/default_runtime").write_text("/usr/bin/crun\n")
    (tmp_path / "profiles").write_text("podman (unconfined)\ncrun (unconfined)\n")
    monkeypatch.setattr(security_modules, "APPARMOR_PROFILES", tmp_path / "profiles")
    (tmp_path / "runc").touch(0o755)
    variables = client.environment()
    variables["PATH"] = f"{tmp_path}:{variables['PATH']}"
    monkeypatch.setattr(client, "environment", lambda: variables)
    return rules


def choose(rules: PodmanRules) -> tuple[str, bool]:
    """Return the name of the runtime, and whether there is a problem."""
    podman = Podman(rules)
    installation = asyncio.run(podman.describe())
    return Path(installation.runtime).name, bool(podman.problem)


def test_a_container_runs_with_runc_and_keeps_its_restriction(
    rules: PodmanRules, tmp_path: Path
) -> None:
    async def story(node: ContainerNode) -> None:
        node.start("true")
        assert await node.exit_code() == 0

    play(tmp_path, rules, Isolation.PROCESS, FAKE_IMAGE, story)
    calls = (tmp_path / "home/podman/calls").read_text().splitlines()
    [run] = [call for call in calls if "no-new-privileges" in call]
    assert f"--runtime={tmp_path}/runc" in run


def test_a_runtime_that_the_operator_has_chosen_stays(rules: PodmanRules, tmp_path: Path) -> None:
    assert choose(replace(rules, run_args=("--runtime", "crun"))) == ("crun", True)
    (tmp_path / "home/podman/default_runtime").write_text("/usr/bin/runsc\n")
    assert choose(rules) == ("runsc", False)


def test_crun_stays_where_it_works(rules: PodmanRules, tmp_path: Path) -> None:
    assert choose(replace(rules, new_privileges=True)) == ("crun", False)
    (tmp_path / "profiles").write_text("containers-default-0.57 (enforce)\n")
    assert choose(rules) == ("crun", False)
