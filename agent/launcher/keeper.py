"""`python -m trimast.agent.launcher.keeper DIRECTORY ...`: forks a launcher, and outlives it
if it is killed.

Only the parent of a process learns its exit status. When a launcher dies, the kernel reparents its
tasks to the nearest ancestor that is a subreaper, which is this process. The keeper records each
task's exit status for the next launcher, and exits after the last task.

There is one keeper per launcher, and the two share most of their memory.
"""

import ctypes
import gc
import math
import os
import signal
import sys
import time
from contextlib import suppress
from typing import Any, Final

from trimast.agent.launcher.__main__ import close_inherited_files, run_launcher
from trimast.agent.launcher.cgroups.detection import leave_agent_unit
from trimast.agent.launcher.json_codec import encode
from trimast.agent.launcher.orphans import DRAFT_SUFFIX, ORPHANS, OrphanExit
from trimast.agent.launcher.proc_stat import (
    FLAGS,
    GONE,
    PF_EXITING,
    SESSION,
    STATE,
    boot_id,
    mark_of,
    stat_of,
)
from trimast.process.durable_files import replace_file

LAUNCHER_NAME: Final = "launcher"
"""The process name that distinguishes the launcher from its keeper in `ps` and `top`."""
_SET_CHILD_SUBREAPER: Final = 36
_IGNORED: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)
"""The signals that the keeper ignores. It exits by itself as soon as it can."""
SHUTDOWN_S: Final = 120.0
"""How long a shutdown may take from SIGTERM to SIGKILL. systemd allows 90 s."""
_CLEAN_EXITS: Final = (0, 75)
"""The exit codes of a launcher that left no tasks behind; see `__main__.py`."""


def main(directory: str, idle_s: str, cgroup_root: str = "", build: str = "") -> None:
    """Run until the last task has exited. See `__main__.py` for the arguments."""
    for number in _IGNORED:
        signal.signal(number, signal.SIG_IGN)
    ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    if cgroup_root:
        with suppress(OSError):  # Staying costs only a message of systemd.
            leave_agent_unit()
    close_inherited_files()
    # Otherwise the first garbage collection of the launcher would copy all memory that both share.
    gc.freeze()
    launcher = os.fork()
    if launcher == 0:
        os.setsid()
        with open("/proc/self/comm", "w", encoding="ascii") as name:
            name.write(LAUNCHER_NAME)
        sys.exit(run_launcher(directory, idle_s, cgroup_root, build))
    # The agent reads from this pipe until the launcher is ready or has exited.
    devnull = os.open(os.devnull, os.O_WRONLY)
    os.dup2(devnull, 1)
    os.close(devnull)
    keep(launcher, directory)


def keep(launcher: int, directory: str) -> None:
    """Reap all children, until there are none or the launcher has exited cleanly."""
    is_dead = False
    shutdown_until_s = -math.inf

    def on_sigterm(*_: object) -> None:
        # The keeper gets SIGTERM only together with all other processes, as in a shutdown.
        nonlocal shutdown_until_s
        shutdown_until_s = time.monotonic() + SHUTDOWN_S

    signal.signal(signal.SIGTERM, on_sigterm)
    while True:
        try:
            # Do not reap yet: the pid must not be reused before the exit is recorded.
            end = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)
        except ChildProcessError:
            return
        assert end is not None
        if not is_dead and _is_exiting(launcher):
            last = os.waitid(os.P_PID, launcher, os.WEXITED | os.WNOWAIT)
            assert last is not None
            if last.si_code == os.CLD_EXITED and last.si_status in _CLEAN_EXITS:
                return
            is_dead = True
        if is_dead and end.si_pid != launcher:
            _record_exit(directory, end, is_at_shutdown=time.monotonic() < shutdown_until_s)
        # Otherwise it is the launcher, or a daemon that a task has left.
        os.waitpid(end.si_pid, 0)


def _is_exiting(launcher: int) -> bool:
    """Return whether the launcher is exiting.

    Its tasks may be reparented before it is a zombie, but not before it begins to exit.
    """
    stat = stat_of(launcher)
    return stat is None or stat[STATE] in GONE or bool(int(stat[FLAGS]) & PF_EXITING)


def _record_exit(directory: str, end: Any, *, is_at_shutdown: bool) -> None:
    """Record the exit status of a task. Only a task's main process leads a session."""
    stat = stat_of(end.si_pid)
    if stat is not None and int(stat[SESSION]) == end.si_pid:
        if end.si_code == os.CLD_EXITED:
            code = end.si_status
        else:
            code = -end.si_status
        status = OrphanExit(boot_id(), code, is_at_shutdown, time.time())
        _write(directory, mark_of(end.si_pid), status)


def _write(directory: str, name: str, value: OrphanExit) -> None:
    """Create a file that is complete and on disk when this returns."""
    orphans = os.path.join(directory, ORPHANS)
    path = os.path.join(orphans, name)
    try:
        os.makedirs(orphans, mode=0o700, exist_ok=True)
        replace_file(path, encode(value), draft=path + DRAFT_SUFFIX, sync=True, mode=0o600)
    except OSError as error:
        # This task's exit status is lost, but the other tasks still need their parent.
        os.write(2, f"{path}: {error}\n".encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
