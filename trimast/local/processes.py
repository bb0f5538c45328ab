"""Starts, signals and finds processes of a local cluster, identified by pid and start time.

Most commands only check whether masters are running, so `ctypes` is imported lazily.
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

lazy from trimast.process.modules import (
    LOG_FILE_VARIABLE,
    child_environment,
    find_modules,
    module_command,
)
lazy from trimast.process.system_calls import pidfd_open, pidfd_send_signal, spawn_session

SERVER_MODULES: Final = ("trimast.master", "trimast.agent")
LAUNCHER_MODULE: Final = "trimast.agent.launcher"
KEEPER_MODULE: Final = "trimast.agent.launcher.keeper"
"""The keeper forks the launcher, which therefore has the same arguments but another name."""
RELAY_NAME: Final = "trimast-relay"
"""See `agent/launcher/fork.py`. A relay belongs to its task."""
LAUNCHER_NAME: Final = "launcher"
KILL_WAIT_S: Final = 5.0
_POLL_S: Final = 0.02
_GONE_STATES: Final = frozenset(b"ZXx")


@dataclass(frozen=True, slots=True)
class ProcessIdentity:
    """Identifies a process even if its pid is reused.

    Attributes:
        start_ticks: Start time in clock ticks since boot.
    """

    pid: int
    start_ticks: int


def identify_process(pid: int) -> ProcessIdentity | None:
    """Return the identity of a process, or None if it does not exist or has exited."""
    fields = _read_stat(pid)
    if fields is None:
        return None
    # Until its other threads have exited too, a zombie keeps its ports and locks.
    if fields[0][0] in _GONE_STATES and int(fields[17]) <= 1:
        return None
    return ProcessIdentity(pid, int(fields[19]))


def _read_stat(pid: int) -> list[bytes] | None:
    """Return the fields of a process from its state on, or None if it does not exist."""
    try:
        text = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return None
    # The second field, the name, may contain spaces and brackets.
    return text[text.rindex(b")") + 2 :].split()


def resume(process: ProcessIdentity | None) -> bool:
    """Continue a process that a signal has stopped. Return False if it is not stopped."""
    if process is None:
        return False
    fields = _read_stat(process.pid)
    return fields is not None and fields[0] == b"T" and send(process, signal.SIGCONT)


def is_alive(process: ProcessIdentity | None) -> bool:
    return process is not None and identify_process(process.pid) == process


def environment_of_children() -> dict[str, str]:
    """Return this environment without the TRIMAST_* settings, which children must not inherit."""
    kept = {name: text for name, text in os.environ.items() if not name.startswith("TRIMAST_")}
    return child_environment(kept)


def start_detached(module: str, arguments: Sequence[str], log: Path) -> ProcessIdentity:
    """Run `python -m module` in a new session, with its output appended to `log`.

    It keeps running after this process exits, and Ctrl-C does not reach it. It rotates its log.
    """
    out = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    nothing = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
    try:
        pid = spawn_session(
            sys.executable,
            [*module_command(module), *arguments],
            {**environment_of_children(), LOG_FILE_VARIABLE: str(log.absolute())},
            files=(nothing, out, out),
        )
    finally:
        os.close(out)
        os.close(nothing)
    # If it has already exited, use a start time that no process has.
    return identify_process(pid) or ProcessIdentity(pid, -1)


def send(process: ProcessIdentity, number: signal.Signals) -> bool:
    """Signal a process. Return False if it has exited, even if its pid was reused."""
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


def wait_gone(processes: Iterable[ProcessIdentity], timeout_s: float) -> list[ProcessIdentity]:
    """Wait for processes to exit, and return those still running at the timeout."""
    deadline_s = time.monotonic() + timeout_s
    waiting = list(processes)
    while True:
        for process in waiting:
            _reap(process.pid)
        waiting = [process for process in waiting if is_alive(process)]
        if not waiting or time.monotonic() >= deadline_s:
            return waiting
        time.sleep(_POLL_S)


def stop(
    processes: Iterable[ProcessIdentity], grace_s: float, number: signal.Signals = signal.SIGTERM
) -> list[ProcessIdentity]:
    """Signal all processes, kill those still running after `grace_s`, and return the latter."""
    signalled = [process for process in processes if send(process, number)]
    # A stopped process handles SIGTERM only after SIGCONT.
    for process in signalled:
        send(process, signal.SIGCONT)
    survivors = wait_gone(signalled, grace_s)
    for process in survivors:
        send(process, signal.SIGKILL)
    wait_gone(survivors, KILL_WAIT_S)
    return survivors


def tasks_left_under(directory: Path) -> Iterator[ProcessIdentity]:
    """Yield the processes whose environment names a sandbox in this directory."""
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        with contextlib.suppress(OSError):
            sandbox = _find_sandbox((entry / "environ").read_bytes())
            process = identify_process(int(entry.name))
            if process and _is_inside(sandbox, directory):
                yield process


def _find_sandbox(environment: bytes) -> bytes:
    """Return the sandbox that the content of `/proc/PID/environ` names, or b""."""
    variables = dict(variable.partition(b"=")[::2] for variable in environment.split(b"\0"))
    # With a checkpoint, MESOS_SANDBOX is a mount point. `podman run` has no MESOS_DIRECTORY.
    return variables.get(b"MESOS_DIRECTORY") or variables.get(b"MESOS_SANDBOX", b"")


def servers_under(directory: Path) -> Iterator[ProcessIdentity]:
    """Yield the masters and agents whose data is in this directory."""
    for module in SERVER_MODULES:
        yield from _running(module, directory)
    yield from _running("trimast.cli", directory / "pools")  # The agents of the hook `local`.


def own_local_directories() -> Iterator[Path]:
    """Yield the directory of each running master that this user has started with `trimast up`."""
    for entry in os.scandir("/proc"):
        with contextlib.suppress(OSError, ValueError, IndexError):
            if entry.name.isdigit() and entry.stat().st_uid == os.geteuid():
                arguments = Path(entry.path, "cmdline").read_bytes().split(b"\0")
                directory = arguments[arguments.index(b"--local-dir") + 1]
                # In another network namespace, the same addresses belong to another cluster.
                if os.readlink(f"{entry.path}/ns/net") == os.readlink("/proc/self/ns/net"):
                    yield Path(os.fsdecode(directory))


def launchers_under(directory: Path) -> Iterator[ProcessIdentity]:
    """Yield the launchers of the agents whose data is in this directory."""
    yield from _running(LAUNCHER_MODULE, directory)  # Started without a keeper.
    yield from (
        process for process in _running(KEEPER_MODULE, directory) if _is_launcher(process.pid)
    )


def keepers_under(directory: Path) -> Iterator[ProcessIdentity]:
    """Return the parents of launchers. Each exits after its launcher and the last task."""
    return (
        process for process in _running(KEEPER_MODULE, directory) if not _is_launcher(process.pid)
    )


def _is_launcher(pid: int) -> bool:
    return _read_name(pid) == LAUNCHER_NAME


def _read_name(pid: int) -> str:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/comm").read_text(encoding="utf-8", errors="replace").rstrip()
    return ""


def _running(module: str, directory: Path) -> Iterator[ProcessIdentity]:
    """Yield the `python -m module` processes with an argument inside this directory."""
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        with contextlib.suppress(OSError):
            arguments = (entry / "cmdline").read_bytes().split(b"\0")
            if not _runs_module(arguments, module) or _read_name(int(entry.name)) == RELAY_NAME:
                continue
            process = identify_process(int(entry.name))
            if process and any(_is_inside(argument, directory) for argument in arguments):
                yield process


def _runs_module(arguments: list[bytes], module: str) -> bool:
    return module in find_modules(arguments)


def _is_inside(text: bytes, directory: Path) -> bool:
    """Return whether the text is a path in this directory, as written or through links."""
    path = Path(os.fsdecode(text))
    if not path.is_absolute():
        return False
    if directory in path.parents:
        return True
    real_directory = Path(os.path.realpath(directory))
    return real_directory in Path(os.path.realpath(path)).parents


def _reap(pid: int) -> None:
    with contextlib.suppress(ChildProcessError):
        os.waitpid(pid, os.WNOHANG)
