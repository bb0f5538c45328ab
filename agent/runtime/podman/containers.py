"""Manages the containers of tasks, from pulling the image to removing the container.

The launcher runs `podman run` as the task's process, but the two have different lifetimes: the task
is running once its container is, and has terminated once its container is removed.
"""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import structlog
from msgspec import Struct, field
from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.agent.core.events import ProcessExited, ProcessPaused, ProcessStarted
from trimast.agent.errors import report_internal_error
from trimast.agent.launcher.launch import is_killed
from trimast.agent.launcher.messages import StartTask
from trimast.agent.launcher.processes import signal_group
from trimast.agent.launcher.stop import signal_below_shell
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.runtime.launch_pipeline import (
    error_event,
    plan_instance_wait,
    requeued_event,
    start_failed,
)
from trimast.agent.runtime.podman.client import (
    ContainerOutcome,
    ContainerState,
    Podman,
    PodmanFailed,
    RegistryUnavailable,
    StoreFull,
)
from trimast.agent.runtime.podman.command import IMAGE_ID
from trimast.agent.runtime.podman.exit_marker import (
    create_marker,
    has_exited_early,
    is_marker_needed,
    with_marker,
)
from trimast.agent.runtime.podman.exits import events_after_exit, needs_outcome, with_user_hint
from trimast.agent.runtime.podman.gateways import Gateways
from trimast.agent.runtime.podman.images import Images, ProvidedImage
from trimast.agent.runtime.podman.mounts import pin_volumes, unpin_volumes
from trimast.agent.runtime.podman.records import (
    ContainerRecord,
    ContainerRecords,
    owner_of,
    read_last_error,
    remove_empty_cgroups,
)
from trimast.agent.runtime.preparation import ContainerSpec
from trimast.agent.sandbox.fetcher.settings import FetchFailed, NoSpace, Unavailable
from trimast.auth.principal import working_for
from trimast.model.ids import JOBS, LaunchId
from trimast.process.background_tasks import BackgroundTasks

log = structlog.get_logger()

RECORDS: Final = "containers"
START_POLL_S: Final = 0.05
BACKOFF_FIRST_S: Final = 0.25
BACKOFF_DOUBLINGS_MAX: Final = 7
TRIES_MAX: Final = 6
"""The number of attempts to remove a container whose processes were killed with their cgroup."""
INSPECT_TRIES_MAX: Final = 9
"""The number of attempts to learn an exit code from podman. The waits add up to a minute.

There is no deadline, because the pull of a large image can lock podman's store for minutes."""
CANCELLED: Final = "it was killed while its image was being pulled"


class _Container(Struct):
    """The state of a task's container.

    Attributes:
        is_known: The agent has started the task, or has recovered it after a restart.
        is_reported: The core knows that the task is running.
        unreported: The start event of `podman run`, held back until the container runs.
        writable: See `ContainerState`; None until podman has been asked.
        exited_s: The Unix time at which `podman run` has exited, or 0 if that is unknown.
    """

    record: ContainerRecord
    user: str = ""
    is_known: bool = False
    is_reported: bool = False
    is_paused: bool = False
    writable: tuple[Path, ...] | None = None
    exited_s: float = 0.0
    unreported: ProcessStarted | None = None
    events: asyncio.Queue[ContainerEvent] = field(default_factory=asyncio.Queue)
    event_handler: asyncio.Task[None] | None = None


