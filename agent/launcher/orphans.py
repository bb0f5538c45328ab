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
DRAFT_SUFFIX: Final = ".new"
"""Ends the name of a file while the keeper writes it."""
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


_EXIT: Final = Decoder[OrphanExit](OrphanExit)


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
        except OSError, DecodeError:
            return None
        if status.boot_id != launch.boot_id:
            return None
        return status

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
