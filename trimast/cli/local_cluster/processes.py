"""Starts, signals and finds processes of a local cluster, identified by pid and start time.

Most commands only ask whether masters run, so `ctypes` is imported by those that do more.
"""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from trimast.edge.own_modules import child_environment, module_command

SERVER_MODULES: Final = ("master", "agent")
LAUNCHER_MODULE: Final = "agent.launcher"
KEEPER_MODULE: Final = "agent.launcher.keeper"
"""It forks the launcher, which has the same arguments then, but another name."""
LAUNCHER_NAME: Final = "launcher"
_POLL_S: Final = 0.02
_GONE_STATES: Final = frozenset(b"ZXx")


@dataclass(frozen=True, slots=True)
class ProcessMark:
    """
    Attributes:
        start_ticks: start time in clock ticks since boot.
    """

    pid: int
    start_ticks: int


def mark_of(pid: int) -> ProcessMark | None:
    """None if there is no such process, or only a zombie."""
    try:
        text = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return None
    # The second field, the name, may contain spaces and brackets.
    fields = text[text.rindex(b")") + 2 :].split()
    if fields[0][0] in _GONE_STATES:
        return None
    return ProcessMark(pid, int(fields[19]))


def is_alive(process: ProcessMark | None) -> bool:
    return process is not None and mark_of(process.pid) == process


def environment_of_children() -> dict[str, str]:
    """Our environment without TRIMAST_* settings, which are not meant for child processes."""
    kept = {name: text for name, text in os.environ.items() if not name.startswith("TRIMAST_")}
    return child_environment(kept)


def start_detached(module: str, arguments: Sequence[str], log: Path) -> ProcessMark:
    """Run `python -m module` in a new session, with its output appended to `log`.

    It keeps running when this process ends, and Ctrl-C does not reach it.
    """
    from trimast.edge.system_calls import spawn_session

    out = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    nothing = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
    try:
        pid = spawn_session(
            sys.executable,
            [*module_command(module), *arguments],
            environment_of_children(),
            files=(nothing, out, out),
        )
    finally:
        os.close(out)
        os.close(nothing)
    # It has ended already: 0 is a start time that no process has.
    return mark_of(pid) or ProcessMark(pid, -1)


def send(process: ProcessMark, number: signal.Signals) -> bool:
    """Signal a process. Returns False if it has ended, also when another one has its pid now."""
    from trimast.edge.system_calls import pidfd_open, pidfd_send_signal

    try:
        # The pidfd refers to this process even if its pid is reused before the signal.
        handle = pidfd_open(process.pid)
    except OSError:
        return False
    try:
        if not is_alive(process):
            return False
        pidfd_send_signal(handle, number)
    except ProcessLookupError:
        return False
    finally:
        os.close(handle)
    return True


def wait_gone(processes: Iterable[ProcessMark], timeout_s: float) -> list[ProcessMark]:
    """Wait for the end of processes. Returns those still running at the timeout."""
    end_s = time.monotonic() + timeout_s
    waiting = list(processes)
    while True:
        for process in waiting:
            _reap(process.pid)
        waiting = [process for process in waiting if is_alive(process)]
        if not waiting or time.monotonic() >= end_s:
            return waiting
        time.sleep(_POLL_S)


def stop(
    processes: Iterable[ProcessMark], grace_s: float, number: signal.Signals = signal.SIGTERM
) -> None:
    """Send SIGTERM to all, and SIGKILL to those still running after `grace_s`."""
    asked = [process for process in processes if send(process, number)]
    # A stopped process handles SIGTERM only after SIGCONT.
    for process in asked:
        send(process, signal.SIGCONT)
    stubborn = wait_gone(asked, grace_s)
    for process in stubborn:
        send(process, signal.SIGKILL)
    wait_gone(stubborn, grace_s)


def tasks_left_under(folder: Path) -> Iterator[ProcessMark]:
    """Tasks without an agent, found by a sandbox in `folder` in their environment."""
    wanted = f"MESOS_SANDBOX={folder}/".encode()
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        with contextlib.suppress(OSError):
            variables = (entry / "environ").read_bytes().split(b"\0")
            process = mark_of(int(entry.name))
            if process and any(variable.startswith(wanted) for variable in variables):
                yield process


def servers_under(folder: Path) -> Iterator[ProcessMark]:
    """Masters and agents whose directories are in `folder`."""
    for module in SERVER_MODULES:
        yield from _running(module, folder)


def launchers_under(folder: Path) -> Iterator[ProcessMark]:
    """Launchers of agents whose directories are in `folder`."""
    yield from _running(LAUNCHER_MODULE, folder)  # Started without a keeper, or by an older agent.
    yield from (each for each in _running(KEEPER_MODULE, folder) if _is_launcher(each.pid))


def keepers_under(folder: Path) -> Iterator[ProcessMark]:
    """The parents of launchers. Each ends by itself after its launcher and their last task."""
    return (each for each in _running(KEEPER_MODULE, folder) if not _is_launcher(each.pid))


def _is_launcher(pid: int) -> bool:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/comm").read_text(encoding="utf-8").rstrip() == LAUNCHER_NAME
    return False


def _running(module: str, folder: Path) -> Iterator[ProcessMark]:
    """Processes of `python -m module` with a path in `folder` among their arguments."""
    names = {module.encode(), f"trimast.{module}".encode()}
    wanted = f"{folder}/".encode()
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        with contextlib.suppress(OSError):
            arguments = (entry / "cmdline").read_bytes().split(b"\0")
            process = mark_of(int(entry.name))
            if process and names & set(arguments) and any(a.startswith(wanted) for a in arguments):
                yield process


def _reap(pid: int) -> None:
    with contextlib.suppress(ChildProcessError):
        os.waitpid(pid, os.WNOHANG)
