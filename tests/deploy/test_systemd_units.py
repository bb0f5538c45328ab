"""Units of systemd: required settings and syntax."""

import os
import re
import shutil
import subprocess
from dataclasses import fields
from pathlib import Path

import pytest

from trimast.agent.config import AgentConfig
from trimast.master.config import MasterConfig

DIRECTORY = Path(__file__).parent.parent.parent / "deploy" / "systemd"
UNITS = ("trimast-master.service", "trimast-agent.service")


def settings(name: str) -> dict[str, str]:
    """The settings of all sections. Only SystemCallFilter occurs twice: allowed and forbidden
    calls."""
    found: dict[str, str] = {}
    for line in (DIRECTORY / name).read_text(encoding="utf-8").splitlines():
        if not line or line.startswith(("#", "[")):
            continue
        key, equals, value = line.partition("=")
        assert equals, f"{name}: {line}"
        assert key not in found or key == "SystemCallFilter", f"{name}: {key} is there twice"
        found[key] = value
    return found


def variables(name: str) -> dict[str, str]:
    lines = (DIRECTORY / name).read_text(encoding="utf-8").splitlines()
    given = [line.removeprefix("# ") for line in lines if re.match(r"(# )?TRIMAST_", line)]
    return dict(line.split("=", 1) for line in given)


@pytest.mark.parametrize("name", UNITS)
def test_units_are_restarted_and_have_a_watchdog(name: str) -> None:
    unit = settings(name)
    assert unit["Type"] == "notify"
    assert unit["NotifyAccess"] == "main"
    assert unit["Restart"] == "always"
    assert unit["StartLimitIntervalSec"] == "0"
    assert int(unit["WatchdogSec"]) >= 10
    assert unit["TasksMax"] == "infinity"
    assert int(unit["OOMScoreAdjust"]) < 0


def test_tasks_outlive_the_unit_of_their_agent() -> None:
    unit = settings("trimast-agent.service")
    assert unit["KillMode"] == "process"
    assert unit["Delegate"] == "yes"
    assert unit["OOMPolicy"] == "continue"


def test_a_shutdown_sends_no_sigterm_until_the_agent_has_exited(tmp_path: Path) -> None:
    """systemd sends SIGTERM when ExecStop returns, and that signal could overtake SIGUSR1."""
    systemctl = tmp_path / "systemctl"
    systemctl.write_text("#!/bin/sh\necho stopping")
    systemctl.chmod(0o755)
    exec_stop = settings("trimast-agent.service")["ExecStop"].removeprefix("-").replace("$$", "$")
    slow_agent = "trap 'sleep 0.2; touch stopped; kill $!' USR1; sleep 30 & echo ready; wait"
    with subprocess.Popen(["sh", "-c", slow_agent], cwd=tmp_path, stdout=subprocess.PIPE) as agent:
        assert agent.stdout is not None
        agent.stdout.readline()
        variables = {"PATH": f"{tmp_path}:{os.defpath}", "MAINPID": str(agent.pid)}
        command = ["sh", "-c", f"{exec_stop}; test -e stopped"]
        with subprocess.Popen(command, cwd=tmp_path, env=variables) as shutdown:
            agent.wait()
    assert shutdown.returncode == 0


def test_the_unit_of_agents_does_not_restrict_their_tasks() -> None:
    hindrances = ("Protect", "Private", "NoNewPrivileges", "SystemCall", "Restrict", "Capability")
    assert [key for key in settings("trimast-agent.service") if key.startswith(hindrances)] == []


def test_a_master_can_write_only_to_its_data_directory() -> None:
    unit = settings("trimast-master.service")
    assert unit["ProtectSystem"] == "strict"
    assert unit["NoNewPrivileges"] == "yes"
    assert unit["User"] == "trimast"
    data_dir = variables("master.env.example")["TRIMAST_DATA_DIR"]
    assert data_dir == f"/var/lib/{unit['StateDirectory']}/data"


@pytest.mark.parametrize(
    ("name", "config"), [("master.env.example", MasterConfig), ("agent.env.example", AgentConfig)]
)
def test_the_examples_contain_only_existing_settings(name: str, config: type) -> None:
    known = {f"TRIMAST_{field.name.upper()}" for field in fields(config)}
    assert set(variables(name)) <= known


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="there is no systemd")
@pytest.mark.parametrize("name", UNITS)
def test_systemd_accepts_every_unit(name: str, tmp_path: Path) -> None:
    # The check also searches the program, which is not installed here.
    text = re.sub(
        r"^ExecStart=\S+", "ExecStart=/bin/true", (DIRECTORY / name).read_text("utf-8"), flags=re.M
    )
    (tmp_path / name).write_text(text, encoding="utf-8")
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", "--recursive-errors=no", str(tmp_path / name)],
        capture_output=True,
        text=True,
        check=False,
        env={"PATH": os.environ["PATH"], "SYSTEMD_LOG_LEVEL": "warning"},
    )
    complaints = [line for line in done.stderr.splitlines() if name in line]
    assert complaints == []
    assert done.returncode == 0, done.stderr


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="there is no systemd")
def test_a_master_is_confined_as_far_as_it_can_be() -> None:
    """Only the network, and the users who connect over loopback, remain exposed."""
    command = ["systemd-analyze", "security", "--offline=true", str(DIRECTORY / UNITS[0])]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    [exposure] = re.findall(r"Overall exposure level .*: ([0-9.]+)", done.stdout)
    assert float(exposure) <= 1.3
