"""The directory layout of the processes that `trimast init` and `trimast join` set up."""

import json
import shutil
import socket
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, Final

import click
import psutil

from trimast.auth.identity_directory import write_private
from trimast.auth.known_clusters import default_machine_directory, link_master, read_settings
from trimast.cli.errors import Failed, InvalidUsage
from trimast.jobs.masters import LOCAL
from trimast.model.addresses import (
    address_in,
    is_host,
    is_loopback,
    is_wildcard,
    join_host_port,
    local_host,
    parse_host,
    split_host_port,
)
from trimast.model.identity import is_name
from trimast.net.errors import CannotListen, reason_of
from trimast.net.server.listener import (
    find_address_towards,
    is_foreign_address,
    open_listener,
    resolve_host,
)
from trimast.process.service_account import acting_as, find_account

MASTER_PORTS: Final = {"raft": 5053, "grpc": 5052, "http": 5050}
FIRST_MASTER: Final = "m1"
AGENT_PORT: Final = 5051
SANDBOX_BYTES_MAX: Final = 10 * 1024**3
"""The sandbox size limit, so that users of a shared machine do not fill its disk by accident."""
_GUEST_NAT_ADDRESS: Final = "10.0.2.15"
"""VirtualBox and QEMU give this address to every guest, and no other machine can reach it."""
OWN_NAME_ON_DEBIAN: Final = "127.0.1.1"
"""Debian resolves the machine's own name to this address, unlike all other machines."""

directory_option = click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    help="Directory for data, certificates and settings.  [default: /var/lib/trimast, or "
    "~/.local/share/trimast for users other than root]",
)


