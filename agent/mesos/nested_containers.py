"""Runs nested containers: commands in the cgroup and namespaces of a task.

They terminate with the task, the agent or the launcher. A session also terminates when its client
disconnects.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct, field

from trimast.agent.core.container_ids import container_id
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.gpus import GPU_VARIABLES
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase
from trimast.agent.runtime.command_line import (
    CannotStart,
    environment,
    program_and_arguments,
    user_of,
)
from trimast.agent.runtime.exec import ExecOrder, ExecProcess, ExecProcesses
from trimast.agent.runtime.pipes import Pipes, read_some
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.access_log import record_refused
from trimast.auth.principal import current_user
from trimast.mesos.calls import Refusal
from trimast.model.command import CommandInfo
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.resources import NOTHING
from trimast.model.task import TaskInfo
from trimast.process.fair_slots import FairSlots
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

RUNNING_MAX: Final = 128
ENDED_MAX: Final = 256
"""The number of terminated containers whose exit status is kept."""
CHUNK_BYTES: Final = 32 * 1024
QUEUED_CHUNKS_MAX: Final = 16
LAST_OUTPUT_S: Final = 5.0
"""How long to read remaining output after a command has exited."""

Name = tuple[str, str]
"""The id of the parent container, and that of the nested container."""
OutputChunk = tuple[str, bytes]
"""The name of a stream ("stdout" or "stderr"), and a chunk of its output."""


class NestedContainer(Struct, eq=False):
    """A nested container.

    Attributes:
        ended: The exit status, as returned by wait(2).
        listeners: The queues that receive all later output; None marks the end.
    """

    name: Name
    process: ExecProcess
    ended: asyncio.Future[int]
    listeners: set[asyncio.Queue[OutputChunk | None]] = field(default_factory=set)
    is_reading: bool = False

    @property
    def pipes(self) -> Pipes:
        assert self.process.pipes is not None
        return self.process.pipes

    def listen(self) -> OutputListener:
        return OutputListener(self)


class OutputListener:
    """A subscription to a container's future output.

    A slow listener blocks the container until `close` is called.
    """

    def __init__(self, nested: NestedContainer) -> None:
        self._nested = nested
        self._queue: asyncio.Queue[OutputChunk | None] = asyncio.Queue(QUEUED_CHUNKS_MAX)
        if nested.ended.done():
            self._queue.put_nowait(None)
        else:
            nested.listeners.add(self._queue)

    async def next(self) -> OutputChunk | None:
        """Return the next chunk, or None at the end of the output."""
        return await self._queue.get()

    def close(self) -> None:
        self._nested.listeners.discard(self._queue)
        with suppress(asyncio.QueueEmpty):
            while True:  # Unblocks writers that wait for space.
                self._queue.get_nowait()


class NestedContainers:
    """The nested containers of this agent.

    Args:
        count: Called with "ran" or "not_run" for each launch.
    """

    def __init__(self, exec_processes: ExecProcesses, count: Callable[[str], None]) -> None:
        self._exec_processes = exec_processes
        self._count = count
        self._slots = FairSlots("nested containers", RUNNING_MAX)
        self._starting: set[Name] = set()
        self._held: dict[Name, NestedContainer] = {}

    def find(self, name: Name) -> NestedContainer | None:
        return self._held.get(name)

    def within(self, parent: str) -> list[NestedContainer]:
        """Return the running containers of this parent."""
        return [n for n in self._held.values() if n.name[0] == parent and not n.ended.done()]

    def is_taken(self, name: Name) -> bool:
        return name in self._held or name in self._starting

    async def launch(self, name: Name, order: ExecOrder) -> NestedContainer:
        """Start a container. Its output is not read until `start_reading` is called.

        Raises NoFreeSlot, ExecFailed.
        """
        assert not self.is_taken(name)
        user = current_user()
        self._slots.acquire_nowait(user)
        self._starting.add(name)
        outcome = "not_run"
        try:
            process = await self._exec_processes.start(order)
            outcome = "ran"
        except BaseException:
            self._slots.release(user)
            raise
        finally:
            self._starting.discard(name)
            self._count(outcome)
        ended = asyncio.get_running_loop().create_future()
        ended.add_done_callback(lambda _: self._slots.release(user))
        nested = NestedContainer(name, process, ended)
        self._held[name] = nested
        log.info("nested_container_launched", parent=name[0], name=name[1], pid=process.pid)
        return nested

    def start_reading(self, nested: NestedContainer) -> None:
        """Start reading the output. It is discarded without listeners."""
        if not nested.is_reading:
            nested.is_reading = True
            start_critical_task(self._read_until_exit(nested))

    def kill(self, nested: NestedContainer, number: int) -> None:
        if not nested.ended.done():
            self._exec_processes.signal(nested.process, number)

    def remove(self, nested: NestedContainer) -> None:
        """Forget a container that has terminated."""
        assert nested.ended.done()
        self._held.pop(nested.name, None)

    async def _read_until_exit(self, nested: NestedContainer) -> None:
        pipes = nested.pipes
        process = nested.process
        pumps = [
            start_critical_task(_pump(nested, source, name))
            for source, name in ((pipes.stdout, "stdout"), (pipes.stderr, "stderr"))
        ]
        await asyncio.wait([process.ended])
        # Background processes may keep the pipes open.
        await asyncio.wait(pumps, timeout=LAST_OUTPUT_S)
        await self._exec_processes.end(process)
        await asyncio.wait(pumps)
        code = process.ended.result()
        # The result is a wait status: a signal in the low byte, or an exit code in the next one.
        if code < 0:
            wait_status = -code
        else:
            wait_status = code << 8
        nested.ended.set_result(wait_status)
        for queue in list(nested.listeners):
            await queue.put(None)
        self._forget_oldest()

    def _forget_oldest(self) -> None:
        ended = [nested for nested in self._held.values() if nested.ended.done()]
        for nested in ended[: max(0, len(ended) - ENDED_MAX)]:
            self.remove(nested)


async def _pump(nested: NestedContainer, source: asyncio.StreamReader, name: str) -> None:
    while data := await read_some(source, CHUNK_BYTES):
        for queue in list(nested.listeners):
            if queue in nested.listeners:  # It may have closed while another one was blocking.
                await queue.put((name, data))


class Parent(Struct, frozen=True):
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
        owner = self._sandboxes.owner_at(parent.sandbox)
        denial = self._state.rules.task_users.validate_user(command.user, owner)
        if denial:
            record_refused(f"run a command in task {key.task_id} of {key.framework_id}", denial)
            raise Refusal(403, denial)
        try:
            user = user_of(as_task)
        except OSError as error:
            raise Refusal(503, str(error)) from None
        except CannotStart as error:
            raise Refusal(400, str(error)) from None
        program, arguments = program_and_arguments(command)
        variables = None
        if command.environment:
            variables = environment(as_task, parent.sandbox, user)
        return ExecOrder(
            launch=parent.launch,
            program=program,
            arguments=arguments,
            directory=parent.sandbox,
            environment=variables,
            user=None if user is None else (user.uid, user.gid, user.groups),
            has_pipes=True,
            inherited=GPU_VARIABLES,
        )

    def _parent(self, key: TaskKey, fence: int) -> Parent:
        agent_id = self._state.agent_id
        assert agent_id is not None
        return Parent(key, fence, self._sandboxes.path(agent_id, key, fence))
