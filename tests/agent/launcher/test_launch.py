"""The launch of a process that was just born, and the report about it."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from tests.harness.launcher.rig import launch_id
from trimast.agent.launcher.launch import launch_of_child, report_of
from trimast.agent.launcher.messages import LaunchPhase, StartTask
from trimast.agent.launcher.processes import process_facts
from trimast.process.system_calls import pidfd_send_signal


@pytest.fixture
def child() -> Iterator[int]:
    """A child process that does nothing."""
    with subprocess.Popen(["sleep", "infinity"]) as process:
        yield process.pid
        process.kill()


def test_a_launch_has_pid_start_time_and_boot_id_of_its_process(child: int) -> None:
    order = StartTask(launch_id("t"), "/bin/true", (), {}, "/box", "out", "err", None, cgroup="g")
    launch = launch_of_child(order, child, "boot-1", errors=-1)
    facts = process_facts(child)
    assert facts is not None
    try:
        report = report_of(launch)
        assert (report.launch, report.phase, report.pid) == (
            launch_id("t"),
            LaunchPhase.RUNNING,
            child,
        )
        assert (report.start_ticks, report.boot_id) == (facts.start_ticks, "boot-1")
        assert (launch.directory, launch.cgroup, launch.is_child) == ("/box", "g", True)
        pidfd_send_signal(launch.handle, 0)  # Fails if the handle is not a pidfd.
    finally:
        os.close(launch.handle)
