"""`trimast events`: prints the event stream, and continues at another master when one fails."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Mapping
from typing import Any, Final

import aiohttp
import click

from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, LeaderMissing, run_async
from trimast.model.strings import printable
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.sessions import create_session

RESPONSE_TIMEOUT_S: Final = 5.0
"""After this time without a response to a handshake or a ping, the next master is asked."""
RETRY_S: Final = 0.2
EVENTS_MAX: Final = 10_000
"""The number of events that masters retain."""
MESSAGE_BYTES_MAX: Final = 64 * 1024 * 1024

Event = Mapping[str, Any]


@click.command()
@masters_options
@click.option(
    "--from",
    "first",
    type=click.IntRange(0),
    metavar="INDEX",
    help="Start at this log index.  [default: the oldest retained event]",
)
@click.option("--follow/--no-follow", default=True, help="Wait for new events.  [default: follow]")
@click.option("--json", "as_json", is_flag=True, help="Print each event as a line of JSON.")
def events(target: Target, first: int | None, follow: bool, as_json: bool) -> None:
    """Stream cluster events, one per line, each with its log index."""
    masters = resolve_masters(target, waits=True)
    after = None if first is None else max(0, first - 1)
    run_async(lambda: _print_events(masters, after, follow=follow, as_json=as_json))


async def _print_events(
    masters: Masters, after: int | None, *, follow: bool, as_json: bool
) -> None:
    async for event in _events(masters, after, follow=follow):
        if as_json:
            print(json.dumps(event), flush=True)
        else:
            print(event_line(event), flush=True)


def event_line(event: Event) -> str:
    at = time.strftime("%H:%M:%S", time.localtime(event["at_ms"] / 1000))
    what = f"{event['subject']} {event['id']} {event['state']}"
    return printable(f"{event['index']:>8}  {at}  {what}  {event['detail']}".rstrip())


async def _events(masters: Masters, after: int | None, *, follow: bool) -> AsyncIterator[Event]:
    """Yield every event once and in order, switching masters as necessary."""
    cursor = after
    last_received_s = time.monotonic()
    timeout_s = min(masters.response_timeout_s, RESPONSE_TIMEOUT_S)  # For the handshake only.
    async with create_session(timeout=aiohttp.ClientTimeout(timeout_s)) as session:
        while True:
            for address in await _addresses(masters):
                try:
                    master = masters.master_at(address)
                    async with _connection(session, master, cursor) as socket:
                        async for newest, found in _batches(socket, follow=follow):
                            for event in found:
                                yield event
                            cursor = max(cursor or 0, newest)
                            last_received_s = time.monotonic()
                    last_received_s = time.monotonic()  # An idle stream has answered pings.
                    if not follow:
                        return
                except aiohttp.WSServerHandshakeError as error:
                    if error.status == 401:
                        with masters.api() as api:  # This raises with the reason.
                            await asyncio.to_thread(api.get, "/v1/permissions")
                    raise Failed(f"{address} returned {error.status}: {error.message}") from error
                except aiohttp.ClientError, TimeoutError:
                    continue
            if time.monotonic() - last_received_s > masters.timeout_s:
                await asyncio.to_thread(masters.api().find_leader)  # Its error is more specific.
                raise LeaderMissing("no master is reachable over HTTP")
            await asyncio.sleep(RETRY_S)


def _connection(
    session: aiohttp.ClientSession, master: HttpPeer, cursor: int | None
) -> aiohttp.client._WSRequestContextManager:
    if cursor is None:
        url = master.url(f"/watch?last={EVENTS_MAX}")
    else:
        url = master.url(f"/watch?after={cursor}")
    return session.ws_connect(
        url, max_msg_size=MESSAGE_BYTES_MAX, heartbeat=RESPONSE_TIMEOUT_S, **master.options
    )


async def _batches(
    socket: aiohttp.ClientWebSocketResponse[bool], *, follow: bool
) -> AsyncIterator[tuple[int, list[Event]]]:
    """Yield each batch of events with the cursor that follows it."""
    end = 0
    async for message in socket:
        if message.type is aiohttp.WSMsgType.ERROR:
            break
        content = json.loads(message.data)
        match content["type"]:
            case "hello":
                end = content["newest"]
            case "events":
                yield content["newest"], content["events"]
                if not follow and content["newest"] >= end:
                    return
            case "resync" | "skipped":
                click.echo(
                    "trimast: some events were skipped because they were too old or too many",
                    err=True,
                )
            case _:
                pass
    if not follow:
        raise aiohttp.ServerDisconnectedError  # Another master has the remaining events.


async def _addresses(masters: Masters) -> list[str]:
    """Return the HTTP addresses that respond, which may be those of load balancers."""
    reports = await asyncio.to_thread(masters.api().poll_masters, is_patient=masters.is_patient)
    return sorted(reports, key=lambda address: reports[address]["id"])
