"""The HTTP server of a master or an agent, as its clients connect to it."""

import json
import os
from binascii import b2a_base64
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from trimast.model.identity import IdentityKind, host_name_of
from trimast.net.client.short_http import ShortConnection

if TYPE_CHECKING:  # Short commands do not need these modules, which are slow to import.
    import ssl

    from yarl import URL

PASSWORD_VARIABLE: Final = "TRIMAST_PASSWORD"
"""`NAME:SECRET`, for a cluster that has passwords but no certificates."""


class HasContext(Protocol):
    """A source of a TLS client context: `OwnIdentity` or `ClientCertificate`."""

    def client_context(self, *, pins_keys: bool = False) -> ssl.SSLContext: ...


class HttpPeer(NamedTuple):
    """The address and credentials for connecting to an HTTP server.

    Attributes:
        address: The server's host:port.
        identity: The identity of this process; None for a cluster without certificates.
        kind: The identity kind of the server.
        key: The key that the masters have named for an agent; see `AgentRow.key`. With None, every
            certificate of this kind is accepted.
    """

    address: str
    identity: HasContext | None = None
    kind: IdentityKind = IdentityKind.AGENT
    key: str | None = None

    def __str__(self) -> str:
        return self.address

    def url(self, path: str) -> URL:
        """Return the URL for a path that is already quoted."""
        from yarl import URL

        scheme = "http" if self.identity is None else "https"
        return URL(f"{scheme}://{self.address}{path}", encoded=True)

    @property
    def options(self) -> dict[str, Any]:
        """The keyword arguments for aiohttp requests."""
        if self.identity is None:
            return {}
        return {"ssl": self._context(), "server_hostname": self.host_name}

    def connect(self, timeout_s: float) -> ShortConnection:
        """Open a blocking connection, or raise OSError."""
        context = self._context()
        connection = ShortConnection(self.address, context, self.host_name, timeout_s)
        connection.authorization = self.headers.get("Authorization", "")
        return connection

    @property
    def headers(self) -> dict[str, str]:
        """The header with the user's password, if this server may get it."""
        password = os.environb.get(PASSWORD_VARIABLE.encode())
        if password and self.identity is None and self.kind is IdentityKind.MASTER:
            return {"Authorization": f"Basic {b2a_base64(password, newline=False).decode()}"}
        return {}

    @property
    def host_name(self) -> str:
        """The server name against which the server's certificate is verified."""
        if self.key is None:
            return host_name_of(self.kind)
        from trimast.auth.pinned_keys import server_name_for

        return server_name_for(self.key)

    def _context(self) -> ssl.SSLContext | None:
        if self.identity is None:
            return None
        return self.identity.client_context(pins_keys=self.key is not None)


def detail_in(body: bytes) -> str:
    """Return the error message in the body of an error response."""
    text = body.decode(errors="replace").strip()
    try:
        document: Any = json.loads(text)
    except ValueError:
        return text
    if isinstance(document, dict):
        return str(document.get("error", text))
    return text
