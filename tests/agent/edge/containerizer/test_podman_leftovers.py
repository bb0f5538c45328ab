"""Ends leftovers of containers. test_podman_containers.py does so with whole tasks."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from agent.edge.containerizer.podman import Podman
from agent.edge.containerizer.podman_leftovers import clean_up_leftovers
from tests.agent.edge.containerizer.container_node import fake_rules


@pytest.mark.parametrize(
    ("container_id", "is_killed"),
    [("c1", True), ("c2", False), ("", False)],
    ids=["monitor", "other_process_with_its_pid", "never_created"],
)
def test_only_the_monitor_of_the_container_is_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, container_id: str, is_killed: bool
) -> None:
    podman = Podman(fake_rules(tmp_path / "home", monkeypatch))
    id_file, monitor_file = tmp_path / "id", tmp_path / "monitor"
    id_file.write_text(container_id)
    command = ["sh", "-c", "echo; read line", "conmon", "c1"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True) as process:
        assert process.stdout is not None
        process.stdout.read(1)  # Its command line cannot be read while it still starts.
        monitor_file.write_text(str(process.pid))
        asyncio.run(clean_up_leftovers(podman, id_file, monitor_file))
        process.communicate(b"\n")
    assert (process.returncode == -9) is is_killed
