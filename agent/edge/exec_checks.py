"""Decides whether a request may run a command in a task, or attach to it."""

from collections.abc import Callable
from pathlib import Path

from aiohttp import web

from agent.edge.sandbox.sandboxes import Sandboxes
from agent.held.task import Phase, Task
from agent.state import AgentState
from trimast.edge.access.access_log import note_refused
from trimast.model.ids import FrameworkId, TaskId, TaskKey


class NotPossible(Exception):
    """The text names the reason, and the remedy where there is one."""

    def __init__(self, status: int, why: str) -> None:
        super().__init__(why)
        self.status = status


class ExecChecks:
    """
    Args:
        is_allowed: False to refuse all requests.
        in_container: whether a task runs in a container, which a command could not enter.
    """

    def __init__(
        self,
        state: AgentState,
        sandboxes: Sandboxes,
        *,
        is_allowed: bool,
        in_container: Callable[[TaskKey, int], bool] = lambda key, fence: False,
    ) -> None:
        self._state = state
        self._sandboxes = sandboxes
        self._is_allowed = is_allowed
        self._in_container = in_container

    def running_task(self, request: web.Request) -> tuple[Task, Path]:
        """The task that the path names, and its sandbox. Raises NotPossible."""
        why = None
        if not self._is_allowed:
            why = "this agent's --allow-exec does not permit commands in tasks"
        elif "Origin" in request.headers:
            why = "web pages must not run commands in tasks"
        if why is not None:
            note_refused(f"{request.method} {request.path}", why)
            raise NotPossible(403, why)
        names = request.match_info
        key = TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))
        task, sandbox = self._state.tasks.get(key), self._sandboxes.find(key)
        if task is None or sandbox is None or task.phase is not Phase.RUNNING:
            raise NotPossible(404, "no such task runs on this agent")
        return task, sandbox

    def task_for_command(self, request: web.Request) -> tuple[Task, Path]:
        """The same, if commands can run in that task. Raises NotPossible."""
        task, sandbox = self.running_task(request)
        if self._in_container(task.key, task.fence):
            why = "the task runs in a container: use podman exec on its machine"
            raise NotPossible(409, why)
        if task.metadata.executor_id is not None:
            why = (
                f"the task has no process of its own: executor {task.metadata.executor_id} runs it"
            )
            raise NotPossible(409, why)
        if task.is_paused:
            raise NotPossible(409, "the task is paused, and the command would be paused, too")
        return task, sandbox
