"""The clusters for which this user has a certificate: from a login, or as a master's owner."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from trimast.auth.identity_directory import (
    CA_FILE,
    CERTIFICATE_FILE,
    KEY_FILE,
    MASTERS_FILE,
    SEAL_FILE,
    Addresses,
    TlsFilesRefused,
    former_masters_in,
    masters_in,
    read_authorities,
    trusts_any_of,
    write_masters,
)
from trimast.model.addresses import host_in, join_host_port, local_host, split_host_port
from trimast.process.text_files import load_toml, read_file

if TYPE_CHECKING:  # See `trimast/net/client/http_peer.py`.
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
        members: The addresses of the masters, as a master on this machine knows them. A login
            lacks those that have joined or moved since its last command.
        master_id, local_master: The id and the HTTP address of a master on this machine, or "". A
            login may not know the address, since the master may have moved.
        local_http: The HTTP address on which that master listens, by the one that it advertises.
    """

    name: str
    directory: Path
    members: tuple[Mapping[str, str], ...] = ()
    master_id: str = ""
    local_master: str = ""
    local_http: Mapping[str, str] = field(default_factory=dict)

    def list_addresses(self, protocol: str) -> list[str]:
        """Return the "grpc" or "http" addresses of the masters, those of the directory first."""
        masters = [*masters_in(self.directory).values(), *self.members]
        addresses = filter(None, (master.get(protocol) for master in masters))
        return list(dict.fromkeys(addresses))


def list_master_addresses(directory: Path, protocol: str) -> list[str]:
    """Return `KnownCluster.list_addresses` for any identity directory."""
    with suppress(RuntimeError):  # An account without a home directory has no logins.
        if directory.parent == clusters_directory():
            for cluster in known_clusters():
                if cluster.directory == directory:
                    return cluster.list_addresses(protocol)
    return KnownCluster("", directory).list_addresses(protocol)


def default_machine_directory() -> Path:
    """Return the directory in which `trimast init` and `trimast join` set up processes."""
    if os.geteuid() == 0:
        return Path("/var/lib/trimast")
    return Path.home() / ".local/share/trimast"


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
    known = [KnownCluster(login.name, login) for _, login in found if _LINK_MARK not in login.name]
    linked = [link.resolve().parent for _, link in found if _LINK_MARK in link.name]
    for master in filter(None, map(master_in, [*linked, default_machine_directory() / "master"])):
        same = next((i for i, other in enumerate(known) if _is_same_cluster(master, other)), None)
        if same is not None:
            known[same] = _add_local_master(known[same], master)
        elif not any(_is_superseded(master, by=other) for other in known):
            known = [other for other in known if not _is_superseded(other, by=master)]
            known.append(master)
    return known


def _add_local_master(login: KnownCluster, master: KnownCluster) -> KnownCluster:
    """Return the login with the addresses that it can safely take from a master on this machine.

    A master that a restore or a recovery has left behind has the same name and authority, but its
    addresses would lead the login back to the lost cluster.
    """
    address = master.local_master
    if not address:
        return login
    listed = masters_in(login.directory)
    members = login.members
    # Both must match, because a restored cluster may reuse the id or the address of a lost master.
    if listed.get(master.master_id, {}).get("http") == address:
        members += tuple(masters_in(master.directory).values())
    elif address in login.list_addresses("http") or address in former_masters_in(login.directory):
        return login
    return replace(
        login, members=members, local_master=master.local_master, local_http=master.local_http
    )


def master_in(directory: Path) -> KnownCluster | None:
    """Return the cluster of the master in this directory, if this user can read its key."""
    identity = directory / "identity"
    if not all(os.access(identity / name, os.R_OK) for name in (CERTIFICATE_FILE, KEY_FILE)):
        return None
    try:
        settings = read_settings(directory / "settings.toml", "master")
        master_id = settings.get("id", "")
        advertised = masters_in(identity).get(master_id, {}).get("http", "")
        local_http = {}
        if advertised and settings.get("advertise"):
            _, port = split_host_port(advertised)
            local_http[advertised] = join_host_port(local_host(settings["host"]), port)
        return KnownCluster(
            settings["cluster"],
            identity,
            master_id=master_id,
            local_master=advertised,
            local_http=local_http,
        )
    except OSError, ValueError, KeyError:
        return None


