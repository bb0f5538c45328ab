"""Restarts the agent after an exception in its core.

The process replaces itself (execve), instead of building a new core beside the broken one. So
nothing can still use the inconsistent state: no thread, no timer, no pending write to the journal.
The new agent begins with the journal, as after a crash. Tasks keep running, because they belong to
the launcher. The agent does this itself because it may have no supervisor: `trimast up` is not one.
"""

import os
import sys
from pathlib import Path
from typing import Final, NoReturn

import structlog

from trimast.agent.launcher.json_codec import DecodeError, Decoder, encode
from trimast.auth.identity_directory import write_private
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.value import Value
from trimast.process.background_writer import flush_writers
from trimast.process.clock import monotonic_ms
from trimast.process.fatal import abort_process

log = structlog.get_logger()

FAILURES_MAX: Final = 5
"""With more failures than this in `PERIOD_MS`, the process exits instead of restarting."""
PERIOD_MS: Final = 60_000
_TASKS_MAX: Final = 1_000


class _StoredFailures(Value):
    tasks: list[LaunchId]
    suspects: list[TaskKey]
    times_ms: list[int]


_DECODER: Final = Decoder[_StoredFailures](_StoredFailures)


class FailureHistory:
    """A persistent record of when the core failed, and which tasks it was handling.

    Args:
        path: The file to use, in an existing directory.

    Attributes:
        suspects: The tasks of multi-task orders that crashed the core; one of them was the cause.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.tasks: list[LaunchId] = []
        self.suspects: list[TaskKey] = []
        self._times_ms: list[int] = []
        try:
            stored = _DECODER.decode(path.read_bytes())
            self.tasks = stored.tasks
            self.suspects = stored.suspects
            self._times_ms = stored.times_ms
        except FileNotFoundError:
            return
        except (OSError, DecodeError) as error:
            log.error("failure_history_unreadable", path=str(path), error=str(error))

    def add(self, tasks: list[LaunchId]) -> bool:
        """Record a failure durably.

        Args:
            tasks: The tasks that the core was handling.

        Returns:
            Whether the agent may restart. False if it has failed too often, or could not record the
                failure.
        """
        now_ms = monotonic_ms()
        if len(tasks) == 1:
            # Keep earlier tasks, because their termination may not be recorded yet.
            self.tasks = [*self.tasks, *tasks][-_TASKS_MAX:]
        else:
            self.suspects = [*self.suspects, *(task.key for task in tasks)][-_TASKS_MAX:]
        self._times_ms = [*self._times_ms, now_ms][-FAILURES_MAX - 1 :]
        content = encode(_StoredFailures(self.tasks, self.suspects, self._times_ms))
        try:
            write_private(self._path, content)
        except OSError as error:
            log.error("failure_history_not_written", path=str(self._path), error=str(error))
            return False
        recent = [time_ms for time_ms in self._times_ms if now_ms - PERIOD_MS < time_ms <= now_ms]
        return len(recent) <= FAILURES_MAX


def restart_process(event: object, error: Exception) -> NoReturn:
    """Replace this process by a new agent with the same arguments and the same pid."""
    log.critical("core_failed", what=type(event).__name__, then="restart", exc_info=error)
    flush_writers()
    try:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
    except OSError as failure:
        abort_process("agent_restart_failed", error=str(failure))
