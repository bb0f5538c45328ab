"""Finds the running task or executor that a nested container belongs to."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from agent.container_names import container_id
from agent.edge.containerizer.command_line import (
    CannotStart,
    environment,
    program_and_arguments,
    user_of,
)
from agent.edge.containerizer.executing import ExecOrder
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.effects import StartProcess
from agent.held.task import Phase
from agent.isolation.gpus import GPU_VARIABLES
from agent.state import AgentState
from trimast.edge.access.access_log import note_refused
from trimast.edge.mesos.calls import Refusal
from trimast.model.command import CommandInfo
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.resources import NOTHING
from trimast.model.task import TaskInfo


@dataclass(frozen=True, slots=True)
class Parent:
    key: TaskKey
    fence: int
    sandbox: Path

    @property
    def launch(self) -> LaunchId:
        return LaunchId(self.key, self.fence)


class Parents:
    """Looks up the parents of nested containers.

    Args:
        in_container: Returns whether a launch runs in a podman container, where nested commands are
            not possible.
    """

    def __init__(
        self,
        state: AgentState,
        sandboxes: Sandboxes,
        in_container: Callable[[TaskKey, int], bool],
    ) -> None:
        self._state = state
        self._sandboxes = sandboxes
        self._in_container = in_container

    def find(self, name: str) -> Parent:
        """Return the running task or executor with this container id. Raises Refusal."""
        for task in self._state.tasks.values():
            runs = task.phase is Phase.RUNNING and task.metadata.executor_id is None
            if runs and container_id(task.key, task.fence) == name:
                if self._in_container(task.key, task.fence):
                    raise Refusal(409, "The task runs in a podman container: use podman exec")
                if task.is_paused:
                    raise Refusal(409, "The task is paused, and commands in it would be, too")
                return self._parent(task.key, task.fence)
        for executor in self._state.executors.values():
            runs = executor.phase is Phase.RUNNING
            if runs and container_id(executor.key.process_key, executor.fence) == name:
                return self._parent(executor.key.process_key, executor.fence)
        raise Refusal(404, f"Container '{name}' cannot be found")

    def order(self, parent: Parent, command: CommandInfo) -> ExecOrder:
        """Build the order to run a command in the parent's sandbox. Raises Refusal.

        The command inherits the parent's user and environment, unless it has its own.
        """
        agent_id = self._state.agent_id
        assert agent_id is not None
        key = parent.key
        task = TaskInfo(key.task_id, key.task_id, agent_id, NOTHING, command)
        as_task = StartProcess(agent_id, key, parent.fence, task, "")
        denial = self._state.rules.task_users.validate_user(command.user)
        if denial:
            note_refused(f"run a command in task {key.task_id} of {key.framework_id}", denial)
            raise Refusal(403, denial)
        try:
            user = user_of(as_task)
        except CannotStart as error:
            raise Refusal(400, str(error)) from None
        program, arguments = program_and_arguments(command)
        variables = environment(as_task, parent.sandbox, user) if command.environment else None
        return ExecOrder(
            parent.launch,
            program,
            arguments,
            parent.sandbox,
            variables,
            None if user is None else (user.uid, user.gid, user.groups),
            has_pipes=True,
            inherited=GPU_VARIABLES,
        )

    def _parent(self, key: TaskKey, fence: int) -> Parent:
        agent_id = self._state.agent_id
        assert agent_id is not None
        return Parent(key, fence, self._sandboxes.path(agent_id, key, fence))
