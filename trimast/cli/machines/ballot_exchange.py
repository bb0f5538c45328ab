"""Exchanges ballots between empty masters, on the port that will later serve HTTPS.

There are no certificates yet, and ballots are not secret. A reader sends a nonce, and the response
is authenticated with the secret of the template. No request changes anything.
"""

import asyncio
import hmac
import secrets
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final

import msgspec

from trimast.cli.machines.founder_election import Ballot
from trimast.model.addresses import split_host_port
from trimast.net.server.listener import open_listener
from trimast.process.background_tasks import BackgroundTasks

TIMEOUT_S: Final = 2.0
_GREETING: Final = b"trimast ballot 1"
_NONCE_BYTES: Final = 16
_EXCHANGE_ERRORS: Final = (OSError, EOFError, ValueError)


async def serve_ballot(
    host: str, port: int, secret: bytes, current: Callable[[], Ballot]
) -> asyncio.Server:
    """Publish this machine's ballot until the server is closed. Raises CannotListen."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(*_EXCHANGE_ERRORS):
            async with asyncio.timeout(TIMEOUT_S):
                request = await reader.readexactly(len(_GREETING) + _NONCE_BYTES)
            if request.startswith(_GREETING):
                body = msgspec.json.encode(current())
                writer.write(b"%s %s\n" % (_sign(secret, request, body), body))

    responses = BackgroundTasks()

    def on_connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # If asyncio owned the task, it would log its cancellation at the end of the election.
        responses.add(asyncio.create_task(respond(reader, writer)))

    listener = open_listener("the master", host, port, backlog=128)
    return await asyncio.start_server(on_connected, sock=listener)


async def fetch_ballot(address: str, secret: bytes) -> Ballot | None:
    """Return the ballot at `host:port`, or None if no empty master has this template there."""
    request = _GREETING + secrets.token_bytes(_NONCE_BYTES)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection(*split_host_port(address))
            with closing(writer):
                writer.write(request)
                response = await reader.readline()
    except _EXCHANGE_ERRORS:
        return None
    signature, _, body = response.strip().partition(b" ")
    if not hmac.compare_digest(signature, _sign(secret, request, body)):
        return None
    return msgspec.json.decode(body, type=Ballot)


def _sign(secret: bytes, request: bytes, body: bytes) -> bytes:
    return hmac.digest(secret, request + body, "sha256").hex().encode()
