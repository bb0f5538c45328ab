"""Gives tasks their own IP address behind a bridge.

Each task has a record file from before its launch until its address and ports are released, so
nothing leaks if the agent or the launcher crashes in between.
"""

import asyncio
import json
import os
import shlex
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path
from threading import Lock
from typing import Any, Final

import structlog
from msgspec.structs import replace

from trimast.agent.core.events import (
    ExitObserved,
    ProcessExited,
    ProcessPaused,
    ProcessStarted,
    ProcessVanished,
)
from trimast.agent.launcher.bridge import Bridge, release
from trimast.agent.launcher.json_codec import Decoder, encode
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.podman.records import container_name, owner_of
from trimast.model.container import PortMapping
from trimast.model.ids import LaunchId
from trimast.process.background_tasks import BackgroundTasks

log = structlog.get_logger()

_ADDRESS: Final = ".address"
_DECODER: Final = Decoder[Bridge](Bridge)


class Bridges:
    """The bridge network attachments of this agent's tasks.

    Args:
        directory: The launcher's directory.
        subnet: The subnet of the bridge.
    """

    def __init__(
        self, directory: Path, subnet: str, on_event: Callable[[ContainerEvent], None]
    ) -> None:
        self._directory = directory.absolute() / "bridges"
        self._owner = owner_of(directory)
        self._network = BridgeNetwork(subnet)
        self._on_event = on_event
        self._known: set[str] = set()
        self._unknown: set[str] = set()
        self._releasing = BackgroundTasks()

    def open(self) -> None:
        """Load the records from before a restart. Raises OSError."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._unknown = {
            name for name in os.listdir(self._directory) if not name.endswith(_ADDRESS)
        }

    def order(self, launch: LaunchId, ports: tuple[PortMapping, ...]) -> Bridge:
        """Record the task, and return its network configuration. Called in worker threads.

        Raises CannotStart, OSError.
        """
        if error := validate_bridge_support():
            raise CannotStart(error)
        self._network.set_rules()
        name = container_name(launch, self._owner)
        plugins = self._network.plugins(ports)
        bridge = Bridge(name, plugin_directory(), plugins, str(self._address_file(name)))
        (self._directory / name).write_bytes(encode(bridge))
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
            if address.exists():
                known = address.read_text(encoding="ascii")
            else:
                known = ""
            self._on_event(replace(event, address=known))
        elif isinstance(event, ProcessPaused):
            self._on_event(event)
        else:
            self._known.discard(name)
            if isinstance(event, ProcessExited | ProcessVanished):
                self._on_event(ExitObserved(*run))
            self._releasing.start(self._release(name, event))

    @property
    def has_unknown(self) -> bool:
        """Whether attachments of unknown tasks remain to be released."""
        return bool(self._unknown)

    def end_unknown(self, live: Iterable[LaunchId]) -> None:
        """Release the attachments that belong to no task.

        Args:
            live: Unknown launches that are still running, whose attachments must be kept for now.
        """
        if not self._unknown:
            return
        running = {container_name(launch, self._owner) for launch in live}
        for name in self._unknown - running:
            self._releasing.start(self._release(name))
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
                self._releasing.start(self._release(name))
        await self._releasing.wait()

    async def _release(self, name: str, end: ContainerEvent | None = None) -> None:
        """Release a task's address and ports.

        Args:
            end: The event to submit afterwards.
        """
        try:
            bridge = _DECODER.decode((self._directory / name).read_bytes())
            await asyncio.to_thread(release, bridge)
            self._drop(name)
        except ValueError:
            self._drop(name)  # Its write was interrupted, so the task never started.
        except OSError as error:
            remedy = "the agent retries when it restarts"
            log.error("address_not_released", name=name, reason=str(error), remedy=remedy)
        if end is not None:
            self._on_event(end)

    def _drop(self, name: str) -> None:
        self._address_file(name).unlink(missing_ok=True)
        # Delete the record last, because the address file is found through it.
        (self._directory / name).unlink(missing_ok=True)

    def _address_file(self, name: str) -> Path:
        return self._directory / f"{name}{_ADDRESS}"

    def _name(self, run: LaunchId) -> str:
        return container_name(run, self._owner)


# The firewall rules cover the whole subnet. The CNI plugins could add rules for each task, but they
# can remove them only while the task's network namespace exists, and the namespace disappears with
# the task's last process.

PLUGIN_DIRECTORIES: Final = ("/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni")
"""The directories where Debian, upstream and Fedora install the CNI plugins."""
PLUGINS: Final = ("bridge", "host-local", "portmap")
INTERFACE: Final = "trimast0"
ADDRESSES: Final = "/run/trimast/addresses"
"""The address allocations, shared by all agents of a machine and cleared by a reboot."""
LOCK_MAX_S: Final = "30"
"""How long to wait for the iptables lock, which other programs may hold."""
_COMMON: Final[dict[str, Any]] = {"cniVersion": "0.4.0", "name": "trimast"}
_RULES: Final = (
    "nat POSTROUTING -s {subnet} ! -d {subnet} -j MASQUERADE",
    "filter FORWARD -i {name} -j ACCEPT",
    "filter FORWARD -o {name} -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT",
    # `portmap` lets the bridge route to 127.0.0.1, which is for the machine's own processes.
    "filter INPUT -i {name} -d 127.0.0.0/8 -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT"
    " -j DROP",
)


class BridgeNetwork:
    """The CNI configuration and the firewall rules of the bridge.

    Args:
        subnet: The subnet of the bridge, such as 172.27.64.0/20.
    """

    def __init__(self, subnet: str) -> None:
        self._subnet = subnet
        self._lock = Lock()

    def plugins(self, ports: Iterable[PortMapping]) -> tuple[str, ...]:
        """Return the JSON configuration of each plugin for a task with these ports."""
        addresses = {
            "type": "host-local",
            "dataDir": ADDRESSES,
            "ranges": [[{"subnet": self._subnet}]],
        }
        bridge = {
            "type": "bridge",
            "bridge": INTERFACE,
            "isDefaultGateway": True,
            "hairpinMode": True,
            "ipam": addresses,
        }
        mappings = [
            {
                "hostPort": port.host_port,
                "containerPort": port.container_port,
                "protocol": port.protocol,
            }
            for port in ports
        ]
        portmap = {
            "type": "portmap",
            "snat": True,
            "capabilities": {"portMappings": True},
            "runtimeConfig": {"portMappings": mappings},
        }
        chain = [bridge, portmap] if mappings else [bridge]
        return tuple(json.dumps({**_COMMON, **plugin}) for plugin in chain)

    def set_rules(self) -> None:
        """Add the firewall rules that let tasks reach other machines. Raises OSError.

        Called in worker threads before each launch, because reloading a firewall deletes the rules.
        """
        with self._lock:
            for rule in _RULES:
                table, rule_spec = rule.format(subnet=self._subnet, name=INTERFACE).split(" ", 1)
                if _iptables(table, "-C", rule_spec):
                    reason = _iptables(table, "-I", rule_spec)
                    if reason:
                        raise OSError(f"network bridge: iptables failed: {reason}")


def plugin_directory(directories: Iterable[str] = PLUGIN_DIRECTORIES) -> str:
    """Return the directory that contains all plugins, or "" if there is none."""
    for directory in directories:
        if all(os.access(os.path.join(directory, name), os.X_OK) for name in PLUGINS):
            return directory
    return ""


def validate_bridge_support() -> str | None:
    """Return why this machine does not support bridge networking, or None if it does."""
    if os.geteuid() != 0:
        return "the network bridge needs an agent that runs as root"
    if not plugin_directory():
        return (
            "the network bridge needs the Debian package containernetworking-plugins on this"
            " machine; restart the agent once it is installed"
        )
    return None


def _iptables(table: str, action: str, rule_spec: str) -> str | None:
    """Run iptables, and return its error message, or None on success."""
    command = ["iptables", "--wait", LOCK_MAX_S, "-t", table, action, *shlex.split(rule_spec)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode == 0:
        return None
    return done.stderr.strip() or f"status {done.returncode}"
