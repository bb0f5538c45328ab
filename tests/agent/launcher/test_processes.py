"""Processes are identified before they are signalled."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from trimast.agent.launcher.proc_stat import boot_id
from trimast.agent.launcher.processes import (
    is_stopped,
    kill_remaining_members,
    open_if_same,
    process_facts,
    signal_group,
)

Child = subprocess.Popen[bytes]


@pytest.fixture
def child() -> Iterator[Child]:
    """Yield the leader of a process group of two, which exits when its stdin is readable."""
    child = subprocess.Popen(
        ["/bin/sh", "-c", "sleep 60 & echo; read line"],
        start_new_session=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={"PATH": os.environ["PATH"], "BOX": "/the/box"},
    )
    assert child.stdout is not None
    child.stdout.readline()
    yield child
    signal_group(child.pid, 9)
    child.communicate()


def ticks_of(child: Child) -> int:
    facts = process_facts(child.pid)
    assert facts is not None
    return facts.start_ticks


def stop_leader(child: Child) -> None:
    """Make the leader exit and reap it, as init does."""
    assert child.stdin is not None
    child.stdin.close()
    child.stdin = None
    child.wait(5)


def is_other_alive(child: Child) -> bool:
    """Whether the other process of the group is alive: it holds a pipe open."""
    assert child.stdout is not None
    os.set_blocking(child.stdout.fileno(), False)
    return child.stdout.read() is None


def test_the_facts_of_a_process_are_read(child: Child) -> None:
    facts = process_facts(child.pid)
    assert facts is not None
    assert (facts.group, facts.session, facts.is_gone) == (child.pid, child.pid, False)
    assert process_facts(2**22 - 1) is None
    assert len(boot_id()) == 36


def test_a_process_with_the_same_pid_and_start_time_is_opened(child: Child) -> None:
    handle = open_if_same(child.pid, ticks_of(child))
    assert handle is not None
    os.close(handle)


def test_a_later_process_with_the_same_pid_is_not_opened(child: Child) -> None:
    assert open_if_same(child.pid, ticks_of(child) - 1) is None
    assert open_if_same(2**22 - 1, 1) is None


def test_a_process_that_does_not_lead_its_group_is_not_opened() -> None:
    plain = subprocess.Popen(["sleep", "60"])
    try:
        assert open_if_same(plain.pid, ticks_of(plain)) is None
    finally:
        plain.kill()
        plain.wait()


def test_an_exited_process_is_not_opened(child: Child) -> None:
    ticks = ticks_of(child)
    signal_group(child.pid, 9)
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert open_if_same(child.pid, ticks) is None


def test_the_rest_of_a_process_group_is_killed(child: Child) -> None:
    stop_leader(child)
    assert is_other_alive(child)
    kill_remaining_members(child.pid, "/the/box")
    assert child.stdout is not None
    os.set_blocking(child.stdout.fileno(), True)
    assert child.stdout.read() == b""


@pytest.mark.parametrize("directory", ["", "/the", "/another/box"])
def test_an_unrelated_process_group_is_not_touched(child: Child, directory: str) -> None:
    stop_leader(child)
    kill_remaining_members(child.pid, directory)
    assert is_other_alive(child)
    for task in Path("/proc").glob("[0-9]*"):
        facts = process_facts(int(task.name))
        if facts is not None and facts.session == child.pid:
            os.kill(int(task.name), 9)


def test_a_process_is_stopped_even_while_it_waits_for_a_vforked_child() -> None:
    for _ in range(20):
        with subprocess.Popen(
            ["/bin/sh", "-c", "while :; do /bin/true; done"], start_new_session=True
        ) as shell:
            time.sleep(0.01)
            before = is_stopped(shell.pid)
            signal_group(shell.pid, signal.SIGSTOP)
            after = is_stopped(shell.pid)
            signal_group(shell.pid, signal.SIGKILL)
        assert (before, after) == (False, True)
