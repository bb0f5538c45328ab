"""Forwards DNS queries to an upstream server."""

from typing import Final

from dns import asyncquery
from dns.exception import DNSException
from dns.message import Message

OPEN_MAX: Final = 100
TIMEOUT_S: Final = 3.0


class CannotForward(Exception):
    """The upstream server does not respond, or too many queries are in flight."""


class Forwarder:
    """A client of the upstream server, whose `host` must be an IP address."""

    def __init__(self, host: str, port: int) -> None:
        self._host = host
        self._port = port
        self._open = 0

    async def forward(self, query: Message, *, is_tcp: bool) -> Message:
        """Return the upstream server's response, or raise CannotForward."""
        if self._open >= OPEN_MAX:
            raise CannotForward
        self._open += 1
        arguments = (query, self._host, TIMEOUT_S, self._port)
        try:
            if is_tcp:
                return await asyncquery.tcp(*arguments)
            return await asyncquery.udp(*arguments, ignore_unexpected=True, ignore_errors=True)
        except (DNSException, OSError, EOFError) as error:
            raise CannotForward from error
        finally:
            self._open -= 1
