"""Inspects and signals processes. Pid, start time and boot id together identify a process."""

import os
import signal
from dataclasses import dataclass

from agent.launcher.proc_stat import (
    GONE,
    GROUP,
    REAPED_SYSTEM_TICKS,
    REAPED_USER_TICKS,
    SESSION,
    START_TICKS,
    STATE,
    SYSTEM_TICKS,
    USER_TICKS,
    stat_of,
)
from trimast.edge.system_calls import pidfd_open, pidfd_send_signal


@dataclass(frozen=True, slots=True)
class ProcessFacts:
    """
    Attributes:
        group, session: ids of its process group and session.
        start_ticks: when it started, in clock ticks after the kernel did.
        is_gone: it has ended, but has not been reaped.
    """

    group: int
    session: int
    start_ticks: int
    is_gone: bool


def process_facts(pid: int) -> ProcessFacts | None:
    """None if there is no such process."""
    stat = stat_of(pid)
    if stat is None:
        return None
    return ProcessFacts(
        int(stat[GROUP]), int(stat[SESSION]), int(stat[START_TICKS]), stat[STATE] in GONE
    )


def cpu_ticks(pid: int) -> tuple[int, int]:
    """User and system time, with that of its reaped children; 0 if there is no such process."""
    stat = stat_of(pid)
    if stat is None:
        return 0, 0
    return (
        int(stat[USER_TICKS]) + int(stat[REAPED_USER_TICKS]),
        int(stat[SYSTEM_TICKS]) + int(stat[REAPED_SYSTEM_TICKS]),
    )


def is_stopped(pid: int) -> bool:
    """Whether the process exists and is stopped by a signal, or will be by a pending SIGSTOP.

    SIGSTOP stays pending while the process waits for a child that it has started by vfork, and
    that is stopped itself.
    """
    if _is_stop_pending(pid):  # First, because it may stop at any moment.
        return True
    stat = stat_of(pid)
    return stat is not None and stat[STATE] == b"T"


def _is_stop_pending(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/status", "rb") as file:
            _, _, rest = file.read().partition(b"\nShdPnd:\t")
    except OSError:
        return False
    mask = int(rest.partition(b"\n")[0] or b"0", 16)
    return bool(mask & 1 << (signal.SIGSTOP - 1))


def open_if_same(pid: int, start_ticks: int) -> int | None:
    """A pidfd of the live process that leads its process group and started at `start_ticks`.

    None if it has ended, even if its pid is in use again. A signal sent through the pidfd can reach
    no other process.
    """
    try:
        handle = pidfd_open(pid)
    except OSError:
        return None
    facts = process_facts(pid)
    if facts is None or facts.is_gone or (facts.group, facts.start_ticks) != (pid, start_ticks):
        os.close(handle)
        return None
    return handle


def signal_group(leader: int, number: int) -> bool:
    """Call it only while the pid of the leader cannot be reused. False if it is not permitted."""
    try:
        os.killpg(leader, number)
    except ProcessLookupError:
        return True  # All of the group has ended.
    except PermissionError:
        return False  # It runs as another user by now, and we are not root.
    return True


def kill_rest_of_group(leader: int, folder: str) -> None:
    """Kill what remains of the process group of a leader that another process has reaped.

    The id of the group may be in use again. So only processes with the task's folder in their
    environment are killed.
    """
    if not leader:
        return  # Its pid was never recorded.
    facts = process_facts(leader)
    if not folder or (facts is not None and not facts.is_gone):
        return  # The kernel reuses the pid only once the old group is empty.
    for name in os.listdir("/proc"):
        if name.isdigit():
            _kill_member(int(name), leader, folder)


def has_in_environment(pid: int, value: str) -> bool:
    """Whether one of the variables that the process was started with has that value."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            variables = file.read().split(b"\0")
    except OSError:
        return False
    return bool(value) and os.fsencode(value) in (pair.partition(b"=")[2] for pair in variables)


def _kill_member(pid: int, group: int, folder: str) -> None:
    facts = process_facts(pid)
    if facts is None or (facts.group, facts.session) != (group, group):
        return
    try:
        handle = pidfd_open(pid)
    except OSError:
        return
    try:
        is_ours = has_in_environment(pid, folder)
        if is_ours and process_facts(pid) == facts:
            pidfd_send_signal(handle, signal.SIGKILL)
    except OSError:
        return
    finally:
        os.close(handle)
