"""HTTP requests to agents, with user-facing errors."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any, Final
from urllib.parse import urlencode

from trimast.cli.errors import Failed
from trimast.net.http_peer import HttpPeer, detail_in, detail_of
from trimast.net.short_http import HttpResponse, ShortConnection

HTTP_TIMEOUT_S: Final = 10.0


class AgentUnreachable(Failed):
    pass


class AgentConnection:
    """A connection for small requests, which avoids the slow imports of `open_from_agent`.

    It is opened on demand, and only one thread may use it at a time.
    """

    def __init__(self, agent: HttpPeer) -> None:
        self._agent = agent
        self._connection: ShortConnection | None = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def request(
        self, method: str, path: str, body: bytes = b"", /, **query: str | int
    ) -> HttpResponse:
        """Send a request and return any response. Raises AgentUnreachable."""
        try:
            if self._connection is not None and self._connection.is_closed():
                self.close()
            self._connection = self._connection or self._agent.connect(HTTP_TIMEOUT_S)
            target = f"{path}?{urlencode(query)}"
            return self._connection.ask(method, target, body, timeout_s=HTTP_TIMEOUT_S)
        except (OSError, ValueError) as error:
            self.close()
            raise AgentUnreachable(
                f"the agent at {self._agent} cannot be reached: {error}"
            ) from error

    def fetch(self, path: str, /, **query: str | int) -> HttpResponse:
        """Return a successful response. Raises Failed, AgentUnreachable."""
        response = self.request("GET", path, **query)
        if response.status != 200:
            raise Failed(f"the agent returned {response.status}: {detail_in(response.body)}")
        return response


def fetch_from_agent(agent: HttpPeer, path: str, /, **query: str | int) -> HttpResponse:
    """Fetch a small response on a connection of its own."""
    with closing(AgentConnection(agent)) as connection:
        return connection.fetch(path, **query)


@contextmanager
def open_from_agent(agent: HttpPeer, path: str, /, **query: str | int) -> Iterator[Any]:
    """Send a GET request and return the open response. Raises Failed, AgentUnreachable.

    Args:
        path: The path, which must already be URL-quoted.
    """
    from http.client import HTTPException
    from urllib.error import HTTPError, URLError
    from urllib.request import Request

    if query:
        path += f"?{urlencode(query)}"
    url = str(agent.url(path))
    opener = agent.opener()
    try:
        with opener.open(Request(url), timeout=HTTP_TIMEOUT_S) as response:
            yield response
    except HTTPError as error:
        raise Failed(f"the agent returned {error.code}: {detail_of(error)}") from error
    except (URLError, HTTPException, OSError) as error:
        reason = getattr(error, "reason", error)
        raise AgentUnreachable(f"the agent at {agent} cannot be reached: {reason}") from error
