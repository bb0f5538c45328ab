"""A task with a lease runs only until the time that its agent has named."""

import os
import signal
import time

import pytest

from tests.harness.launcher.rig import Rig, await_that
from trimast.agent.launcher.messages import Lease
from trimast.agent.launcher.processes import is_stopped

WRITER = "trap 'echo >saved; exit' TERM; while :; do echo >>rows; sleep 0.01; done"


@pytest.fixture(params=["rig", "held"])
def launcher(request: pytest.FixtureRequest) -> Rig:
    """A launcher without cgroups, and one with them if the machine has them."""
    rig: Rig = request.getfixturevalue(request.param)
    return rig


def renew(launcher: Rig, for_s: float, name: str = "job") -> None:
    until_s = time.clock_gettime(time.CLOCK_BOOTTIME) + for_s
    launcher.say(type="RenewLease", until_s=until_s, launches=[name])


def start_and_freeze(launcher: Rig, line: str = WRITER, pid_file: str = "") -> None:
    launcher.start("job", line, lease=Lease(pid_file=pid_file))
    renew(launcher, 3600)
    assert launcher.next()["phase"] == "running"
    await_that((launcher.boxes / "rows").exists)
    renew(launcher, 0.2)
    assert launcher.next()["paused"] is True


def assert_still(launcher: Rig) -> None:
    time.sleep(0.05)
    size = (launcher.boxes / "rows").stat().st_size
    time.sleep(0.1)
    assert (launcher.boxes / "rows").stat().st_size == size


def test_a_task_starts_only_with_a_lease(launcher: Rig) -> None:
    launcher.start("job", "true", lease=Lease())
    renew(launcher, -1)
    renew(launcher, 3600, "job2")
    launcher.start("other", "sleep 600")
    assert launcher.next()["launch"] == "other"
    launcher.say(type="CancelStart", launch="job")
    assert launcher.next()["phase"] == "revoked"


def test_an_attempt_that_was_given_up_never_runs_again(launcher: Rig) -> None:
    start_and_freeze(launcher)
    launcher.say(type="SignalTask", launch="job", number=signal.SIGTERM, mark="by_order")
    launcher.say(type="PauseTask", launch="job", paused=False)
    assert_still(launcher)
    launcher.say(type="SignalTask", launch="job", number=signal.SIGKILL, mark="")
    assert launcher.next()["signal"] == signal.SIGKILL
    assert not (launcher.boxes / "saved").exists()


def test_a_renewal_thaws_a_task_and_delivers_the_signal_that_has_waited(launcher: Rig) -> None:
    start_and_freeze(launcher)
    launcher.say(type="SignalTask", launch="job", number=signal.SIGTERM, mark="by_order")
    renew(launcher, 3600)
    thawed = launcher.next()
    assert (thawed["paused"], Lease(*thawed["lease"]).frozen_since_s) == (False, None)
    assert Lease(*thawed["lease"]).frozen_s > 0
    await_that((launcher.boxes / "saved").exists)


def test_the_next_launcher_keeps_a_task_frozen(launcher: Rig) -> None:
    start_and_freeze(launcher)
    launcher.kill()
    launcher.begin()
    launcher.say(type="SignalTask", launch="job", number=signal.SIGTERM, mark="by_order")
    assert launcher.watch("job")["paused"] is True
    assert_still(launcher)
    renew(launcher, 3600)
    await_that((launcher.boxes / "saved").exists)


def test_a_container_outside_the_process_group_is_frozen_too(rig: Rig) -> None:
    line = "setsid sh -c 'echo $$ >pid; while :; do echo >>rows; sleep 0.01; done' & wait"
    start_and_freeze(rig, line, pid_file=str(rig.boxes / "pid"))
    pid = int((rig.boxes / "pid").read_text())
    try:
        await_that(lambda: is_stopped(pid))
        assert_still(rig)
        renew(rig, 3600)
        await_that(lambda: not is_stopped(pid))
    finally:
        os.kill(pid, signal.SIGKILL)
