"""Decides whether a request may run a command in a task, or attach to it."""

from collections.abc import Callable
from pathlib import Path

from aiohttp import web

from agent.edge.sandbox.sandboxes import Sandboxes
from agent.held.task import Phase, Task
from agent.state import AgentState
from trimast.edge.access.access_log import note_refused
from trimast.model.ids import FrameworkId, TaskId, TaskKey


class ExecRefused(Exception):
    """An exec or attach request is refused. The message gives the reason and any remedy."""

    def __init__(self, status: int, why: str) -> None:
        super().__init__(why)
        self.status = status


class ExecChecks:
    """The preconditions of exec and attach requests.

    Args:
        is_allowed: False to refuse all requests.
        in_container: Returns whether a task runs in a container, which a command cannot enter.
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

    def require_running_task(self, request: web.Request) -> tuple[Task, Path]:
        """Return the task that the request path names, and its sandbox. Raises ExecRefused."""
        why = None
        if not self._is_allowed:
            why = "this agent's --allow-exec does not permit commands in tasks"
        elif "Origin" in request.headers:
            why = "web pages must not run commands in tasks"
        if why is not None:
            note_refused(f"{request.method} {request.path}", why)
            raise ExecRefused(403, why)
        names = request.match_info
        key = TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))
        task, sandbox = self._state.tasks.get(key), self._sandboxes.find(key)
        if task is None or sandbox is None or task.phase is not Phase.RUNNING:
            raise ExecRefused(404, "no such task runs on this agent")
        return task, sandbox

    def require_exec_target(self, request: web.Request) -> tuple[Task, Path]:
        """Like `require_running_task`, but also require that commands can run in the task."""
        task, sandbox = self.require_running_task(request)
        if self._in_container(task.key, task.fence):
            why = "the task runs in a container: use podman exec on its machine"
            raise ExecRefused(409, why)
        if task.metadata.executor_id is not None:
            why = (
                f"the task has no process of its own: executor {task.metadata.executor_id} runs it"
            )
            raise ExecRefused(409, why)
        if task.is_paused:
            raise ExecRefused(409, "the task is paused, and the command would be paused, too")
        return task, sandbox
