"""Bounds the output of batch jobs, which is a result and is therefore never rotated."""

from collections.abc import Callable
from pathlib import Path
from typing import Final

from trimast.agent.core.events import DiskExceeded
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import OverDisk, Task
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.sandboxes import Sandboxes, is_of_job

OUTPUT_BYTES_MAX: Final = 10 * 1024**3
"""The limit of stdout and stderr together, unless the sandbox has a limit."""
_TOO_LARGE: Final = (
    "Its stdout and stderr exceed 10 GiB; print less, or write large results to files"
)


class BatchOutput:
    """The `WholeOutput` of an agent."""

    def __init__(
        self,
        state: AgentState,
        sandboxes: Sandboxes,
        limits: DiskLimits,
        submit: Callable[[DiskExceeded], None],
    ) -> None:
        self._state = state
        self._sandboxes = sandboxes
        self._limits = limits
        self._submit = submit

    def is_kept(self, sandbox: Path) -> bool:
        task = self._find_task(sandbox)
        return is_of_job(sandbox) and not (task is not None and task.metadata.is_service)

    def check_size(self, sandbox: Path, size_bytes: int) -> None:
        if size_bytes <= OUTPUT_BYTES_MAX:
            return
        task = self._find_task(sandbox)
        if task is not None and self._limits.granted_to(task) is None:
            self._submit(DiskExceeded(task.key, task.fence, OverDisk(0, 0, _TOO_LARGE)))

    def _find_task(self, sandbox: Path) -> Task | None:
        record = self._sandboxes.find_record(sandbox)
        if record is None:
            return None
        task = self._state.tasks.get(record.key)
        return task if task is not None and task.fence == record.fence else None
