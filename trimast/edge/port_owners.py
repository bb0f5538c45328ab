"""Detects when another local user listens on the port of a master."""

from collections.abc import Iterable
from typing import Final

from trimast.edge.allowed_users import allowed_uids, name_of
from trimast.edge.connection_owner import ConnectionOwners
from trimast.model.addresses import is_loopback

_LOCALHOST: Final = ("127.0.0.1", "::1")


class PortOwners:
    """While a master is down, any local user can take its port and pretend to be that master.

    Args:
        allow_users: trusted users, besides root and this process's user.

    Raises:
        UnknownUser: one of them does not exist.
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
        host, _, port = address.rpartition(":")
        host = host.strip("[]")
        if not is_loopback(host):
            return None
        for each in _LOCALHOST if host == "localhost" else (host,):
            uids = self._owners.uids_at((each, int(port)), with_connections=is_connected)
            for uid in uids - self._trusted:
                user = name_of(uid)
                return f"belongs to {user}; if it is a master of yours, add --allow-users {user}"
        return None
