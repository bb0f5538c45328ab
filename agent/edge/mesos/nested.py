"""Runs nested containers: commands in the cgroup and namespaces of a task.

They end with the task, the agent or the launcher. Sessions also end when their client disconnects.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import structlog

from agent.edge.containerizer.executing import ExecOrder, ExecProcess, ExecProcesses
from agent.edge.containerizer.pipes import Pipes, read_some
from trimast.edge.fatal import start_critical_task

log = structlog.get_logger()

RUNNING_MAX: Final = 64
ENDED_MAX: Final = 256
"""Number of ended containers whose exit status is kept."""
PIECE_BYTES: Final = 32 * 1024
PIECES_WAITING_MAX: Final = 16
LAST_OUTPUT_S: Final = 5.0
"""Time to read remaining output after a command has ended."""

Name = tuple[str, str]
"""Id of the parent container, and of this one."""
Piece = tuple[str, bytes]
""""stdout" or "stderr", and the output."""


class TooMany(Exception):
    """The limit of running nested containers is reached."""


@dataclass(eq=False, slots=True)
class Nested:
    """
    Attributes:
        ended: exit status as returned by wait(2).
        listeners: queues that receive all later output; None marks the end.
    """

    name: Name
    process: ExecProcess
    has_terminal: bool
    ended: asyncio.Future[int]
    listeners: set[asyncio.Queue[Piece | None]] = field(default_factory=set)
    is_attended: bool = False

    @property
    def pipes(self) -> Pipes:
        assert self.process.pipes is not None
        return self.process.pipes

    def listen(self) -> "Listening":
        return Listening(self)


class Listening:
    """Receives output of a container from now on. A slow listener blocks the container until
    `close`."""

    def __init__(self, nested: Nested) -> None:
        self._nested = nested
        self._waiting: asyncio.Queue[Piece | None] = asyncio.Queue(PIECES_WAITING_MAX)
        if nested.ended.done():
            self._waiting.put_nowait(None)
        else:
            nested.listeners.add(self._waiting)

    async def next(self) -> Piece | None:
        """None at the end."""
        return await self._waiting.get()

    def close(self) -> None:
        self._nested.listeners.discard(self._waiting)
        with suppress(asyncio.QueueEmpty):
            while True:  # Unblocks writers that wait for space.
                self._waiting.get_nowait()


class NestedContainers:
    """
    Args:
        count: called with "ran" or "not_run" for each launch.
    """

    def __init__(self, exec_processes: ExecProcesses, count: Callable[[str], None]) -> None:
        self._exec_processes = exec_processes
        self._count = count
        self._starting: set[Name] = set()
        self._held: dict[Name, Nested] = {}

    def find(self, name: Name) -> Nested | None:
        return self._held.get(name)

    def within(self, parent: str) -> list[Nested]:
        """Running containers of this parent."""
        return [n for n in self._held.values() if n.name[0] == parent and not n.ended.done()]

    def is_taken(self, name: Name) -> bool:
        return name in self._held or name in self._starting

    async def launch(self, name: Name, order: ExecOrder) -> Nested:
        """Start a container. Its output is not read before `attend`.

        Raises TooMany, ExecFailed.
        """
        assert not self.is_taken(name)
        running = sum(not nested.ended.done() for nested in self._held.values())
        if running + len(self._starting) >= RUNNING_MAX:
            raise TooMany(f"{RUNNING_MAX} nested containers are running already")
        self._starting.add(name)
        outcome = "not_run"
        try:
            process = await self._exec_processes.start(order)
            outcome = "ran"
        finally:
            self._starting.discard(name)
            self._count(outcome)
        ended = asyncio.get_running_loop().create_future()
        nested = Nested(name, process, order.has_terminal, ended)
        self._held[name] = nested
        log.info("nested_container_launched", parent=name[0], name=name[1], pid=process.pid)
        return nested

    def attend(self, nested: Nested) -> None:
        """Start reading the output. It is discarded without listeners."""
        if not nested.is_attended:
            nested.is_attended = True
            start_critical_task(self._attend(nested))

    def kill(self, nested: Nested, number: int) -> None:
        if not nested.ended.done():
            self._exec_processes.signal(nested.process, number)

    def remove(self, nested: Nested) -> None:
        """Forget a container that has ended."""
        assert nested.ended.done()
        self._held.pop(nested.name, None)

    async def _attend(self, nested: Nested) -> None:
        pipes, process = nested.pipes, nested.process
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
        nested.ended.set_result(-code if code < 0 else code << 8)
        for waiting in list(nested.listeners):
            await waiting.put(None)
        self._forget_oldest()

    def _forget_oldest(self) -> None:
        ended = [nested for nested in self._held.values() if nested.ended.done()]
        for nested in ended[: max(0, len(ended) - ENDED_MAX)]:
            self.remove(nested)


async def _pump(nested: Nested, source: asyncio.StreamReader, name: str) -> None:
    while data := await read_some(source, PIECE_BYTES):
        for waiting in list(nested.listeners):
            if waiting in nested.listeners:  # It may have closed while another one was blocking.
                await waiting.put((name, data))
