"""Reads the exit statuses that the keeper recorded after a launcher died.

The keeper records an exit before it reaps the process, so once the process is reaped, its file
either exists or never will.
"""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from trimast.agent.launcher.json_codec import DecodeError, Decoder
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.processes import process_facts
from trimast.model.ids import LaunchId
from trimast.model.value import Value

ORPHANS: Final = "orphans"
"""The subdirectory with a file for each task that exited while it had no launcher."""
CHILDREN: Final = "children-of"
"""The prefix of the files that list the children of a launcher that died."""
DRAFT_SUFFIX: Final = ".new"
"""Ends the name of a file while the keeper writes it."""
NEVER_SPAWNED: Final = (0, 0)
REAPED_WITHIN_S: Final = 5.0
"""How long to wait for a process to be reaped. Without a keeper, it may never be."""


class OrphanExit(Value):
    """The exit status of a task: its exit code, or the negative number of the signal.

    Attributes:
        is_at_shutdown: True if all processes of the machine had just got SIGTERM.
        exited_s: The Unix time at which the keeper saw the exit, or 0 if that is unknown.
    """

    boot_id: str
    code: int
    is_at_shutdown: bool = False
    exited_s: float = 0.0


class Orphan(Value):
    """A child process that a launcher left when it died."""

    pid: int
    start_ticks: int
    is_alive: bool
    cgroups: tuple[str, ...]


_EXIT: Final = Decoder[OrphanExit](OrphanExit)
_CHILDREN: Final = Decoder[list[Orphan]](list[Orphan])


class Orphans:
    def __init__(self, directory: str) -> None:
        self._directory = os.path.join(directory, ORPHANS)
        self._seen_s: dict[LaunchId, float] = {}

    def is_reaped(self, launch: Launch) -> bool:
        """Return whether an exited process has been reaped. If not, retry soon."""
        facts = process_facts(launch.pid) if launch.pid else None
        if facts is None or facts.start_ticks != launch.start_ticks:
            self._seen_s.pop(launch.name, None)
            return True
        now_s = time.monotonic()
        return now_s - self._seen_s.setdefault(launch.name, now_s) >= REAPED_WITHIN_S

    def exit_of(self, launch: Launch) -> OrphanExit | None:
        """Return the exit status of a task, or None if it is unknown."""
        try:
            with open(self._path(launch), "rb") as file:
                status = _EXIT.decode(file.read())
        except (OSError, DecodeError):
            return None
        if status.boot_id != launch.boot_id:
            return None
        return status

    def find_child(self, launch: Launch, known: Iterable[Launch]) -> tuple[int, int] | None:
        """Find the pid and start time of a task whose launcher died before recording them.

        Returns:
            The pair, NEVER_SPAWNED if there was no such process, or None if that is unknown.
        """
        children = self._children_of(launch.launcher)
        if children is None:
            return None
        of_task = [
            (child.start_ticks, child.pid) for child in children if launch.cgroup in child.cgroups
        ]
        if of_task:
            start, pid = min(of_task)  # The oldest process is the main process.
            return pid, start
        # The kernel does not report the cgroup of an exited process. But starts are recorded one at
        # a time, so this task is the youngest and the only task without a record. Any other
        # unrecorded processes are daemons of tasks, which the keeper was about to reap.
        same_boot = [other for other in known if other.boot_id == launch.boot_id]
        recorded = {(other.start_ticks, other.pid) for other in same_boot}
        exited = {(child.start_ticks, child.pid) for child in children if not child.is_alive}
        unknown = exited - recorded
        if not unknown:
            return NEVER_SPAWNED
        start, pid = max(unknown)
        if len(unknown) == 1 and (start, pid) > max(recorded):
            return pid, start
        return None

    def _children_of(self, launcher: str) -> list[Orphan] | None:
        """Return the children of a dead launcher, or None if it had no keeper."""
        path = os.path.join(self._directory, f"{CHILDREN}-{launcher}")
        try:
            with open(path, "rb") as file:
                return _CHILDREN.decode(file.read())
        except (OSError, DecodeError):
            return None

    def forget(self, launch: Launch) -> None:
        """Remove a task's file once its exit is in the journal."""
        if os.path.exists(path := self._path(launch)):
            os.unlink(path)

    def remove_unknown(self, launches: Iterable[Launch]) -> None:
        """Remove files about processes that were not tasks, or that were forgotten."""
        if not os.path.isdir(self._directory):
            return
        kept = {self._path(launch) for launch in launches}
        for name in os.listdir(self._directory):
            path = os.path.join(self._directory, name)
            # The keeper of an earlier launcher may be writing a draft, or renaming it, right now.
            if path.removesuffix(DRAFT_SUFFIX) not in kept:
                with suppress(FileNotFoundError):
                    os.unlink(path)

    def _path(self, launch: Launch) -> str:
        return os.path.join(self._directory, f"{launch.pid}-{launch.start_ticks}")
