"""Finds the masters of the cluster that this user works with."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from trimast.auth.identity_directory import masters_in
from trimast.auth.known_clusters import IDENTITY_VARIABLE, known_clusters
from trimast.local.cluster_file import BadClusterFile, default_directory, load

MASTERS_VARIABLE: Final = "TRIMAST_MASTERS"
ADDRESS_DEFAULT: Final = "127.0.0.1:5052"


@dataclass(frozen=True, slots=True)
class FoundCluster:
    """The addresses of a cluster.

    Attributes:
        masters: gRPC addresses.
        is_local: `trimast up` started it, so its agents see the files of this machine.
        http: the HTTP addresses of a local cluster, by master id.
    """

    masters: tuple[str, ...]
    is_local: bool = False
    http: Mapping[str, str] = field(default_factory=dict)


def find_default_cluster() -> FoundCluster:
    """Return the cluster of TRIMAST_MASTERS, else the local one, else that of the last login.

    Raises:
        ValueError: the variable is not a list of addresses.
        BadClusterFile: the file of the local cluster cannot be read.
    """
    if variable := os.environ.get(MASTERS_VARIABLE):
        return FoundCluster(parse_addresses(variable, MASTERS_VARIABLE))
    try:
        cluster = load(default_directory().absolute())
    except BadClusterFile as error:
        if not isinstance(error.__cause__, PermissionError):
            raise
        cluster = None  # HOME belongs to another user, as after `su`.
    if cluster is not None and cluster.alive:
        return FoundCluster(
            tuple(cluster.master_addresses), is_local=True, http=cluster.http_addresses
        )
    return FoundCluster(_last_login_masters() or (ADDRESS_DEFAULT,))


def parse_addresses(text: str, where: str) -> tuple[str, ...]:
    """Parse a comma-separated list of `host:port` addresses.

    Args:
        where: the name of the setting, for the error message.

    Raises:
        ValueError: an address is invalid, or there is none.
    """
    addresses = tuple(filter(None, (part.strip() for part in text.split(","))))
    for address in addresses:
        host, _, port = address.rpartition(":")
        if not host or not port.isdigit() or not 0 < int(port) < 65_536:
            raise ValueError(
                f"{where} should look like 127.0.0.1:5052,127.0.0.1:5152, not {address!r}"
            )
    if not addresses:
        raise ValueError(f"{where} contains no address; use a list like {ADDRESS_DEFAULT}")
    return addresses


def _last_login_masters() -> tuple[str, ...]:
    """Return the masters of TRIMAST_IDENTITY or of the last login, or () if there is neither."""
    named = os.environ.get(IDENTITY_VARIABLE)
    for directory in [Path(named)] if named else known_clusters():
        if masters := masters_in(directory):
            return tuple(master["grpc"] for master in masters.values())
    return ()
