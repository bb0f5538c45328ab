"""`trimast agent reset` does not move the files of running tasks."""

import subprocess
from pathlib import Path

from click.testing import CliRunner

from trimast.cli.machines.control import reset
from trimast.cli.machines.directories import Endpoint, machine


def test_a_task_without_a_launcher_prevents_a_reset(tmp_path: Path) -> None:
    agent = machine(tmp_path, "agent")
    sandbox = agent.data / "sandbox"
    sandbox.mkdir(parents=True)
    agent.write_agent_settings(["127.0.0.1:1"], Endpoint("127.0.0.1", "127.0.0.1"))
    with subprocess.Popen(
        ["sh", "-c", "echo; read line"],
        env={"MESOS_SANDBOX": str(sandbox)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as task:
        assert task.stdout is not None
        task.stdout.readline()
        refused = CliRunner().invoke(reset, ["--dir", str(tmp_path)])
        assert refused.exit_code == 1
        assert str(task.pid) in refused.output
        assert sandbox.exists()
    assert CliRunner().invoke(reset, ["--dir", str(tmp_path)]).exit_code == 0
