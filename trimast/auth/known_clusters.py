"""The clusters that this user has logged in to, with the certificate for each."""

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from trimast.auth.identity_directory import (
    CERTIFICATE_FILE,
    MASTERS_FILE,
    TlsFilesRefused,
    masters_in,
    write_private,
)

if TYPE_CHECKING:  # See `trimast/net/http_peer.py`.
    from protos.trimast.v1 import cluster_pb2
    from trimast.auth.own_identity import OwnIdentity

VARIABLE: Final = "TRIMAST_CLUSTERS"
IDENTITY_VARIABLE: Final = "TRIMAST_IDENTITY"


def clusters_directory() -> Path:
    """Return the directory that has a subdirectory for each known cluster."""
    chosen = os.environ.get(VARIABLE)
    if chosen:
        return Path(chosen)
    settings = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
    return Path(settings) / "trimast" / "clusters"


def known_clusters() -> list[Path]:
    """Return the directories of known clusters, most recent login first.

    The list is empty if HOME belongs to another user, as after `su`.
    """
    try:
        certificates = clusters_directory().glob(f"*/{CERTIFICATE_FILE}")
        found = [(path.stat().st_mtime, path.parent) for path in certificates]
    except PermissionError:
        return []
    return [directory for _, directory in sorted(found, reverse=True)]


def identity_for(address: str) -> "OwnIdentity | None":
    """Return the user's identity for the master with this gRPC or HTTP address.

    Return None if the address belongs to no known cluster; the connection is then unencrypted.
    """
    directory = directory_for(address)
    return None if directory is None else _identity_in(directory)


def directory_for(address: str) -> Path | None:
    """Return the directory of the identity that `identity_for` uses."""
    if named := os.environ.get(IDENTITY_VARIABLE):  # In the container of a master or an agent.
        return Path(named)
    for directory in known_clusters():
        masters = masters_in(directory).values()
        if any(address in master.values() for master in masters):
            return directory
    return None


@lru_cache(maxsize=64)
def _identity_in(directory: Path) -> "OwnIdentity | None":
    """Load an identity once per directory, so that all connections see a renewed certificate."""
    from trimast.auth.own_identity import OwnIdentity

    try:
        return OwnIdentity(directory)
    except TlsFilesRefused:
        return None


def save_masters(directory: Path, masters: "Iterable[cluster_pb2.MasterAddress]") -> None:
    """Remember the addresses of all masters beside the certificate, for the next start."""
    now = {each.id: {"grpc": each.grpc, "http": each.http} for each in masters if each.grpc}
    known = masters_in(directory)
    same = {name: {"grpc": a.get("grpc"), "http": a.get("http")} for name, a in known.items()}
    with suppress(OSError):  # The directory may be read-only, as in a container.
        if now and now != same:
            write_private(directory / MASTERS_FILE, json.dumps(now, indent=2).encode())
        elif now:
            os.utime(directory / MASTERS_FILE)  # See `are_fresh`.
