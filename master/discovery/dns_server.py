"""Serves DNS over UDP and TCP, with limits that protect it from overload."""

import asyncio
from collections import Counter as Tally
from contextlib import suppress
from typing import Any, Final

import structlog
from dns.rcode import Rcode
from prometheus_client import CollectorRegistry, Counter

from trimast.master.discovery.catalog import AddressReader
from trimast.master.discovery.dns_resolver import Forwarder, HostAddresses, QueryHandler
from trimast.model.addresses import join_host_port
from trimast.net.errors import CannotListen, reason_of
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.event_loop import Throttle

log = structlog.get_logger()

SLICE_S: Final = 0.002
"""The CPU time for queries in one event loop iteration.

The same loop sends the leader's heartbeats.
"""
QUERIES_MAX: Final = 200
"""The limit of pending UDP queries from all clients.

Further queries are dropped, and clients retry.
"""
UDP_BYTES_PER_SECOND: Final = 100_000
"""The rate limit per address, which prevents amplification attacks with spoofed addresses.

Above it, responses are no longer than their queries, and clients retry over TCP.
"""
CONNECTIONS_MAX: Final = 500
"""Above this limit, the connection that has been idle the longest is closed for a new one."""
IDLE_MAX_S: Final = 30.0

_CODES: Final = ("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED")


class DnsServer:
    def __init__(
        self,
        handler: QueryHandler,
        prometheus: CollectorRegistry | None = None,
        connections_max: int = CONNECTIONS_MAX,
    ) -> None:
        self._handler = handler
        self._connections_max = connections_max
        self._throttle = Throttle(slice_s=SLICE_S)
        self._queries = BackgroundTasks()
        self._connections: dict[asyncio.StreamWriter, None] = {}
        """Ordered by the time of the last query, oldest first."""
        self._udp_bytes: Tally[str] = Tally()
        """The UDP bytes from and to each address in the current second."""
        self._udp: asyncio.DatagramTransport | None = None
        self._tcp: asyncio.Server | None = None
        self._responses = Counter(
            "trimast_master_dns_answers",
            "DNS responses, by response code. SERVFAIL: this master has not caught up "
            "since its start, or the server in --dns-forward does not respond.",
            ["code"],
            registry=prometheus,
        )
        for code in _CODES:
            self._responses.labels(code)
        self._dropped = Counter(
            "trimast_master_dns_queries_dropped",
            "DNS queries dropped because too many were pending.",
            registry=prometheus,
        )

    def forward_to(self, upstream: tuple[str, int] | None) -> None:
        """Replace the server for names outside the zone. With None, they are refused."""
        self._handler.forwarder = None if upstream is None else Forwarder(*upstream)

    async def start(self, host: str, port: int) -> str:
        """Start the server and return its address, or raise CannotListen."""
        loop = asyncio.get_running_loop()
        try:
            self._tcp = await asyncio.start_server(self._accept, host, port)
            port = self._tcp.sockets[0].getsockname()[1]
            self._udp, _ = await loop.create_datagram_endpoint(
                lambda: _UdpProtocol(self), local_addr=(host, port)
            )
        except OSError as error:
            self.stop()
            raise CannotListen("DNS", host, port, reason_of(error)) from error
        log.info("dns_listening", address=join_host_port(host, port))
        return join_host_port(host, port)

    def stop(self) -> None:
        if self._tcp is not None:
            self._tcp.close()
        if self._udp is not None:
            self._udp.close()
        self._queries.cancel()
        for writer in list(self._connections):
            writer.close()

    def on_datagram(self, query: bytes, client: tuple[Any, ...]) -> None:
        """Handle a UDP datagram."""
        if len(self._queries) >= QUERIES_MAX:
            self._dropped.inc()
            return
        self._queries.add(asyncio.create_task(self._reply(query, client)))

    async def _reply(self, query: bytes, client: tuple[Any, ...]) -> None:
        host = client[0]
        if not self._udp_bytes:
            asyncio.get_running_loop().call_later(1, self._udp_bytes.clear)
        self._udp_bytes[host] += len(query)
        is_limited = self._udp_bytes[host] > UDP_BYTES_PER_SECOND
        response = await self._respond(query, is_tcp=False, is_limited=is_limited)
        if response is not None and self._udp is not None:
            self._udp_bytes[host] += len(response)
            self._udp.sendto(response, client)

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections[writer] = None
        if len(self._connections) > self._connections_max:
            oldest = next(iter(self._connections))
            del self._connections[oldest]
            oldest.transport.abort()
        try:
            while True:
                async with asyncio.timeout(IDLE_MAX_S):
                    await writer.drain()
                    size = int.from_bytes(await reader.readexactly(2))
                    query = await reader.readexactly(size)
                self._connections.pop(writer, None)
                self._connections[writer] = None
                response = await self._respond(query, is_tcp=True)
                if response is None:
                    break
                writer.write(len(response).to_bytes(2) + response)
        except TimeoutError, ConnectionError, asyncio.IncompleteReadError:
            pass  # The client has disconnected or is idle.
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()  # Waits until the client has read its responses.
            self._connections.pop(writer, None)

    async def _respond(
        self, query: bytes, *, is_tcp: bool, is_limited: bool = False
    ) -> bytes | None:
        await self._throttle.acquire()
        try:
            response = await self._handler.answer(query, is_tcp=is_tcp, is_limited=is_limited)
        except Exception as error:  # A bug must cost only one response, whatever was sent.
            log.error("dns_query_failed", query=query[:100].hex(), exc_info=error)
            self._responses.labels("SERVFAIL").inc()
            return None
        if response is not None:
            code = Rcode(response[3] & 0xF).name
            label = code if code in _CODES else "other"
            self._responses.labels(label).inc()
        return response


def dns_server(
    reader: AddressReader,
    forward: tuple[str, int] | None = None,
    prometheus: CollectorRegistry | None = None,
    connections_max: int = CONNECTIONS_MAX,
) -> DnsServer:
    """Create a DNS server.

    Args:
        forward: The IP address and port of the upstream server for names outside the zone. If it is
            None, they are refused.
    """
    forwarder = None if forward is None else Forwarder(*forward)
    return DnsServer(QueryHandler(reader, HostAddresses(), forwarder), prometheus, connections_max)


class _UdpProtocol(asyncio.DatagramProtocol):
    def __init__(self, server: DnsServer) -> None:
        self._server = server

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        self._server.on_datagram(data, addr)
