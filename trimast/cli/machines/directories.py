"""The directory layout of the processes that `trimast init` and `trimast join` set up."""

import json
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click
import psutil

from trimast.auth.identity_directory import Addresses, write_private
from trimast.auth.known_clusters import default_machine_directory, link_master
from trimast.cli.errors import InvalidUsage
from trimast.model.addresses import host_in, join_host_port

HTTP_PORT: Final = 5050
AGENT_PORT: Final = 5051
GRPC_PORT: Final = 5052
RAFT_PORT: Final = 5053

directory_option = click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    help="Directory for data, certificates and settings.  [default: /var/lib/trimast, or "
    "~/.local/share/trimast for users other than root]",
)
address_option = click.option(
    "--address",
    metavar="IP",
    help="Address to advertise to other machines.  [default: detected]",
)
start_option = click.option(
    "--start/--no-start", "starts", default=True, help="Start the process.  [default: start]"
)


@dataclass(frozen=True, slots=True)
class Machine:
    """The files of one process on this machine.

    Attributes:
        directory: the directory of the process, chosen by `machine`.
        kind: "master" or "agent". A machine may run both.
    """

    directory: Path
    kind: str

    @property
    def identity(self) -> Path:
        """The identity directory. It is outside the data, so that a wiped master can rejoin."""
        return self.directory / "identity"

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def settings(self) -> Path:
        return self.directory / "settings.toml"

    @property
    def log(self) -> Path:
        return self.directory / "log"

    @property
    def ready_file(self) -> Path:
        return self.directory / "ready"

    def write_settings(self, settings: Mapping[str, str | int | Sequence[str]]) -> None:
        """Write the settings file. Raises OSError."""
        # JSON strings, numbers and lists are valid TOML.
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in settings.items()]
        write_private(self.settings, "".join(lines).encode())

    def write_master_settings(self, cluster: str, name: str, masters: Addresses) -> None:
        """Write the settings file of a master. Raises OSError."""
        peers = [f"{each}={a['raft']}/{a['grpc']}/{a['http']}" for each, a in masters.items()]
        self.write_settings(
            {
                "id": name,
                "cluster": cluster,
                "data_dir": str(self.data),
                "identity": str(self.identity),
                "host": host_in(masters[name]["raft"]),
                "peers": peers,
                "ready_file": str(self.ready_file),
                "backup_dir": str(self.directory / "backups"),
            }
        )
        link_master(cluster, name, self.identity)


def addresses_at(host: str) -> dict[str, str]:
    """Return the addresses of a master that uses the default ports."""
    ports = {"raft": RAFT_PORT, "grpc": GRPC_PORT, "http": HTTP_PORT}
    return {name: join_host_port(host, port) for name, port in ports.items()}


def machine(directory: Path | None, kind: str) -> Machine:
    """Return the layout of a process, below the directory of all processes on this machine."""
    return Machine((directory or default_machine_directory()).absolute() / kind, kind)


def detect_address(towards: str | None = None) -> str:
    """Return the address of this machine in its network.

    Args:
        towards: another machine in that network.
    """
    if towards is not None:
        family = socket.AF_INET6 if ":" in towards else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((towards, HTTP_PORT))  # Sends nothing.
            return str(probe.getsockname()[0])
    for addresses in psutil.net_if_addrs().values():
        for each in addresses:
            if each.family is socket.AF_INET and not each.address.startswith("127."):
                return each.address
    raise InvalidUsage("cannot detect a reachable address for this machine; pass --address")
