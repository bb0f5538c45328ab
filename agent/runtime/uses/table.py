"""The messages between an agent and its forwarder, which are lines of JSON.

The agent sends a whole `Table`, and the forwarder responds with a `Binding` for each route. A
forwarder may be of an earlier release than its agent, so both ignore unknown fields.
"""

from typing import Final

from msgspec import Struct

SOCKET_NAME: Final = "socket"
LINE_BYTES_MAX: Final = 64 * 1024 * 1024


class Route(Struct):
    """A port of this machine, and the instances to which it leads.

    Attributes:
        key: Identifies the route among those of a table.
        port: 0 until the forwarder has chosen one.
        addresses: The `HOST:PORT` of each instance.
    """

    key: str
    host: str
    port: int = 0
    addresses: tuple[str, ...] = ()


class Table(Struct):
    """All routes. A forwarder without routes exits.

    Attributes:
        keeper: The pid and start time of the launcher's keeper, which exits after the last task.
            Without an agent, the forwarder then exits too. None leaves the previous one in force.
    """

    routes: list[Route]
    keeper: tuple[int, int] | None = None


class Binding(Struct):
    """The port on which the forwarder listens for a route, or else why it cannot."""

    port: int = 0
    error: str = ""
