"""`trimast job forward`: forwards a local port to a service, wherever it runs."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Final

import click

from trimast.auth.local_users import LocalUsers
from trimast.cli.completion import complete_job
from trimast.cli.connection import Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, LeaderMissing, cli_errors, run_async
from trimast.jobs.api import JobApi, has_finished
from trimast.model.addresses import split_host_port
from trimast.net.errors import reason_of
from trimast.process.logs import set_up_logs

LOOPBACK: Final = "127.0.0.1"
ADDRESS_TTL_S: Final = 1.0
"""How long addresses are cached. Another program may reuse the port of a terminated instance."""
CONNECT_MAX_S: Final = 2.0
INSTANCE_WAIT_MAX_S: Final = 30.0
"""How long a connection waits for a healthy instance."""
_PAUSE_S: Final = 0.5
_PIECE_BYTES: Final = 64 * 1024


@click.command()
@click.argument("name", shell_complete=complete_job)
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    default=0,
    help="The local port.  [default: any free port]",
)
@masters_options
def forward(name: str, port: int, target: Target) -> None:
    """Forward a port on 127.0.0.1 to a service, until interrupted.

    Each connection goes to a healthy instance. Only processes of this Unix user and of root can use
    the port. The agents must be reachable from this machine.
    """
    masters = resolve_masters(target, waits=True)

    async def run() -> None:
        with masters.jobs() as client:
            await ServicePort(client, name).serve(port)

    run_async(run)


class ServicePort:
    def __init__(self, client: JobApi, name: str) -> None:
        self._client = client
        self._name = name
        self._users = LocalUsers()
        self._random = Random()
        self._refresh_lock = asyncio.Lock()
        self._refreshed_s = 0.0
        self._addresses: Sequence[str] = ()

    async def serve(self, port: int) -> None:
        """Forward connections forever. Raises Failed if the job or the port is unusable."""
        shown = await asyncio.to_thread(self._client.show, self._name)
        self._name = shown["job"]["name"]  # `last` may be another job later.
        if has_finished(shown["job"]):
            raise Failed(f"{self._name} has finished")
        running = (instance for instance in shown["instances"] if instance["state"] == "running")
        if any(not instance["ports"] for instance in running):
            raise Failed(f"{self._name} has no port: submit it with --ports 1")
        set_up_logs("warning", as_json=False)  # For warnings about other Unix users.
        try:
            server = await asyncio.start_server(self._accept, LOOPBACK, port)
        except OSError as error:
            reason = f"cannot listen on {LOOPBACK}:{port}: {reason_of(error)}"
            raise Failed(f"{reason}; choose another --port") from error
        port = server.sockets[0].getsockname()[1]
        click.echo(f"{self._name} is at {LOOPBACK}:{port}; stop with Ctrl-C", err=True)
        await server.serve_forever()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if self._users.refusal_on("forward", writer.transport) is not None:
                return
            upstream = await self._connect()
            if upstream is None:
                click.echo(f"trimast: no instance of {self._name} is reachable", err=True)
                return
            with suppress(OSError):  # Includes timeouts after a machine has failed.
                await asyncio.gather(_copy(reader, upstream[1]), _copy(upstream[0], writer))
            upstream[1].close()
        finally:
            writer.close()

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter] | None:
        """Connect to any healthy instance, or return None after a timeout."""
        deadline_s = time.monotonic() + INSTANCE_WAIT_MAX_S
        while time.monotonic() < deadline_s:
            addresses = await self._find()
            for address in self._random.sample(addresses, len(addresses)):
                with suppress(OSError):
                    async with asyncio.timeout(CONNECT_MAX_S):
                        return await asyncio.open_connection(*split_host_port(address))
            await asyncio.sleep(_PAUSE_S)
        return None

    async def _find(self) -> Sequence[str]:
        async with self._refresh_lock:
            if time.monotonic() - self._refreshed_s >= ADDRESS_TTL_S:
                try:
                    with cli_errors():
                        shown = await asyncio.to_thread(self._client.show, self._name)
                    self._addresses = shown["addresses"]
                except LeaderMissing:
                    pass  # Instances keep running while there is no leader.
                except Failed as error:
                    self._addresses = ()
                    click.echo(f"trimast: {error}", err=True)
                self._refreshed_s = time.monotonic()
            return self._addresses


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy until EOF and forward the EOF. The other direction stays open."""
    while piece := await reader.read(_PIECE_BYTES):
        writer.write(piece)
        await writer.drain()
    writer.write_eof()