def read_settings(path: Path, kind: str) -> dict[str, Any]:
    """Return the settings of a "master" or an "agent" in a file. Raises OSError, ValueError."""
    document = load_toml(read_file(path))
    return {**document, **document.get(kind, {})}


def link_master(cluster: str, master_id: str, identity: Path) -> None:
    """Let this user's commands find a master outside the default directory. Raises OSError."""
    if identity.parent.parent == default_machine_directory():
        return
    link = clusters_directory() / f"{cluster}{_LINK_MARK}{master_id}"
    link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(identity)


def set_login_aside(cluster: str) -> Path | None:
    """Free the name of a login for another cluster, and return where the login is now, if any.

    Raises:
        OSError
    """
    from tempfile import mkdtemp  # Short commands do not need it.

    login = clusters_directory() / cluster
    replaced = clusters_directory() / ".replaced"
    if not (login / CERTIFICATE_FILE).exists():
        return None
    replaced.mkdir(mode=0o700, exist_ok=True)
    return login.rename(mkdtemp(prefix=f"{cluster}-", dir=replaced))


def _is_same_cluster(master: KnownCluster, other: KnownCluster) -> bool:
    if master.name != other.name:
        return False
    trusted_pem = read_authorities(other.directory)
    if trusts_any_of(master.directory, trusted_pem):
        return True
    from trimast.auth.replacement import has_successor_of  # It is slow to import, and rarely used.

    return has_successor_of(master.directory, trusted_pem)


def _is_superseded(cluster: KnownCluster, *, by: KnownCluster) -> bool:
    """Return whether both name the same masters, but the first got its authorities earlier.

    They share no authority, so one of them has missed a rotation or a restore. The dates in the
    certificates cannot tell which: the current authority may be the older one, and a master that is
    locked out still renews its own certificate.
    """
    if cluster.name != by.name:
        return False
    if set(cluster.list_addresses("grpc")).isdisjoint(by.list_addresses("grpc")):
        return False
    try:
        received_at_s = (cluster.directory / CA_FILE).stat().st_mtime
        other_received_at_s = (by.directory / CA_FILE).stat().st_mtime
    except OSError:
        return False
    return received_at_s < other_received_at_s


def identity_for(address: str) -> OwnIdentity | None:
    """Return the user's identity for the master with this gRPC or HTTP address.

    Return None if the address belongs to no known cluster; the connection is then unencrypted.
    """
    directory = directory_for(address)
    if directory is None:
        return None
    return load_identity(directory)


def directory_for(address: str) -> Path | None:
    """Return the directory of the identity that `identity_for` uses."""
    if named := os.environ.get(IDENTITY_VARIABLE):  # In the container of a master or an agent.
        return Path(named)
    clusters = known_clusters()
    for known in clusters:
        if address in {*known.list_addresses("grpc"), *known.list_addresses("http")}:
            return known.directory
    if host_in(address) in {"127.0.0.1", "localhost"}:  # Local clusters reuse these addresses.
        return None
    return next((c.directory for c in clusters if address in former_masters_in(c.directory)), None)


@lru_cache(maxsize=64)
def load_identity(directory: Path) -> OwnIdentity | None:
    """Load an identity once per directory, so that all connections see a renewed certificate."""
    from trimast.auth.own_identity import OwnIdentity
    from trimast.process.logs import set_up_client_logs

    set_up_client_logs()
    try:
        return OwnIdentity(directory)
    except TlsFilesRefused:
        return None


def save_masters(directory: Path, masters: Addresses) -> None:
    """Remember the addresses that a leader has named beside the certificate, for the next start."""
    known = masters_in(directory)
    same = {name: {"grpc": a.get("grpc"), "http": a.get("http")} for name, a in known.items()}
    with suppress(OSError):  # The directory may be read-only, as in a container.
        if masters == same:
            os.utime(directory / MASTERS_FILE, follow_symlinks=False)  # See `are_fresh`.
        elif masters and not (directory / SEAL_FILE).exists():  # A master keeps its own file.
            write_masters(directory, masters)
