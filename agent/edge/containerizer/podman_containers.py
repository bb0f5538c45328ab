"""Manages the containers of tasks, from pulling the image to removing the container.

The launcher runs `podman run` as the task's process. Its start and end are not those of the task:
the task runs once its container does, and has ended once its container is removed.
"""

import asyncio
import os
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import structlog
from msgspec.structs import replace

from agent.edge.containerizer.bugs import reason_of_bug
from agent.edge.containerizer.containerizer import ContainerEvent
from agent.edge.containerizer.podman import ContainerState, Podman, PodmanFailed
from agent.edge.containerizer.podman_leftovers import end_leftovers
from agent.edge.containerizer.podman_outcome import outcome
from agent.edge.containerizer.podman_records import (
    ContainerRecord,
    ContainerRecords,
    last_error_in,
    owner_of,
    remove_empty_cgroups,
)
from agent.edge.containerizer.preparing import WantedContainer
from agent.events import ProcessExited, ProcessPaused, ProcessStarted
from trimast.edge.fatal import start_critical_task
from trimast.model.ids import LaunchId

log = structlog.get_logger()

RECORDS: Final = "containers"
BEGIN_POLL_S: Final = 0.05
RETRY_MOST_S: Final = 30.0
TRIES_MAX: Final = 6
"""Attempts to remove a container whose processes have all ended with their cgroup."""
CANCELLED: Final = "it was killed while its image was being pulled"


@dataclass(slots=True)
class _Container:
    """
    Attributes:
        is_known: the agent has started its task, or has found it after a restart.
        is_reported: the core knows that the task runs.
        unreported: the start of `podman run`, until the container runs.
    """

    record: ContainerRecord
    is_known: bool = False
    is_reported: bool = False
    is_paused: bool = False
    unreported: ProcessStarted | None = None
    events: "asyncio.Queue[ContainerEvent]" = field(default_factory=asyncio.Queue)
    follower: "asyncio.Task[None] | None" = None


