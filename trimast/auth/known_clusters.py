"""The clusters for which this user has a certificate: from a login, or as a master's owner."""

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from trimast.auth.identity_directory import (
    CERTIFICATE_FILE,
    KEY_FILE,
    MASTERS_FILE,
    TlsFilesRefused,
    masters_in,
    read_authorities,
    trusts_any_of,
    write_private,
)

if TYPE_CHECKING:  # See `trimast/net/http_peer.py`.
    from protos.trimast.v1 import cluster_pb2
    from trimast.auth.own_identity import OwnIdentity

VARIABLE: Final = "TRIMAST_CLUSTERS"
IDENTITY_VARIABLE: Final = "TRIMAST_IDENTITY"
_LINK_MARK: Final = "@"
"""Marks a link to the identity of a master, such as prod@m2. No cluster name contains it."""


def clusters_directory() -> Path:
    """Return the directory that has a subdirectory for each known cluster."""
    chosen = os.environ.get(VARIABLE)
    if chosen:
        return Path(chosen)
    settings = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
    return Path(settings) / "trimast" / "clusters"


@dataclass(frozen=True, slots=True)
class KnownCluster:
    """A cluster for which this user can read a certificate.

    Attributes:
        directory: The identity directory: a login, or that of a master on this machine.
    """

    name: str
    directory: Path


def default_machine_directory() -> Path:
    """Return the directory in which `trimast init` and `trimast join` set up processes."""
    return Path("/var/lib/trimast") if os.geteuid() == 0 else Path.home() / ".local/share/trimast"


def known_clusters() -> list[KnownCluster]:
    """Return the clusters of this user's logins, and those of the masters that the user owns.

    Each cluster is listed once, and a login takes precedence over a master's certificate. There are
    no logins if HOME belongs to another user, as after `su`.
    """
    try:
        certificates = clusters_directory().glob(f"*/{CERTIFICATE_FILE}")
        found = sorted(((path.stat().st_mtime, path.parent) for path in certificates), reverse=True)
    except PermissionError:
        found = []
    known = [KnownCluster(each.name, each) for _, each in found if _LINK_MARK not in each.name]
    linked = [each.resolve().parent for _, each in found if _LINK_MARK in each.name]
    for master in filter(None, map(master_in, [*linked, default_machine_directory() / "master"])):
        if not any(_is_same_cluster(master, other) for other in known):
            known.append(master)
    return known


def master_in(directory: Path) -> KnownCluster | None:
    """Return the cluster of the master in this directory, if this user can read its key."""
    identity = directory / "identity"
    if not all(os.access(identity / name, os.R_OK) for name in (CERTIFICATE_FILE, KEY_FILE)):
        return None
    import tomllib  # Only commands on a master need it.

    try:
        settings = tomllib.loads((directory / "settings.toml").read_text(encoding="utf-8"))
        return KnownCluster(
            settings.get("master", {}).get("cluster") or settings["cluster"], identity
        )
    except (OSError, ValueError, KeyError):
        return None


def link_master(cluster: str, master_id: str, identity: Path) -> None:
    """Let this user's commands find a master outside the default directory. Raises OSError."""
    if identity.parent.parent == default_machine_directory():
        return
    link = clusters_directory() / f"{cluster}{_LINK_MARK}{master_id}"
    link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(identity)


def _is_same_cluster(one: KnownCluster, other: KnownCluster) -> bool:
    return one.name == other.name and trusts_any_of(
        one.directory, read_authorities(other.directory)
    )


def identity_for(address: str) -> "OwnIdentity | None":
    """Return the user's identity for the master with this gRPC or HTTP address.

    Return None if the address belongs to no known cluster; the connection is then unencrypted.
    """
    directory = directory_for(address)
    return None if directory is None else load_identity(directory)


def directory_for(address: str) -> Path | None:
    """Return the directory of the identity that `identity_for` uses."""
    if named := os.environ.get(IDENTITY_VARIABLE):  # In the container of a master or an agent.
        return Path(named)
    for known in known_clusters():
        masters = masters_in(known.directory).values()
        if any(address in master.values() for master in masters):
            return known.directory
    return None


@lru_cache(maxsize=64)
def load_identity(directory: Path) -> "OwnIdentity | None":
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
