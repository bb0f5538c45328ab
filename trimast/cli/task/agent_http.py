"""HTTP requests to agents, with user-facing errors."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import urlencode

from trimast.cli.errors import Failed
from trimast.net.http_peer import HttpPeer, detail_in, detail_of
from trimast.net.short_http import HttpResponse

HTTP_TIMEOUT_S: Final = 10.0


class AgentUnreachable(Failed):
    pass


def fetch_from_agent(agent: HttpPeer, path: str, /, **query: str | int) -> HttpResponse:
    """Fetch a small response, avoiding the slow imports of `open_from_agent`."""
    try:
        with agent.connect(HTTP_TIMEOUT_S) as connection:
            response = connection.ask("GET", f"{path}?{urlencode(query)}", timeout_s=HTTP_TIMEOUT_S)
    except (OSError, ValueError) as error:
        raise AgentUnreachable(f"the agent at {agent} cannot be reached: {error}") from error
    if response.status != 200:
        raise Failed(f"the agent returned {response.status}: {detail_in(response.body)}")
    return response


@contextmanager
def open_from_agent(agent: HttpPeer, path: str, /, **query: str | int) -> Iterator[Any]:
    """Send a GET request and return the open response. Raises Failed, AgentUnreachable.

    Args:
        path: already URL-quoted.
    """
    from http.client import HTTPException
    from urllib.error import HTTPError, URLError
    from urllib.request import Request

    url = str(agent.url(f"{path}?{urlencode(query)}" if query else path))
    opener = agent.opener()
    try:
        with opener.open(Request(url), timeout=HTTP_TIMEOUT_S) as response:
            yield response
    except HTTPError as error:
        raise Failed(f"the agent returned {error.code}: {detail_of(error)}") from error
    except (URLError, HTTPException, OSError) as error:
        reason = getattr(error, "reason", error)
        raise AgentUnreachable(f"the agent at {agent} cannot be reached: {reason}") from error