def _parse_host(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    if text is None:
        return None
    try:
        return parse_host(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def parse_master_address(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> str | None:
    """Convert an option of the form HOST[:PORT] to an HTTP address. Raises BadParameter."""
    if text is None:
        return None
    if is_host(text):
        return join_host_port(text, MASTER_PORTS["http"])
    try:
        return join_host_port(*split_host_port(text))
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def check_cluster_name(cluster: str) -> None:
    """Raise InvalidUsage if a new cluster cannot have this name."""
    if not is_name(cluster):
        raise InvalidUsage(
            f"{cluster!r} is not a valid name: use letters, digits, '.', '_' and '-'"
        )
    if cluster == LOCAL:
        raise InvalidUsage(f"the name {LOCAL} is reserved for `trimast up`; choose another one")


def _check_name(_context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    if text is not None and not is_name(text):
        noun = str(option.metavar).lower()
        raise click.BadParameter(
            f"{text!r} is not a valid {noun}: use up to 64 letters, digits, '.', '_' and '-', and "
            "begin with a letter or a digit"
        )
    return text


address_option = click.option(
    "--address",
    "--advertise",
    "address",
    metavar="HOST",
    callback=_parse_host,
    help="DNS name, IPv4 or IPv6 address at which other machines reach this one.  "
    "[default: detected]",
)
bind_option = click.option(
    "--bind",
    metavar="HOST",
    callback=_parse_host,
    help="Address to listen on, such as 0.0.0.0 behind NAT.  [default: that of --address, or all "
    "addresses if it is a name]",
)
id_option = click.option(
    "--id",
    "chosen_id",
    metavar="ID",
    callback=_check_name,
    help="Id of the new master or agent. It cannot be changed later.  [default: generated]",
)
zone_option = click.option(
    "--zone",
    metavar="ZONE",
    callback=_check_name,
    help="Failure domain of a master, such as a rack. Voters are spread over zones.",
)
master_option = click.option(
    "--master",
    metavar="HOST[:PORT]",
    callback=parse_master_address,
    help="Load balancer or master to send the token to.  [default: the masters in the token]",
)
start_option = click.option(
    "--start/--no-start", "starts", default=True, help="Start the process.  [default: start]"
)


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The addresses and the zone of a process.

    Attributes:
        advertised: The host at which other machines reach it.
        bound: The host on which it listens.
        follows: Whether a master may switch to another address if the machine loses this one.
        zone: The failure domain of a master, or None to keep the one in its settings.
    """

    advertised: str
    bound: str
    follows: bool = False
    zone: str | None = None

    @property
    def local(self) -> str:
        """The host at which this machine reaches the process."""
        return local_host(self.bound)


@dataclass(frozen=True, slots=True)
class Machine:
    """The files of one process on this machine.

    Attributes:
        directory: The directory of the process, chosen by `machine`.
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

    @property
    def account(self) -> int | None:
        """The uid as which root has to work in this directory, or None for this user's own."""
        return find_account(self.directory)

    def read_settings(self) -> dict[str, Any]:
        """Return the settings, or {} if there are none yet. Raises InvalidUsage."""
        try:
            with acting_as(self.account):
                return read_settings(self.settings, self.kind)
        except FileNotFoundError:
            return {}
        except ValueError as error:
            raise InvalidUsage(f"{self.settings} cannot be read: {error}") from error

    def write_settings(self, settings: Mapping[str, str | int | Sequence[str]]) -> bool:
        """Change these settings, keep all others, and return whether any has changed.

        Raises:
            OSError
        """
        old = {k: v for k, v in self.read_settings().items() if not isinstance(v, dict)}
        if {**old, **settings} == old:
            return False
        # JSON strings, numbers and lists are valid TOML.
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in {**old, **settings}.items()]
        with acting_as(self.account):
            write_private(self.settings, "".join(lines).encode())
        return True

    def write_master_settings(self, cluster: str, name: str, endpoint: Endpoint) -> bool:
        """Write the settings of a master, like `write_settings`."""
        link_master(cluster, name, self.identity)
        advertise = "" if endpoint.advertised == endpoint.bound else endpoint.advertised
        backup_dir = self._read_chosen_path("backup_dir", "backups")
        if backup_dir is None:
            backup_dir = str(self.directory / "backups")
        zone = {} if endpoint.zone is None else {"zone": endpoint.zone}
        return self.write_settings(
            {
                "id": name,
                "cluster": cluster,
                "data_dir": str(self.data),
                "identity": str(self.identity),
                "host": endpoint.bound,
                "advertise": advertise,
                "follow_address": endpoint.follows,
                "ready_file": str(self.ready_file),
                "backup_dir": backup_dir,
                **zone,
            }
        )

    def write_agent_settings(self, masters: list[str], endpoint: Endpoint) -> bool:
        """Write the settings of an agent, like `write_settings`. `masters` are gRPC addresses."""
        limit = self.read_settings().get("sandbox_bytes_max", SANDBOX_BYTES_MAX)
        # The path is part of the machine's identity, so even a link to it must not replace it.
        work_dir = self._read_chosen_path("work_dir", self.data.name)
        return self.write_settings(
            {
                "masters": masters,
                "work_dir": work_dir or str(self.data),
                "identity": str(self.identity),
                "http_host": endpoint.bound,
                "hostname": endpoint.advertised,
                "ready_file": str(self.ready_file),
                "sandbox_bytes_max": limit,
            }
        )

    def read_endpoint(self) -> Endpoint | None:
        """Return the endpoint in the settings, or None if there is none. Raises InvalidUsage."""
        settings = self.read_settings()
        if self.kind == "master":
            bound = settings.get("host")
            advertised = settings.get("advertise")
        else:
            bound = settings.get("http_host")
            advertised = settings.get("hostname")
        if not bound:
            return None
        return Endpoint(advertised or bound, bound, settings.get("follow_address", False))

    def is_at(self, endpoint: Endpoint) -> bool:
        """Return whether the settings have the addresses and the zone of this endpoint."""
        stored = self.read_endpoint()
        if stored is None or endpoint.zone not in {None, self.read_settings().get("zone")}:
            return False
        return stored.advertised == endpoint.advertised and stored.bound == endpoint.bound

    def locate_data(self) -> Path:
        """Return the real path of the data that the process uses. Raises InvalidUsage."""
        key = "data_dir" if self.kind == "master" else "work_dir"
        chosen = self._read_chosen_path(key, self.data.name)
        return Path(chosen or self.data).resolve()

    def check_data_directory(self) -> None:
        """Raise InvalidUsage if the settings keep the data in another place than `data`."""
        used = self.locate_data()
        if used != self.data.resolve():
            raise InvalidUsage(
                f"{self.settings} keeps the data in {used}, but this command works on {self.data}. "
                f"Make {self.data} a symbolic link to {used}, and repeat the command"
            )

    def _read_chosen_path(self, key: str, default_name: str) -> str | None:
        """Return the path that an operator has put into the settings, or None for the default."""
        settings = self.read_settings()
        # The whole directory may have been moved or copied since the settings were written.
        written_in = Path(settings.get("identity", self.identity)).parent
        if key not in settings or settings[key] == str(written_in / default_name):
            return None
        return str(settings[key])

    def has_data(self) -> bool:
        return any(path.name != "lost+found" for path in self.data.glob("*"))

    def check_ports(self, endpoint: Endpoint) -> None:
        """Raise Failed if the process could not listen, before anything is created for it."""
        defaults = MASTER_PORTS if self.kind == "master" else {"http": AGENT_PORT}
        for port in self._ports(defaults).values():
            try:
                open_listener(f"the {self.kind}", endpoint.bound, port, backlog=1).close()
            except CannotListen as error:
                raise Failed(str(error)) from error

    def master_addresses(self, host: str) -> dict[str, str]:
        """Return the addresses of this master at a host, with the ports in its settings."""
        return addresses_at(host, self._ports(MASTER_PORTS))

    def _ports(self, defaults: Mapping[str, int]) -> dict[str, int]:
        settings = self.read_settings()
        return {name: settings.get(f"{name}_port", port) for name, port in defaults.items()}

    def set_aside(self, *paths: Path) -> None:
        """Move those of the paths that exist to a new subdirectory, and say so. Raises OSError."""
        if found := [path for path in paths if path.exists()]:
            with acting_as(self.account):
                target = Path(mkdtemp(prefix=time.strftime("obsolete-%Y%m%d-"), dir=self.directory))
                for path in found:
                    _move_contents(path, target / path.name)
            names = " and ".join(path.name for path in found)
            click.echo(f"moved the obsolete {names} of this {self.kind} to {target}", err=True)


def _move_contents(source: Path, target: Path) -> None:
    """Move a directory. If it is a link or a mount point, it stays in place and becomes empty."""
    if not source.is_symlink() and not source.is_mount():
        source.rename(target)
        return
    target.mkdir(mode=0o700)
    for path in source.iterdir():
        shutil.move(path, target)


def addresses_at(host: str, ports: Mapping[str, int] = MASTER_PORTS) -> dict[str, str]:
    """Return the "raft", "grpc" and "http" addresses of a master."""
    return {name: join_host_port(host, port) for name, port in ports.items()}


def machine(directory: Path | None, kind: str) -> Machine:
    """Return the layout of a process, below the directory of all processes on this machine."""
    return Machine((directory or default_machine_directory()).absolute() / kind, kind)


def choose_endpoint(address: str | None, bind: str | None, towards: Sequence[str] = ()) -> Endpoint:
    """Return the endpoint for the options --address and --bind. Raises InvalidUsage.

    Args:
        towards: Other machines of the cluster, to detect the address of this one.
    """
    if address is None:
        if bind and not is_wildcard(bind):
            address = bind
        else:
            address = _detect_address(towards)
    if is_wildcard(address):
        raise InvalidUsage(
            f"other machines cannot connect to {address}: pass it as --bind, and a reachable "
            "address as --address"
        )
    try:
        resolved = resolve_host(address)
    except OSError as error:
        raise InvalidUsage(f"--address {address}: {reason_of(error)}") from error
    if bind is not None:
        return Endpoint(address, bind)
    every_address = "::" if ":" in resolved else "0.0.0.0"
    if is_foreign_address(resolved):
        shown = address
        if address != resolved:
            shown += f" ({resolved})"
        raise InvalidUsage(
            f"{shown} is not an address of this machine (see `ip address`). If other machines "
            f"reach this one there, as behind NAT, add --bind {every_address}"
        )
    if address_in(address) is not None:
        return Endpoint(address, address, follows=True)
    is_local_only = is_loopback(resolved) and resolved != OWN_NAME_ON_DEBIAN
    if is_local_only:
        return Endpoint(address, address)
    # A name may get another address at any time.
    return Endpoint(address, every_address)


def _detect_address(towards: Sequence[str]) -> str:
    if found := find_address_towards(towards):
        return found
    candidates = []
    for family in (socket.AF_INET, socket.AF_INET6):
        for entry in chain.from_iterable(psutil.net_if_addrs().values()):
            is_link_local = "%" in entry.address
            if entry.family is family and not is_link_local and not is_loopback(entry.address):
                candidates.append(entry.address)
    if candidates:
        return min(candidates, key=lambda address: (":" in address, address == _GUEST_NAT_ADDRESS))
    raise InvalidUsage("cannot detect a reachable address for this machine; pass --address")
