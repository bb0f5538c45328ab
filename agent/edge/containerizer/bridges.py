"""Allocates the IP addresses of tasks on the bridge network, and releases them afterwards.

Each task has a record file from before its launch until its address and ports are released, so
nothing leaks if the agent or the launcher crashes in between.
"""

import asyncio
import os
from collections.abc import Callable, Coroutine, Iterable
from pathlib import Path
from typing import Any, Final

import structlog
from msgspec.structs import replace

from agent.codecs.json_codec import Decoder, encode
from agent.edge.containerizer.bridge_network import (
    BridgeNetwork,
    plugin_folder,
    validate_bridge_support,
)
from agent.edge.containerizer.command_line import CannotStart
from agent.edge.containerizer.containerizer import ContainerEvent
from agent.edge.containerizer.podman_records import container_name, owner_of
from agent.events import ProcessPaused, ProcessStarted
from agent.launcher.bridging import Bridge, release
from trimast.edge.fatal import start_critical_task
from trimast.model.container import PortMapping
from trimast.model.ids import LaunchId

log = structlog.get_logger()

_ADDRESS: Final = ".address"
_DECODER: Final = Decoder[Bridge](Bridge)


class Bridges:
    """The bridge network attachments of this agent's tasks.

    Args:
        folder: The launcher's directory.
        subnet: The subnet of the bridge.
    """

    def __init__(
        self, folder: Path, subnet: str, on_event: Callable[[ContainerEvent], None]
    ) -> None:
        self._folder = folder.absolute() / "bridges"
        self._owner = owner_of(folder)
        self._network = BridgeNetwork(subnet)
        self._on_event = on_event
        self._known: set[str] = set()
        self._unknown: set[str] = set()
        self._releasing: set[asyncio.Task[None]] = set()

    def open(self) -> None:
        """Load the records from before a restart. Raises OSError."""
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._unknown = {name for name in os.listdir(self._folder) if not name.endswith(_ADDRESS)}

    def order(self, launch: LaunchId, ports: tuple[PortMapping, ...]) -> Bridge:
        """Record the task, and return its network configuration. Called in worker threads.

        Raises CannotStart, OSError.
        """
        if error := validate_bridge_support():
            raise CannotStart(error)
        self._network.set_rules()
        name = container_name(launch, self._owner)
        plugins = self._network.plugins(ports)
        bridge = Bridge(name, plugin_folder(), plugins, str(self._address_file(name)))
        (self._folder / name).write_bytes(encode(bridge))
        self._known.add(name)
        return bridge

    def keep(self, run: LaunchId) -> None:
        """Mark a task as still known to the agent after a restart."""
        name = self._name(run)
        if name in self._unknown:
            self._unknown.remove(name)
            self._known.add(name)

    def has(self, run: LaunchId) -> bool:
        return bool(self._known) and self._name(run) in self._known

    def on_event(self, run: LaunchId, event: ContainerEvent) -> None:
        """Forward an event of a task.

        A termination is submitted only after the task's address and ports are released, because the
        masters then give the ports to other tasks.
        """
        name = self._name(run)
        if isinstance(event, ProcessStarted):
            address = self._address_file(name)
            # After a launcher crash, a task may be recovered before it has an address.
            known = address.read_text(encoding="ascii") if address.exists() else ""
            self._on_event(replace(event, address=known))
        elif isinstance(event, ProcessPaused):
            self._on_event(event)
        else:
            self._known.discard(name)
            self._spawn(self._release(name, event))

    @property
    def has_unknown(self) -> bool:
        """Whether attachments of unknown tasks remain to be released."""
        return bool(self._unknown)

    def end_unknown(self, live: Iterable[LaunchId]) -> None:
        """Release the attachments that belong to no task.

        Args:
            live: Unknown launches that are still running, whose attachments must be kept for now.
        """
        running = (
            {container_name(launch, self._owner) for launch in live} if self._unknown else set()
        )
        for name in self._unknown - running:
            self._spawn(self._release(name))
        self._unknown &= running

    def forget(self, run: LaunchId) -> None:
        """Delete the record of a task that has terminated or was never started."""
        if self.has(run):
            self._known.remove(self._name(run))
            self._drop(self._name(run))

    async def close(self, *, end: bool) -> None:
        """Wait for pending releases.

        Args:
            end: All tasks have terminated, so release their attachments too.
        """
        if end:
            for name in (*self._known, *self._unknown):
                self._spawn(self._release(name))
        if self._releasing:
            await asyncio.wait(self._releasing)

    async def _release(self, name: str, end: ContainerEvent | None = None) -> None:
        """Release a task's address and ports.

        Args:
            end: The event to submit afterwards.
        """
        try:
            bridge = _DECODER.decode((self._folder / name).read_bytes())
            await asyncio.to_thread(release, bridge)
            self._drop(name)
        except ValueError:
            self._drop(name)  # Its write was interrupted, so the task never started.
        except OSError as error:
            remedy = "the agent retries when it restarts"
            log.error("address_not_released", name=name, why=str(error), remedy=remedy)
        if end is not None:
            self._on_event(end)

    def _drop(self, name: str) -> None:
        self._address_file(name).unlink(missing_ok=True)
        # Delete the record last, because the address file is found through it.
        (self._folder / name).unlink(missing_ok=True)

    def _address_file(self, name: str) -> Path:
        return self._folder / f"{name}{_ADDRESS}"

    def _name(self, run: LaunchId) -> str:
        return container_name(run, self._owner)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = start_critical_task(work)
        self._releasing.add(task)
        task.add_done_callback(self._releasing.discard)
