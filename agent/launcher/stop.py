"""Delivers the stop signal of a job to its program, and only later to the program's workers.

A program cannot save its state once its workers have died. So a process gets the signal when all
processes above it have exited, except for shells, which would not pass the signal on. See
docs/decisions/0163-stops-and-checkpoint-paths.md.

A stop concerns only the processes that existed when it began. Later ones may be part of the save.
"""

import os
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from signal import SIGKILL
from typing import Final, NamedTuple

from trimast.agent.launcher.proc_stat import FLAGS, PARENT, PF_FORKNOEXEC, START_TICKS, stat_of
from trimast.agent.launcher.processes import is_running, list_tree, signal_if_same

_SHELLS: Final = {
    b"sh",
    b"ash",
    b"bash",
    b"dash",
    b"ksh",
    b"mksh",
    b"zsh",
    b"csh",
    b"tcsh",
    b"fish",
}


class _Process(NamedTuple):
    """A process of a task.

    Attributes:
        shields_children: True if its children get the signal only after it has exited.
    """

    pid: int
    start_ticks: int
    shields_children: bool


class Stop:
    """A stop in progress. Creating it sends the first signals.

    Args:
        spares_workers: False to signal all processes at once.
    """

    def __init__(self, pids: Iterable[int], number: int, *, spares_workers: bool) -> None:
        self._number = number
        self._signalled: list[_Process] = []
        self._waiting: dict[int, list[_Process]] = defaultdict(list)
        """The processes that have not got the signal, by the pid of their parent."""
        stats = {pid: stat for pid in set(pids) if (stat := stat_of(pid)) is not None}
        for pid, stat in stats.items():
            program = _read_program(pid)
            is_wrapper = program in _SHELLS or _is_runner(pid) or _is_fork_of_launcher(pid, stats)
            process = _Process(pid, int(stat[START_TICKS]), spares_workers and not is_wrapper)
            if spares_workers and program == b"tee":
                # The signal would break the program's output. It exits at the end of that output.
                self._signalled.append(process)
            else:
                self._waiting[int(stat[PARENT])].append(process)
        found = {process.pid for children in self._waiting.values() for process in children}
        for outsider in self._waiting.keys() - found:
            self._signal_children(outsider)

    @property
    def has_waiting(self) -> bool:
        """Whether some process has yet to get the signal."""
        return bool(self._waiting)

    def advance(self) -> bool:
        """Signal the children of the processes that have exited. Return whether any remain."""
        signalled = self._signalled
        self._signalled = []
        for process in signalled:
            if is_running(process.pid, process.start_ticks):
                self._signalled.append(process)
            else:
                self._signal_children(process.pid)
        return bool(self._signalled)

    def kill(self) -> None:
        """Kill all processes. Without a cgroup, nothing else finds those in other sessions."""
        for processes in (self._signalled, *self._waiting.values()):
            for process in processes:
                signal_if_same(process.pid, process.start_ticks, SIGKILL)

    def _signal_children(self, parent: int) -> None:
        # A shell comes before its child, or it would go on to its next command.
        parents = [parent]
        while parents:
            for process in self._waiting.pop(parents.pop(), ()):
                signal_if_same(process.pid, process.start_ticks, self._number)
                self._signalled.append(process)
                if not process.shields_children:
                    parents.append(process.pid)


def signal_below_shell(pid: int, number: int) -> None:
    """Signal the programs of a process if it is a shell, but not the process itself."""
    if _read_program(pid) in _SHELLS:
        descendants = list_tree(pid)[1:]
        Stop(descendants, number, spares_workers=True)


def _is_fork_of_launcher(pid: int, stats: Mapping[int, Sequence[bytes]]) -> bool:
    """Return whether a process, such as a relay, has no program of the task at or above it."""
    for _ in stats:
        if not int(stats[pid][FLAGS]) & PF_FORKNOEXEC:
            return False
        pid = int(stats[pid][PARENT])
        if pid not in stats:
            break
    return True


def _is_runner(pid: int) -> bool:
    """Return whether a process is the runner of a range, which blocks signals like a relay."""
    try:
        with open(f"/proc/{pid}/comm", "rb") as file:
            return file.read() == b"trimast-runner\n"
    except OSError:
        return False


def _read_program(pid: int) -> bytes:
    # The name of the process would be that of a script, and its `exe` needs CAP_SYS_PTRACE.
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            program, _, _ = file.read(4096).partition(b"\0")
    except OSError:
        return b""
    return os.path.basename(program).removeprefix(b"-")