class Containers:
    """The containers of this agent's tasks.

    Args:
        directory: The launcher's directory.
        end_launch: Tells the launcher to kill the `podman run` of a task.
    """

    def __init__(
        self,
        podman: Podman,
        images: Images,
        directory: Path,
        on_event: Callable[[ContainerEvent], None],
        *,
        end_launch: Callable[[LaunchId], None],
        start_timeout_s: float = 60.0,
        room: InputRoom | None = None,
    ) -> None:
        self._room = room or InputRoom()
        self._podman = podman
        self._gateways = Gateways()
        self._images = images
        self._records = ContainerRecords(directory / RECORDS)
        self._owner = owner_of(directory)
        self._on_event = on_event
        self._end_launch = end_launch
        self._start_timeout_s = start_timeout_s
        self._containers: dict[LaunchId, _Container] = {}
        self._pulls: dict[LaunchId, asyncio.Task[ContainerSpec]] = {}
        self._background_tasks = BackgroundTasks()

    def open(self) -> None:
        """Load the records from before a restart. Raises OSError."""
        for record in self._records.all():
            self._containers[record.launch] = _Container(record)

    def has(self, run: LaunchId) -> bool:
        """Return whether the task runs in a container."""
        return run in self._containers

    async def find_main_pids(self, launched: Mapping[LaunchId, int]) -> dict[LaunchId, int]:
        """Replace the pid of each `podman run` by that of its container, which is not its child."""
        records = [self._containers[run].record for run in launched if self.has(run)]
        inside = await asyncio.to_thread(self._records.read_pids, records)
        return {**launched, **inside}

    async def find_writable(self, run: LaunchId) -> tuple[Path, ...]:
        """Return the directories in podman's store to which a running task can write."""
        container = self._containers.get(run)
        if container is None:
            return ()
        if container.writable is None:
            state = await self._inspect(container.record.name)
            if state is None:
                return ()
            container.writable = state.writable
        return container.writable

    def keep(self, run: LaunchId, user: str) -> None:
        """Mark a task as still known to the agent after a restart."""
        if run in self._containers:
            self._containers[run].is_known = True
            self._containers[run].user = user

    def prepare(
        self,
        start: StartTask,
        wanted: ContainerSpec,
        on_ready: Callable[[StartTask], None],
        on_failed: Callable[[ev.StartFailed], None],
    ) -> None:
        """Pull the image, record the container and pin its volumes.

        Args:
            start: The order to run podman, from `PodmanOrders`.
            on_ready: Called with the completed order when `podman run` may start.
            on_failed: Called with the failure otherwise.
        """
        run = start.launch
        with working_for(wanted.user):
            self._pulls[run] = asyncio.create_task(self._resolve(run, wanted))
            self._background_tasks.start(self._finish_pull(start, on_ready, on_failed))

    def cancel(self, run: LaunchId) -> bool:
        """Stop a task that has not started yet. Return False if there is no such task."""
        pull = self._pulls.get(run)
        if pull is not None:
            return pull.cancel()
        container = self._containers.get(run)
        if container is None or container.is_reported:
            return False
        self._end_launch(run)
        return True

    def set_exit_time(self, run: LaunchId, exited_s: float) -> None:
        """Note the Unix time at which the process of a task has exited, if it has a container."""
        if run in self._containers:
            self._containers[run].exited_s = exited_s

    def on_podman_event(
        self, run: LaunchId, event: ContainerEvent, unreported: ProcessStarted | None = None
    ) -> None:
        """Queue an event of `podman run`. The task's resulting events are submitted later.

        Args:
            unreported: The start of `podman run`, if its exit in `event` is the first event seen.
        """
        container = self._containers[run]
        digest = container.record.image_digest
        if unreported is not None and not container.is_reported:
            container.unreported = replace(unreported, image_digest=digest)
        if isinstance(event, ProcessStarted):
            event = replace(event, image_digest=digest)
        elif isinstance(event, ProcessExited):
            event = with_user_hint(event, container.record)
        container.events.put_nowait(event)
        if container.event_handler is None:
            container.event_handler = self._background_tasks.start(
                self._handle_events(run, container)
            )

    def terminate(self, run: LaunchId, number: signal.Signals, *, passes_shell: bool) -> None:
        """Resume and signal the container if `podman run` cannot forward the launcher's signal.

        Args:
            passes_shell: If the first process is a shell, also signal the programs below it.
        """
        container = self._containers.get(run)
        if container is None:
            return
        if container.is_paused and self.is_paused_by_podman(run):
            self.pause(run, paused=False)
        if container.record.is_split:
            name = number.name.removeprefix("SIG")
            self._background_tasks.start(
                self._signal(run, self._podman.signal(container.record.name, name))
            )
        if passes_shell:
            for pid in self._records.read_pids([container.record]).values():
                self._background_tasks.start(asyncio.to_thread(signal_below_shell, pid, number))

    def is_paused_by_podman(self, run: LaunchId) -> bool:
        """Return whether podman must pause the task, because it is in no cgroup of the launcher."""
        container = self._containers.get(run)
        return (
            container is not None and not container.record.group and not container.record.is_split
        )

    def pause(self, run: LaunchId, *, paused: bool) -> None:
        self._background_tasks.start(self._pause(run, paused))

    def end_unknown(self) -> None:
        """Remove the containers of tasks that the agent does not know."""
        unknown = [
            (run, container)
            for run, container in self._containers.items()
            if not container.is_known
        ]
        for run, _ in unknown:
            del self._containers[run]
        self._background_tasks.start(self._remove_unknown([container for _, container in unknown]))

    def forget(self, run: LaunchId) -> None:
        container = self._containers.pop(run, None)
        if container is not None:
            self._records.drop(container.record.name)

    async def close(self, *, end: bool) -> None:
        """Cancel all pending work.

        Args:
            end: Also remove all containers.
        """
        for task in (*self._pulls.values(), *self._background_tasks):
            task.cancel()
        await self._background_tasks.wait()
        if end:
            records = self._records.all()  # This includes unknown tasks.
            await asyncio.gather(*map(self._drop, records))
            # The launcher has exited, but could not remove the parent cgroup while it had
            # containers.
            for parent in {os.path.dirname(record.group) for record in records if record.group}:
                await asyncio.to_thread(remove_empty_cgroups, parent, with_parents=True)

    # Starting.

    async def _resolve(self, run: LaunchId, wanted: ContainerSpec) -> ContainerSpec:
        """Return the spec with the id of its image, and all that depends on it or on podman."""
        image = await self._obtain_image(run, wanted)
        record = replace(wanted.record, image_digest=image.digest)
        installation = await self._podman.describe()
        return replace(
            wanted,
            image=image.image_id,
            record=record,
            has_exit_marker=is_marker_needed(installation.release),
            global_options=installation.run_options,
        )

    async def _obtain_image(self, run: LaunchId, wanted: ContainerSpec) -> ProvidedImage:
        """Pull an image. Raises Unavailable if the instance should return to the queue."""
        if run.key.framework_id != JOBS:
            return await self._pull(wanted)

        async def try_pull() -> ProvidedImage:
            try:
                return await self._pull(wanted)
            except StoreFull as error:
                raise NoSpace(str(error)) from None
            except RegistryUnavailable as error:
                if wanted.waits_for_registry:
                    raise Unavailable(str(error)) from None
                raise

        wait = plan_instance_wait(run, self._on_event)
        step = partial(wait.retry, try_pull)
        return await self._room.provide(step, run)

    async def _pull(self, wanted: ContainerSpec) -> ProvidedImage:
        await self._podman.check()
        # For a job, this is how the masters ask for the digest of a new version.
        if wanted.always_pull and wanted.record.launch.key.framework_id == JOBS:
            return await self._images.resolve(wanted.image, wanted.user, wanted.local_image_id)
        image_id = await self._images.provide(wanted.image, wanted.user, always=wanted.always_pull)
        return ProvidedImage(image_id)

    async def _finish_pull(
        self,
        start: StartTask,
        on_ready: Callable[[StartTask], None],
        on_failed: Callable[[ev.StartFailed], None],
    ) -> None:
        run = start.launch
        await asyncio.wait([self._pulls[run]])
        pull = self._pulls.pop(run)
        if pull.cancelled():
            on_failed(start_failed(run, CANCELLED))
            return
        try:
            wanted = pull.result()
            await self._set_up(wanted)
        except Unavailable as error:
            on_failed(requeued_event(run, error))
        except (PodmanFailed, FetchFailed, CannotStart, OSError, ValueError) as error:
            on_failed(error_event(run, error))
        except Exception as error:
            on_failed(start_failed(run, report_internal_error(*run, error)))
        else:
            self._containers[run] = _Container(wanted.record, wanted.user, is_known=True)
            on_ready(self._complete_order(start, wanted))

    def _complete_order(self, start: StartTask, wanted: ContainerSpec) -> StartTask:
        name, *arguments = (wanted.image if word == IMAGE_ID else word for word in start.arguments)
        start = replace(start, arguments=(name, *wanted.global_options, *arguments))
        if wanted.has_exit_marker:
            return with_marker(start, self._records.marker_file(wanted.record.name))
        return start

    async def _set_up(self, wanted: ContainerSpec) -> None:
        """Record a container, and then pin its volumes, so that a restarted agent finds them."""
        try:
            await asyncio.to_thread(self._records.store, wanted.record)
            self._records.add_run_files(wanted.record.name, wanted.env_file)
            if wanted.has_exit_marker:
                create_marker(self._records.marker_file(wanted.record.name))
            if wanted.volumes.sources:
                await asyncio.to_thread(pin_volumes, wanted.volumes)
        except CannotStart, OSError, ValueError:
            with contextlib.suppress(OSError):  # The first error explains more.
                self._records.drop(wanted.record.name)
            raise

    async def _wait_until_started(self, run: LaunchId, container: _Container) -> None:
        """Wait until the container runs, or can no longer start."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._start_timeout_s
        while not self._records.has_started(container.record.name) and container.events.empty():
            if loop.time() > deadline_s:
                log.error("container_not_started", name=container.record.name)
                self._end_launch(run)
                return
            await asyncio.sleep(START_POLL_S)

    async def _report_image(self, run: LaunchId, container: _Container) -> None:
        state = await self._inspect(container.record.name)
        if state is None:
            return
        try:
            image = await self._images.identify(state.image_name, container.user, state.image_id)
        except (OSError, ValueError) as error:
            log.warning("image_not_identified", name=container.record.name, reason=str(error))
            return
        self._on_event(ev.ImageIdentified(*run, image))

    # Termination.

    async def _handle_events(self, run: LaunchId, container: _Container) -> None:
        while True:
            event = await container.events.get()
            if isinstance(event, ProcessStarted):
                container.unreported = event
                await self._wait_until_started(run, container)
                self._records.drop_env_file(container.record.name)
                if self._records.has_started(container.record.name):
                    unpin_volumes(container.record.name)
                    container.is_reported = True
                    container.unreported = None
                    address = await self._complete_network(container.record)
                    self._on_event(replace(event, address=address))
                    if container.record.is_unpinned and run.key.framework_id == JOBS:
                        self._background_tasks.start(self._report_image(run, container))
            elif isinstance(event, ProcessPaused):
                container.is_paused = event.paused
                self._on_event(event)
            else:
                if container.is_reported or self._records.has_started(container.record.name):
                    self._on_event(ev.ExitObserved(*run))
                await self._end(container, event)
                return

    async def _end(self, container: _Container, event: ContainerEvent) -> None:
        outcome = container.record.outcome
        if outcome is None:
            outcome = await self._find_outcome(container, event)
            await self._store_outcome(container.record, outcome)
        if outcome is None:
            has_started = self._records.has_started(container.record.name)
        else:
            has_started = outcome.has_run
        last_error = read_last_error(container.record.stderr)
        has_cgroup = bool(container.record.group) or container.record.is_split
        has_exited = isinstance(event, ProcessExited) and event.exit_code is not None
        has_exit_code = outcome is not None and outcome.exit_code is not None
        tries_max = TRIES_MAX if has_cgroup else None
        await self._remove(
            container.record, tries_max, was_killed=not (has_exited and has_exit_code)
        )
        for task_event in events_after_exit(
            event,
            outcome,
            unreported=container.unreported,
            has_started=has_started,
            mem_bytes=container.record.mem_bytes,
            last_error=last_error,
        ):
            self._on_event(task_event)

    async def _find_outcome(
        self, container: _Container, event: ContainerEvent
    ) -> ContainerOutcome | None:
        """Ask podman for the outcome at the time of `event`. Return None if it does not tell."""
        record = container.record
        exited_by_s = container.exited_s or time.time()
        # After a kill, the container may run until its removal, so that must not be delayed.
        tries_max = INSPECT_TRIES_MAX if needs_outcome(event) else 1
        try:
            state = await self._inspect_with_retries(record.name, tries_max)
        except PodmanFailed as error:
            log.warning("container_outcome_unknown", name=record.name, reason=str(error))
            return None
        if state is None:
            if needs_outcome(event):
                reason = "it no longer exists"
                log.warning("container_outcome_unknown", name=record.name, reason=reason)
            return None
        outcome = state.outcome
        # `podman run` copies the output, so a part of that is missing if it was the first to exit.
        is_unobserved = isinstance(event, ev.ProcessVanished) and not container.exited_s
        if is_unobserved or state.finished_s > exited_by_s:
            outcome = replace(outcome, exit_code=None)
        if outcome.exit_code == 0 and has_exited_early(self._records.marker_file(record.name)):
            log.warning("container_output_incomplete", name=record.name)
            outcome = replace(outcome, exit_code=None)
        is_oom = outcome.is_oom or self._records.has_oom_file(record.name)
        has_survived = record.survives_oom and not is_killed(outcome.exit_code, None)
        return replace(outcome, is_oom=is_oom and not has_survived)

    async def _store_outcome(
        self, record: ContainerRecord, outcome: ContainerOutcome | None
    ) -> None:
        """Keep the outcome for the next agent, since podman forgets it with the container."""
        if outcome is None:
            return
        try:
            await asyncio.to_thread(self._records.store, replace(record, outcome=outcome))
        except OSError as error:
            # The removal goes on, because it may be what frees the disk.
            log.warning("container_outcome_not_stored", name=record.name, reason=str(error))

    async def _complete_network(self, record: ContainerRecord) -> str:
        """Pin the gateway of a started container, and return its own IP address, or ""."""
        if not record.has_address:
            return ""
        state = await self._inspect(record.name)
        if state is None:
            return ""
        if state.gateway:
            try:
                await asyncio.to_thread(self._gateways.pin, state.gateway)
            except OSError as error:
                log.warning("gateway_not_pinned", gateway=state.gateway, reason=str(error))
        return state.address

    async def _inspect(self, name: str) -> ContainerState | None:
        try:
            return await self._podman.inspect(name)
        except PodmanFailed as error:
            log.warning("container_not_inspected", name=name, reason=str(error))
            return None

    async def _inspect_with_retries(self, name: str, tries_max: int) -> ContainerState | None:
        """Return the state of a container, or None if it does not exist. Raises PodmanFailed."""
        for tries in range(1, tries_max):
            try:
                return await self._podman.inspect(name)
            except PodmanFailed as error:
                log.warning("container_not_inspected", name=name, tries=tries, reason=str(error))
            await _back_off(tries)
        return await self._podman.inspect(name)

    async def _remove(
        self, record: ContainerRecord, tries_max: int | None = None, *, was_killed: bool = True
    ) -> bool:
        """Remove a container, with retries. Return False if it exists after `tries_max` attempts.

        Args:
            was_killed: `podman run` or the monitor did not exit by itself, or that is unknown.
        """
        tries = 0
        while True:
            tries += 1
            try:
                await self._podman.remove(record.name)
                if was_killed:
                    await self._clean_up_leftovers(record.name)
                break
            except PodmanFailed as error:
                if tries > 1:  # The first attempt may fail while podman itself still cleans up.
                    reason = str(error)
                    log.error("container_not_removed", name=record.name, tries=tries, reason=reason)
            if tries == tries_max:
                return False
            await _back_off(tries)
        if record.group:
            await asyncio.to_thread(remove_empty_cgroups, record.group)
        return True

    async def _clean_up_leftovers(self, name: str) -> None:
        files = self._records.id_file(name), self._records.monitor_file(name)
        await clean_up_leftovers(self._podman, *files)

    async def _drop(self, record: ContainerRecord) -> None:
        """Remove a container and its record. On failure, keep the record for the next restart."""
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
            log.warning("containers_not_listed", reason=str(error))

    # Pausing.

    async def _pause(self, run: LaunchId, paused: bool) -> None:
        container = self._containers.get(run)
        if container is None:
            return
        try:
            await self._podman.pause(container.record.name, paused=paused)
        except PodmanFailed as error:
            log.warning("container_not_paused", name=container.record.name, reason=str(error))
            return
        # The task may have terminated in the meantime.
        if run in self._containers and container.is_paused is not paused:
            self.on_podman_event(run, ProcessPaused(*run, paused))

    async def _signal(self, run: LaunchId, signalling: Coroutine[Any, Any, None]) -> None:
        try:
            await signalling
        except PodmanFailed as error:
            log.warning("container_not_signalled", name=self._name(run), reason=str(error))

    def _name(self, run: LaunchId) -> str:
        container = self._containers.get(run)
        if container is None:
            return ""
        return container.record.name


async def _back_off(tries: int) -> None:
    """Wait before the next call of podman, after `tries` calls have failed."""
    doublings = min(tries - 1, BACKOFF_DOUBLINGS_MAX)
    await asyncio.sleep(BACKOFF_FIRST_S * 2**doublings)


async def clean_up_leftovers(podman: Podman, id_file: Path, monitor_file: Path) -> None:
    """Clean up after a killed `podman run`. Call this after `Podman.remove`.

    `podman run` starts a monitor, conmon, which has the OCI runtime create the container. podman
    records the container only afterwards, so if it is killed earlier, `podman rm` leaves these
    processes running. If conmon was killed too, `podman rm` leaves the runtime's files.

    Args:
        id_file, monitor_file: See `ContainerLayout`.

    Raises PodmanFailed.
    """
    container_id = _read_text(id_file)
    if not container_id:
        return  # It was never created.
    monitor = _read_text(monitor_file)
    if monitor and _has_argument(monitor, container_id):
        # A runtime that is still creating the container is in the same process group.
        signal_group(int(monitor), signal.SIGKILL)
    await podman.delete_in_runtime(container_id)


def _read_text(file: Path) -> str:
    """Return the contents of a file, or "" if it does not exist."""
    try:
        return file.read_text(encoding="ascii").strip()
    except FileNotFoundError:
        return ""


def _has_argument(pid: str, value: str) -> bool:
    """Return whether the process exists and has this command-line argument."""
    try:
        return value.encode() in Path("/proc", pid, "cmdline").read_bytes().split(b"\0")
    except OSError:
        return False
