"""Serves DNS over UDP and TCP, also when some clients ask for too much."""

import asyncio
from collections import Counter as Tally
from contextlib import suppress
from typing import Any, Final

import structlog
from dns.rcode import Rcode
from prometheus_client import CollectorRegistry, Counter

from master.edge.services.dns.answering import Answering
from master.edge.services.dns.forwarding import Forwarder
from master.edge.services.dns.hosts import HostAddresses
from master.edge.services.reading import AddressReader
from trimast.edge.listening import CannotListen, reason_of
from trimast.edge.turns import Throttle

log = structlog.get_logger()

SLICE_S: Final = 0.002
"""CPU time for queries in a turn of the event loop, which also sends the leader's heartbeats."""
QUERIES_MAX: Final = 200
"""Over UDP, of all clients. Above it, queries are dropped, and clients repeat them."""
UDP_BYTES_A_SECOND: Final = 100_000
"""For one address. Above it, answers are not longer than their queries, and clients come back over
TCP. Others can send queries in the name of a victim, which then gets the answers."""
CONNECTIONS_MAX: Final = 500
"""Above it, the one that has been silent for longest is closed for a new one."""
IDLE_MAX_S: Final = 30.0

_CODES: Final = ("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED")


class DnsServer:
    def __init__(self, answering: Answering, prometheus: CollectorRegistry | None = None) -> None:
        self._answering = answering
        self._throttle = Throttle(slice_s=SLICE_S)
        self._queries: set[asyncio.Task[None]] = set()
        self._connections: dict[asyncio.StreamWriter, None] = {}
        """Those that asked last are the last ones."""
        self._moved: Tally[str] = Tally()
        """Bytes from and to each address over UDP, in this second."""
        self._udp: asyncio.DatagramTransport | None = None
        self._tcp: asyncio.Server | None = None
        self._answers = Counter(
            "trimast_master_dns_answers",
            "Answers of the DNS port, by response code. SERVFAIL: this master has not caught up "
            "since its start, or the server in --dns-forward does not answer.",
            ["code"],
            registry=prometheus,
        )
        for code in _CODES:
            self._answers.labels(code)
        self._dropped = Counter(
            "trimast_master_dns_queries_dropped",
            "DNS queries without an answer, because there were too many at a time.",
            registry=prometheus,
        )

    async def start(self, host: str, port: int) -> str:
        """Returns the address. Raises CannotListen."""
        loop = asyncio.get_running_loop()
        try:
            self._tcp = await asyncio.start_server(self._accept, host, port)
            port = self._tcp.sockets[0].getsockname()[1]
            self._udp, _ = await loop.create_datagram_endpoint(
                lambda: _Datagrams(self), local_addr=(host, port)
            )
        except OSError as error:
            self.stop()
            raise CannotListen("DNS", host, port, reason_of(error)) from error
        log.info("dns_served", address=f"{host}:{port}")
        return f"{host}:{port}"

    def stop(self) -> None:
        if self._tcp is not None:
            self._tcp.close()
        if self._udp is not None:
            self._udp.close()
        for task in self._queries:
            task.cancel()
        for writer in list(self._connections):
            writer.close()

    def received(self, query: bytes, client: tuple[Any, ...]) -> None:
        """A datagram."""
        if len(self._queries) >= QUERIES_MAX:
            self._dropped.inc()
            return
        task = asyncio.create_task(self._reply(query, client))
        self._queries.add(task)
        task.add_done_callback(self._queries.discard)

    async def _reply(self, query: bytes, client: tuple[Any, ...]) -> None:
        host = client[0]
        if not self._moved:
            asyncio.get_running_loop().call_later(1, self._moved.clear)
        self._moved[host] += len(query)
        is_limited = self._moved[host] > UDP_BYTES_A_SECOND
        answer = await self._answer(query, is_tcp=False, is_limited=is_limited)
        if answer is not None and self._udp is not None:
            self._moved[host] += len(answer)
            self._udp.sendto(answer, client)

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections[writer] = None
        if len(self._connections) > CONNECTIONS_MAX:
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
                answer = await self._answer(query, is_tcp=True)
                if answer is None:
                    break
                writer.write(len(answer).to_bytes(2) + answer)
        except (TimeoutError, ConnectionError, asyncio.IncompleteReadError):
            pass  # The client has gone, or asks nothing more.
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()  # Not before the client has read its answers.
            self._connections.pop(writer, None)

    async def _answer(
        self, query: bytes, *, is_tcp: bool, is_limited: bool = False
    ) -> bytes | None:
        await self._throttle.acquire()
        try:
            answer = await self._answering.answer(query, is_tcp=is_tcp, is_limited=is_limited)
        except Exception as error:  # A bug costs one answer, whatever a stranger has sent.
            log.error("dns_query_failed", query=query[:100].hex(), exc_info=error)
            self._answers.labels("SERVFAIL").inc()
            return None
        if answer is not None:
            code = Rcode(answer[3] & 0xF).name
            self._answers.labels(code if code in _CODES else "other").inc()
        return answer


def dns_server(
    reader: AddressReader,
    forward: tuple[str, int] | None = None,
    prometheus: CollectorRegistry | None = None,
) -> DnsServer:
    """
    Args:
        forward: IP address and port of the server for other names; None refuses them.
    """
    forwarder = None if forward is None else Forwarder(*forward)
    return DnsServer(Answering(reader, HostAddresses(), forwarder), prometheus)


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, server: DnsServer) -> None:
        self._server = server

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        self._server.received(data, addr)
