"""Checks the `Host` header against the names of this server, to prevent DNS rebinding.

With DNS rebinding, a web site makes its own name resolve to this server, so that browsers treat
both as one site. Only the `Host` header reveals it.
"""

import socket
import threading
from collections.abc import Callable, Iterable
from urllib.parse import urlsplit

from trimast.model.addresses import address_in, is_loopback


class HostNames:
    """The valid host names of a server.

    Args:
        listens_on: The host part of the server's address.
        named: Additional names from the settings.
        known: Returns names that may change while the server runs.
    """

    def __init__(
        self,
        listens_on: str,
        named: Iterable[str] = (),
        known: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._known = known
        self._own = {name.lower() for name in (listens_on, socket.gethostname(), *named)}
        self._is_local = is_loopback(listens_on)

    def look_up(self) -> None:
        """Look up the full name of this machine in the background, unless it listens on loopback.

        Until the resolver answers, only the other names are valid.
        """
        if not self._is_local:
            threading.Thread(target=self._look_up, name="own-host-name", daemon=True).start()

    def _look_up(self) -> None:
        self._own = self._own | {socket.getfqdn().lower()}

    def include(self, host: str) -> bool:
        """Return whether a `Host` header is valid. It may be empty, as browsers always send one."""
        name = _name_in(host)
        if name is None:
            return False
        # Other sites cannot use these for rebinding: an IP address cannot be rebound, and names
        # without a dot are resolved only in the client's own network.
        if "." not in name or name.endswith(".localhost") or address_in(name) is not None:
            return True
        return name in self._own or name in {known.lower() for known in self._known()}


def _name_in(host: str) -> str | None:
    """Return the host without its port, or None if the header is malformed."""
    try:
        return (urlsplit(f"//{host}").hostname or "").removesuffix(".")
    except ValueError:
        return None
