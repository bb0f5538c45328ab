"""Inspects and signals processes. Pid, start time and boot id together identify a process."""

import contextlib
import os
import signal

from msgspec import Struct

from trimast.agent.launcher.proc_stat import (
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
from trimast.process.system_calls import pidfd_open, pidfd_send_signal


class ProcessFacts(Struct, frozen=True):
    """The fields of /proc/PID/stat that the launcher uses.

    Attributes:
        group, session: The ids of its process group and session.
        start_ticks: When it started, in clock ticks since boot.
        is_gone: True if it has exited but has not been reaped.
    """

    group: int
    session: int
    start_ticks: int
    is_gone: bool


def process_facts(pid: int) -> ProcessFacts | None:
    """Return information about a process, or None if it does not exist."""
    stat = stat_of(pid)
    if stat is None:
        return None
    return ProcessFacts(
        int(stat[GROUP]), int(stat[SESSION]), int(stat[START_TICKS]), stat[STATE] in GONE
    )


def is_running(pid: int, start_ticks: int) -> bool:
    facts = process_facts(pid)
    return facts is not None and facts.start_ticks == start_ticks and not facts.is_gone


def list_tree(pid: int) -> list[int]:
    """Return a process and its descendants, as far as the kernel lists them."""
    found: list[int] = []
    pending = [pid]
    while pending:
        found.append(parent := pending.pop())
        with contextlib.suppress(OSError):
            for thread in os.listdir(f"/proc/{parent}/task"):
                with open(f"/proc/{parent}/task/{thread}/children", "rb") as file:
                    pending += map(int, file.read().split())
    return found


def list_group(leader: int) -> list[int]:
    """Return the members of a process group."""
    members: list[int] = []
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            if os.getpgid(int(name)) == leader:
                members.append(int(name))
    return members


def cpu_ticks(pid: int) -> tuple[int, int]:
    """Return user and system time including reaped children, or zeros if the process is gone."""
    stat = stat_of(pid)
    if stat is None:
        return 0, 0
    return (
        int(stat[USER_TICKS]) + int(stat[REAPED_USER_TICKS]),
        int(stat[SYSTEM_TICKS]) + int(stat[REAPED_SYSTEM_TICKS]),
    )


def is_stopped(pid: int) -> bool:
    """Return whether the process is stopped by a signal or has a pending SIGSTOP.

    SIGSTOP stays pending while the process waits for a vfork child that is itself stopped.
    """
    if _is_stop_pending(pid):  # Check this first: it may stop at any moment.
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
    """Return a pidfd for the live process group leader that started at `start_ticks`.

    Return None if it has exited, even if its pid was reused. A signal sent through the pidfd cannot
    reach any other process.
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


def signal_if_same(pid: int, start_ticks: int, number: int) -> None:
    """Signal the process that started at `start_ticks`, if it exists and that is permitted."""
    with contextlib.suppress(OSError):
        handle = pidfd_open(pid)
        try:
            if is_running(pid, start_ticks):
                pidfd_send_signal(handle, number)
        finally:
            os.close(handle)


def signal_group(leader: int, number: int) -> bool:
    """Signal a process group, and return False if that is not permitted.

    Call this only while the leader's pid cannot be reused.
    """
    try:
        os.killpg(leader, number)
    except ProcessLookupError:
        return True  # The whole group has exited.
    except PermissionError:
        return False  # It runs as another user by now, and we are not root.
    return True


def kill_remaining_members(leader: int, directory: str) -> None:
    """Kill the remaining members of a process group whose leader another process has reaped.

    The group id may have been reused, so only processes with the task's directory in their
    environment are killed.
    """
    if not leader:
        return  # Its pid was never recorded.
    facts = process_facts(leader)
    if not directory or (facts is not None and not facts.is_gone):
        return  # The kernel reuses the pid only once the old group is empty.
    for name in os.listdir("/proc"):
        if name.isdigit():
            _kill_member(int(name), leader, directory)


def has_in_environment(pid: int, value: str) -> bool:
    """Return whether any variable in the process's initial environment has this value."""
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            variables = file.read().split(b"\0")
    except OSError:
        return False
    return bool(value) and os.fsencode(value) in (pair.partition(b"=")[2] for pair in variables)


def _kill_member(pid: int, group: int, directory: str) -> None:
    facts = process_facts(pid)
    if facts is None or (facts.group, facts.session) != (group, group):
        return
    if has_in_environment(pid, directory):
        signal_if_same(pid, facts.start_ticks, signal.SIGKILL)
