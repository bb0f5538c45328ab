"""Resolves which local users may use a cluster, and detects ports that another user holds."""

import os
import pwd
from collections.abc import Iterable
from functools import lru_cache
from pathlib import Path
from typing import Final

from trimast.auth.connection_owner import ConnectionOwners
from trimast.model.addresses import is_loopback, split_host_port

ROOT: Final = 0
_ALL_UIDS: Final = 2**32 - 1


class UnknownUser(OSError):
    """The named Unix user does not exist on this machine."""


def allowed_uids(allow_users: Iterable[str]) -> frozenset[int]:
    """Return the uids of root, of this process's user and of `allow_users`.

    Args:
        allow_users: Names or uids.

    Raises:
        UnknownUser: One of the users does not exist.
    """
    served = {ROOT, os.geteuid(), *map(_uid_of, allow_users)}
    return frozenset(served - _shared_uids())


def _uid_of(user: str) -> int:
    if user.isdecimal():
        return int(user)
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError:
        raise UnknownUser(f"allow_users: this machine has no user {user!r}") from None


@lru_cache(maxsize=1024)
def name_of(uid: int) -> str:
    """Return the user name of a uid. It is cached, since a lookup may query a directory server."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"uid {uid}"


def _shared_uids() -> set[int]:
    """Return the overflow uid if this process's user namespace leaves users unmapped.

    A container may share the host's loopback interface but have its own user namespace. All
    unmapped users appear there as 65534, so that uid must not be trusted. In the host's initial
    namespace, 65534 is an ordinary user.
    """
    try:
        ranges = Path("/proc/self/uid_map").read_text(encoding="ascii").splitlines()
        if sum(int(line.split()[2]) for line in ranges) >= _ALL_UIDS:
            return set()
        return {int(Path("/proc/sys/kernel/overflowuid").read_text(encoding="ascii"))}
    except OSError:
        return set()


_LOCALHOST: Final = ("127.0.0.1", "::1")


class PortOwners:
    """While a master is down, any local user can take its port and pretend to be that master.

    Args:
        allow_users: Trusted users, besides root and this process's user.

    Raises:
        UnknownUser: One of the named users does not exist.
    """

    def __init__(self, allow_users: Iterable[str]) -> None:
        self._trusted = allowed_uids(allow_users)
        self._owners = ConnectionOwners()

    def validate_port_owner(self, address: str, *, is_connected: bool) -> str | None:
        """Return an error if an untrusted user listens on this loopback address, or None.

        Args:
            address: `host:port`. Addresses other than loopback are not checked.
            is_connected: This process is connected to the address, so also check the owner of the
                peer socket: another process may listen there by now.
        """
        host, port = split_host_port(address)
        if not is_loopback(host):
            return None
        local_hosts = _LOCALHOST if host == "localhost" else (host,)
        for local_host in local_hosts:
            uids = self._owners.uids_at((local_host, port), with_connections=is_connected)
            for uid in uids - self._trusted:
                user = name_of(uid)
                return f"belongs to {user}; if it is a master of yours, add --allow-users {user}"
        return None