class Containers:
    """
    Args:
        folder: of the launcher.
        end_launch: tells the launcher to kill the `podman run` of a task.
    """

    def __init__(
        self,
        podman: Podman,
        folder: Path,
        on_event: Callable[[ContainerEvent], None],
        *,
        end_launch: Callable[[LaunchId], None],
        start_timeout_s: float = 60.0,
        retry_first_s: float = 0.25,
    ) -> None:
        self._podman = podman
        self._records = ContainerRecords(folder / RECORDS)
        self._owner = owner_of(folder)
        self._on_event = on_event
        self._end_launch = end_launch
        self._start_timeout_s = start_timeout_s
        self._retry_first_s = retry_first_s
        self._containers: dict[LaunchId, _Container] = {}
        self._pulls: dict[LaunchId, asyncio.Task[str]] = {}
        self._owned: set[asyncio.Task[None]] = set()

    def open(self) -> None:
        """Raises OSError."""
        for record in self._records.all():
            self._containers[record.launch] = _Container(record)

    def has(self, run: LaunchId) -> bool:
        """Whether the task runs in a container."""
        return run in self._containers

    def keep(self, run: LaunchId) -> None:
        """The agent still knows this task after a restart."""
        if run in self._containers:
            self._containers[run].is_known = True

    def provide(
        self, run: LaunchId, wanted: WantedContainer, on_provided: Callable[[str], None]
    ) -> None:
        """Pull the image and record the container. Then `podman run` may start.

        Args:
            on_provided: called with the reason if that fails, else with "".
        """
        pull = asyncio.get_running_loop().create_task(
            self._pull(run, wanted.image, always=wanted.always_pull)
        )
        self._pulls[run] = pull
        self._own(self._wait_for(run, pull, wanted, on_provided))

    def cancel(self, run: LaunchId) -> bool:
        """Stop a task that has not started yet. False if there is none."""
        pull = self._pulls.get(run)
        if pull is not None:
            return pull.cancel()
        container = self._containers.get(run)
        if container is None or container.is_reported:
            return False
        self._end_launch(run)
        return True

    def on_podman_event(
        self, run: LaunchId, event: ContainerEvent, unreported: ProcessStarted | None = None
    ) -> None:
        """An event of `podman run`. What it means for the task is submitted later.

        Args:
            unreported: the start of `podman run`, if `event` is its end and the first event.
        """
        container = self._containers[run]
        if unreported is not None and not container.is_reported:
            container.unreported = unreported
        container.events.put_nowait(event)
        if container.follower is None:
            container.follower = self._own(self._follow(run, container))

    def terminate(self, run: LaunchId) -> None:
        """Usually `podman run` forwards the launcher's SIGTERM. This covers the other cases."""
        container = self._containers.get(run)
        if container is None:
            return
        if container.is_paused and self.pauses(run):
            self.pause(run, paused=False)
        if container.record.is_split:
            self._own(self._signal(run, self._podman.signal(container.record.name, "TERM")))

    def pauses(self, run: LaunchId) -> bool:
        """Whether podman must pause it, because it is in no cgroup of the launcher."""
        container = self._containers.get(run)
        return (
            container is not None and not container.record.group and not container.record.is_split
        )

    def pause(self, run: LaunchId, *, paused: bool) -> None:
        self._own(self._pause(run, paused))

    def end_unknown(self) -> None:
        """Remove the containers of tasks that the agent does not know."""
        unknown = [
            (run, container)
            for run, container in self._containers.items()
            if not container.is_known
        ]
        for run, _ in unknown:
            del self._containers[run]
        self._own(self._remove_unknown([container for _, container in unknown]))

    def forget(self, run: LaunchId) -> None:
        container = self._containers.pop(run, None)
        if container is not None:
            self._records.drop(container.record.name)

    async def close(self, *, end: bool) -> None:
        """
        Args:
            end: remove all containers.
        """
        for task in (*self._pulls.values(), *self._owned):
            task.cancel()
        if self._owned:
            await asyncio.wait(self._owned)
        if end:
            records = self._records.all()  # Also those of unknown tasks.
            await asyncio.gather(*map(self._drop, records))
            # The launcher has ended, but could not remove the parent while containers were in it.
            for parent in {os.path.dirname(record.group) for record in records if record.group}:
                await asyncio.to_thread(remove_empty_cgroups, parent, with_parents=True)

    # Starting.

    async def _pull(self, run: LaunchId, image: str, *, always: bool) -> str:
        """Returns why it failed; "" if it did not."""
        try:
            await self._podman.check()
            await self._podman.provide(image, always=always)
        except PodmanFailed as error:
            return str(error)
        except Exception as error:
            return reason_of_bug(*run, error)
        return ""

    async def _wait_for(
        self,
        run: LaunchId,
        pull: "asyncio.Task[str]",
        wanted: WantedContainer,
        on_provided: Callable[[str], None],
    ) -> None:
        await asyncio.wait([pull])
        del self._pulls[run]
        why_not = CANCELLED if pull.cancelled() else pull.result()
        if not why_not:
            try:
                self._records.add(wanted.record, wanted.env_file)
            except (OSError, ValueError) as error:
                why_not = f"its container cannot be recorded: {error}"
        if not why_not:
            self._containers[run] = _Container(wanted.record, is_known=True)
        on_provided(why_not)

    async def _until_started(self, run: LaunchId, container: _Container) -> None:
        """Returns once the container runs, or can no longer start."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + self._start_timeout_s
        while not self._records.has_begun(container.record.name) and container.events.empty():
            if loop.time() > end_s:
                log.error("container_not_started", name=container.record.name)
                self._end_launch(run)
                return
            await asyncio.sleep(BEGIN_POLL_S)

    # Ending.

    async def _follow(self, run: LaunchId, container: _Container) -> None:
        while True:
            event = await container.events.get()
            if isinstance(event, ProcessStarted):
                container.unreported = event
                await self._until_started(run, container)
                self._records.drop_env_file(container.record.name)
                if self._records.has_begun(container.record.name):
                    container.is_reported, container.unreported = True, None
                    address = await self._address_of(container.record)
                    self._on_event(replace(event, address=address))
            elif isinstance(event, ProcessPaused):
                container.is_paused = event.paused
                self._on_event(event)
            else:
                await self._end(container, event)
                return

    async def _end(self, container: _Container, event: ContainerEvent) -> None:
        name = container.record.name
        state = await self._inspect(name)
        has_begun = self._records.has_begun(name) if state is None else state.has_run
        last_error = last_error_in(container.record.stderr)
        has_cgroup = bool(container.record.group) or container.record.is_split
        was_killed = not isinstance(event, ProcessExited) or event.exit_code is None
        await self._remove(
            container.record, TRIES_MAX if has_cgroup else None, was_killed=was_killed
        )
        for task_event in outcome(
            event,
            state,
            unreported=container.unreported,
            has_begun=has_begun,
            mem_bytes=container.record.mem_bytes,
            last_error=last_error,
        ):
            self._on_event(task_event)

    async def _address_of(self, record: ContainerRecord) -> str:
        state = await self._inspect(record.name) if record.has_address else None
        return "" if state is None else state.address

    async def _inspect(self, name: str) -> ContainerState | None:
        try:
            return await self._podman.inspect(name)
        except PodmanFailed as error:
            log.warning("container_not_inspected", name=name, why=str(error))
            return None

    async def _remove(
        self, record: ContainerRecord, tries_max: int | None = None, *, was_killed: bool = True
    ) -> bool:
        """Retry until it is removed. False if it still exists after `tries_max` attempts.

        Args:
            was_killed: `podman run` did not end by itself, or that is unknown.
        """
        tries, wait_s = 0, self._retry_first_s
        while True:
            tries += 1
            try:
                await self._podman.remove(record.name)
                if was_killed:
                    await self._end_leftovers(record.name)
                break
            except PodmanFailed as error:
                if tries > 1:  # The first attempt may fail while podman itself still cleans up.
                    why = str(error)
                    log.error("container_not_removed", name=record.name, tries=tries, why=why)
            if tries == tries_max:
                return False
            await asyncio.sleep(wait_s)
            wait_s = min(RETRY_MOST_S, 2 * wait_s)
        if record.group:
            await asyncio.to_thread(remove_empty_cgroups, record.group)
        return True

    async def _end_leftovers(self, name: str) -> None:
        files = self._records.id_file(name), self._records.monitor_file(name)
        await end_leftovers(self._podman, *files)

    async def _drop(self, record: ContainerRecord) -> None:
        """If it cannot be removed, its record stays, and the agent tries again after a restart."""
        if await self._remove(record, TRIES_MAX):
            self._records.drop(record.name)

    async def _remove_unknown(self, unknown: list[_Container]) -> None:
        for container in unknown:
            log.warning("unknown_container_removed", name=container.record.name)
            await self._drop(container.record)
        try:
            self._podman.program()
        except PodmanFailed:
            return  # Most agents run no containers.
        try:
            left = await self._podman.containers_of(self._owner)
            names = {container.record.name for container in self._containers.values()}
            for name in left.keys() - names:
                log.warning("unknown_container_removed", name=name)
                await self._podman.remove(name)
        except PodmanFailed as error:
            log.warning("containers_not_listed", why=str(error))

    # Pausing.

    async def _pause(self, run: LaunchId, paused: bool) -> None:
        container = self._containers.get(run)
        if container is None:
            return
        try:
            await self._podman.pause(container.record.name, paused=paused)
        except PodmanFailed as error:
            log.warning("container_not_paused", name=container.record.name, why=str(error))
            return
        # The task may have ended meanwhile.
        if run in self._containers and container.is_paused is not paused:
            self.on_podman_event(run, ProcessPaused(*run, paused))

    async def _signal(self, run: LaunchId, signalling: Coroutine[Any, Any, None]) -> None:
        try:
            await signalling
        except PodmanFailed as error:
            log.warning("container_not_signalled", name=self._name(run), why=str(error))

    def _name(self, run: LaunchId) -> str:
        container = self._containers.get(run)
        return container.record.name if container is not None else ""

    def _own(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = start_critical_task(work)
        self._owned.add(task)
        task.add_done_callback(self._owned.discard)
        return task
