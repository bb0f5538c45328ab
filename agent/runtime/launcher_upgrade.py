"""Replaces a launcher of another build, as soon as no task can be harmed by that.

Tasks survive a crash of their launcher, so the old one gets SIGKILL; its order to exit would kill
them. Its keeper lives on, and records their exit codes. The replacement waits while the launcher
has something only in its memory: a start, a stop, or the privileges of a task.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct

from trimast.agent.launcher.exec import has_changed_user
from trimast.agent.launcher.proc_stat import PARENT, stat_of
from trimast.agent.runtime.launcher_link import LauncherLink
from trimast.model.ids import TaskId

log = structlog.get_logger()

FIRST_CHECK_S: Final = 0.02
CHECK_INTERVAL_S: Final = 1.0


class LiveTask(Struct, frozen=True):
    """A task that the launcher holds.

    Attributes:
        pid: 0 if the launcher has not yet reported its start.
        sandbox: "" if no command can be run in the task.
    """

    task_id: TaskId
    pid: int
    sandbox: str = ""
    is_stopping: bool = False


class LauncherUpgrade:
    """Watches whether the launcher is outdated.

    Attributes:
        obstacle: Why an outdated launcher is still running, or "" if there is none.
    """

    def __init__(self, link: LauncherLink, list_tasks: Callable[[], Iterable[LiveTask]]) -> None:
        self._link = link
        self._list_tasks = list_tasks
        self.obstacle = ""

    @property
    def problem(self) -> str:
        """The entry for `MachineReport.setup_problems`, or "" if the launcher is up to date."""
        if not self.obstacle:
            return ""
        return (
            f"it still has the launcher of another version, because {self.obstacle}; "
            "wait until that is over, or drain the agent"
        )

    async def run(self) -> None:
        """Replace each outdated launcher. Start this once all recovered tasks are being watched."""
        delay_s = FIRST_CHECK_S
        while True:
            await asyncio.sleep(delay_s)
            delay_s = min(2 * delay_s, CHECK_INTERVAL_S)
            if not self._link.is_outdated:
                self.obstacle = ""
                continue
            # Nothing may be awaited from here on, or the agent could send another order.
            self.obstacle = next(self._find_obstacles(), "")
            if not self.obstacle:
                log.info("launcher_replaced", pid=self._link.pid)
                self._link.kill_launcher()

    def _find_obstacles(self) -> Iterator[str]:
        tasks = list(self._list_tasks())
        if tasks and not _has_keeper(self._link.pid):
            yield "its keeper has died, so the exit codes of its tasks would be lost"
        for task in tasks:
            if not task.pid:
                yield f"task {task.task_id} is starting"
            elif task.is_stopping:
                yield f"task {task.task_id} is stopping"
        for task in tasks:
            if task.sandbox and has_changed_user(task.pid, task.sandbox):
                yield f"task {task.task_id} has changed its user"


def _has_keeper(launcher: int) -> bool:
    """Return whether the launcher's parent is still the process that has forked it."""
    stat = stat_of(launcher)
    if stat is None:
        return False
    try:
        return _read_command_line(launcher) == _read_command_line(int(stat[PARENT]))
    except OSError:
        return False


def _read_command_line(pid: int) -> bytes:
    return Path(f"/proc/{pid}/cmdline").read_bytes()
