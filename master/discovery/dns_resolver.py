"""Resolves DNS queries to service addresses, or forwards them to another server."""

import asyncio
import re
import socket
import struct
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache, partial
from ipaddress import ip_address
from itertools import islice
from random import Random
from typing import Any, Final, NamedTuple

import structlog
from dns import asyncquery
from dns.exception import DNSException
from dns.flags import AA, RD, TC
from dns.message import Message, from_wire, make_response
from dns.name import Name, from_text
from dns.opcode import QUERY
from dns.rcode import BADVERS, FORMERR, NOERROR, NOTIMP, NXDOMAIN, REFUSED, SERVFAIL, Rcode
from dns.rdataclass import IN
from dns.rdatatype import AAAA, SOA, SRV, A, RdataType, is_metatype
from dns.rrset import RRset
from dns.rrset import from_text as records_from_text
from msgspec import Struct, field

from trimast.master.discovery.catalog import AddressReader, StaleRegistry
from trimast.master.registry.jobs.names import find_in_dns
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.services.addresses import InstanceAddress, address_of
from trimast.model.addresses import address_in
from trimast.model.ids import JobName
from trimast.process.clock import monotonic_ms
from trimast.process.shared_calls import SharedCalls

log = structlog.get_logger()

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


HOSTS_MAX: Final = 20_000
CACHE_TTL_MS: Final = 60_000
WAIT_MAX_S: Final = 1.0
LOOKUPS_MAX: Final = 3
"""The maximum number of concurrent lookups.

Each takes a thread, which the master also needs for other work.
"""


class _CacheEntry(NamedTuple):
    addresses: tuple[bytes, ...]
    until_ms: int


class HostAddresses:
    """A cache of host addresses from the system resolver, which are refreshed every minute."""

    def __init__(self) -> None:
        self._cache: dict[str, _CacheEntry] = {}
        """Ordered by the time of resolution, oldest first."""
        self._resolving = SharedCalls[None]()
        self._lookups = asyncio.Semaphore(LOOKUPS_MAX)

    def of(self, host: str) -> tuple[bytes, ...]:
        """Return the host's packed IPv4 and IPv6 addresses, or () if unknown. Call `find` first."""
        if address_in(host) is not None:
            return (_packed(host),)
        cached = self._cache.get(host)
        if cached is None:
            return ()
        return cached.addresses

    async def find(self, hosts: Iterable[str]) -> None:
        """Resolve the hosts, waiting at most a second for those that are not cached."""
        now_ms = monotonic_ms()
        new: list[asyncio.Task[None]] = []
        for host in {host for host in hosts if address_in(host) is None}:
            cached = self._cache.get(host)
            if cached is not None and now_ms < cached.until_ms:
                continue
            lookup = self._resolving.start(host, partial(self._resolve, host))
            if cached is None:
                new.append(lookup)
        if new:
            await asyncio.wait(new, timeout=WAIT_MAX_S)

    async def _resolve(self, host: str) -> None:
        found = self.of(host)
        try:
            async with self._lookups:
                answers = await asyncio.get_running_loop().getaddrinfo(
                    host, None, type=socket.SOCK_STREAM
                )
            found = tuple(_packed(str(answer[4][0])) for answer in answers)
        except (OSError, UnicodeError) as error:
            # The previously resolved addresses are still the best guess.
            log.warning("agent_name_unresolved", host=host, error=str(error))
        self._cache.pop(host, None)
        self._cache[host] = _CacheEntry(found, monotonic_ms() + CACHE_TTL_MS)
        if len(self._cache) > HOSTS_MAX:
            del self._cache[next(iter(self._cache))]


@lru_cache(maxsize=HOSTS_MAX)
def _packed(address: str) -> bytes:
    return ip_address(address).packed


class ServiceName(Struct, frozen=True):
    """A parsed DNS name of a service.

    Attributes:
        number: The number of a single instance, or None for all instances.
        port: The index of the port for SRV records, or None for other records.
        kinds: The record types of the name. `_tcp.web.trimast` has none, and exists only because
            names below it do.
    """

    job: JobName
    number: int | None = None
    port: int | None = None
    kinds: tuple[RdataType, ...] = (A, AAAA)

    def matches(self, job: JobRecord) -> bool:
        """Return whether the job is unfinished and has this instance and this port."""
        is_open = job.ended_at_ms is None
        return (
            is_open
            and (self.number or 0) < job.info.count
            and (self.port or 0) < job.info.port_count
        )


def parse_service_name(labels: Sequence[str]) -> ServiceName | None:
    """Parse a name, or return None if no service can have it.

    Args:
        labels: The labels before `trimast`, in lower case.
    """
    *below, job = labels
    if not re.fullmatch(r"[a-z0-9_-]+", job):
        return None
    number = None
    if below and re.fullmatch(r"0|[1-9]\d*", below[-1]):
        number = int(below.pop())
    match below:
        case []:
            return ServiceName(JobName(job), number)
        case ["_tcp" | "_udp"]:
            return ServiceName(JobName(job), number, kinds=())
        case [port, "_tcp" | "_udp"] if found := re.fullmatch(r"_port(0|[1-9]\d*)", port):
            return ServiceName(JobName(job), number, int(found[1]), (SRV,))
        case _:
            return None


TTL_S: Final = 2
BYTES_MAX: Final = 65_000
"""The largest message has 65,535 bytes. The rest is for header, question and EDNS."""

_FIXED: Final = struct.Struct("!HHIH")
_SERVICE: Final = struct.Struct("!HHH")
_KINDS: Final = {4: A, 16: AAAA}
_QUESTION_NAME: Final = b"\xc0\x0c"
"""A compression pointer to the name in the question section, which follows the header."""


class Records(RRset):
    """Pre-encoded records. dnspython takes 0.1 ms per record, and a service may have thousands."""

    def __init__(self, name: Name, kind: RdataType, records: Sequence[bytes]) -> None:
        super().__init__(name, IN, kind)
        self._records = records

    def to_wire(  # type: ignore[override]  # As in RRset itself.
        self, file: Any, *_more: Any, **_options: Any
    ) -> int:
        file.write(b"".join(self._records))
        return len(self._records)


class Selection(Struct):
    """The records that fit into a response.

    Attributes:
        answers_max: The maximum number of records in the answer section.
    """

    answers_max: int
    answers: list[bytes] = field(default_factory=list)
    additional: list[bytes] = field(default_factory=list)
    size: int = 0

    def take(self, answers: Sequence[bytes], additional: Sequence[bytes]) -> bool:
        """Add the records if they fit, and return whether they did."""
        size = self.size + sum(map(len, answers)) + sum(map(len, additional))
        if size > BYTES_MAX or len(self.answers) + len(answers) > self.answers_max:
            return False
        self.answers += answers
        self.additional += additional
        self.size = size
        return True


def addresses(
    packed: Sequence[bytes], kind: RdataType, owner: bytes = _QUESTION_NAME
) -> list[bytes]:
    """Return A or AAAA records.

    Args:
        packed: IPv4 and IPv6 addresses. Those that do not match `kind` are skipped.
        owner: The name in wire format.
    """
    return [_record(owner, kind, address) for address in packed if _KINDS[len(address)] is kind]


def service(port: int, target: bytes) -> bytes:
    """Return an SRV record. All instances have the same priority and weight."""
    return _record(_QUESTION_NAME, SRV, _SERVICE.pack(0, 1, port) + target)


def labels(*texts: str) -> bytes:
    """Encode labels in wire format. The last label of a fully qualified name is empty."""
    return b"".join(bytes((len(text),)) + text.encode() for text in texts)


def _record(owner: bytes, kind: RdataType, data: bytes) -> bytes:
    return owner + _FIXED.pack(kind, IN, TTL_S, len(data)) + data


ZONE: Final = from_text("trimast.")
QUERY_BYTES_MAX: Final = 1_024
UDP_RECORDS_MAX: Final = 8
UDP_BYTES_MAX: Final = 1_232
"""Larger datagrams may be fragmented, and lost. Source: DNS Flag Day 2020."""
UDP_BYTES_MIN: Final = 512
"""The size that all clients accept."""
TCP_BYTES_MAX: Final = 65_535
_HEADER_BYTES: Final = 12
_IS_RESPONSE: Final = 0x80
_HOSTS_PER_BATCH: Final = 50
"""The number of hosts that are resolved concurrently."""
_AUTHORITY: Final = records_from_text(ZONE, TTL_S, IN, SOA, f". . 1 60 60 60 {TTL_S}")
"""The SOA record, which sets how long clients cache negative responses."""


class QueryHandler:
    """The handler of DNS queries.

    Args:
        forwarder: Handles names outside the zone. If it is None, they are refused.
    """

    def __init__(
        self, reader: AddressReader, hosts: HostAddresses, forwarder: Forwarder | None = None
    ) -> None:
        self._reader = reader
        self._hosts = hosts
        self.forwarder = forwarder
        self._random = Random()

    async def answer(self, query: bytes, *, is_tcp: bool, is_limited: bool = False) -> bytes | None:
        """Return the response to a query, or None if the bytes are not a query.

        Args:
            is_limited: Send only a truncated response, so that the client retries over TCP.
        """
        if len(query) < _HEADER_BYTES or query[2] & _IS_RESPONSE:
            return None  # Responding to a response could cause an endless loop.
        if len(query) > QUERY_BYTES_MAX:
            return _format_error(query)
        try:
            request = from_wire(query)
            response = make_response(
                request,
                recursion_available=self.forwarder is not None,
                our_payload=UDP_BYTES_MAX,
            )
        except DNSException:
            return _format_error(query)
        if is_limited:
            response.flags |= TC
        else:
            response = await self._response(request, response, is_tcp=is_tcp)
        udp_bytes = min(max(request.payload, UDP_BYTES_MIN), UDP_BYTES_MAX)
        size_max = TCP_BYTES_MAX if is_tcp else udp_bytes
        return response.to_wire(max_size=size_max, prefer_truncation=True)

    async def _response(self, request: Message, response: Message, *, is_tcp: bool) -> Message:
        """Fill in and return `response`, or return the upstream server's response instead."""
        code = self._validate_query(request)
        try:
            if code is not NOERROR:
                response.set_rcode(code)
            elif request.question[0].name.is_subdomain(ZONE):
                await self._add_records(response, is_tcp=is_tcp)
            elif self.forwarder is not None:
                return await self.forwarder.forward(request, is_tcp=is_tcp)
        except StaleRegistry, CannotForward:
            response.set_rcode(SERVFAIL)
        return response

    def _validate_query(self, request: Message) -> Rcode:
        if request.opcode() != QUERY:
            return NOTIMP
        if request.edns > 0:
            return BADVERS
        if len(request.question) != 1:
            return FORMERR
        [question] = request.question
        if question.name.is_subdomain(ZONE):
            if question.rdclass != IN or is_metatype(question.rdtype):
                return REFUSED
            return NOERROR
        if self.forwarder is not None and request.flags & RD:
            return NOERROR
        return REFUSED

    async def _add_records(self, response: Message, *, is_tcp: bool) -> None:
        """Add the records for a name in the zone. Raise StaleRegistry if this master is behind."""
        self._reader.check_current()
        response.flags |= AA
        [question] = response.question
        if question.name == ZONE:
            if question.rdtype == SOA:
                response.answer.append(_AUTHORITY)
        elif (name := self._service_at(question.name)) is None:
            response.set_rcode(NXDOMAIN)
        elif question.rdtype in name.kinds:
            await self._add_instances(response, name, is_tcp=is_tcp)
        if not response.answer:
            response.authority.append(_AUTHORITY)

    def _service_at(self, request: Name) -> ServiceName | None:
        below = request.relativize(ZONE).labels
        name = parse_service_name([label.decode("ascii", "replace").lower() for label in below])
        if name is None:
            return None
        job = find_in_dns(self._reader.registry.jobs, name.job)
        if job is None or not name.matches(job):
            return None
        return name

    async def _add_instances(self, response: Message, name: ServiceName, *, is_tcp: bool) -> None:
        """Add the records of the service's instances in random order."""
        [question] = response.question
        room = BYTES_MAX if is_tcp else UDP_RECORDS_MAX
        chosen = Selection(room)
        order = self._shuffled(list(await self._instances(name)))
        while batch := list(islice(order, _HOSTS_PER_BATCH)):
            await self._hosts.find(instance.host for instance in batch)
            all_fit = all(
                chosen.take(*self._records(name, question.rdtype, instance)) for instance in batch
            )
            if not all_fit:
                if not is_tcp:
                    response.flags |= TC
                break
            await asyncio.sleep(0)  # Yield to the event loop between batches.
        if chosen.answers:
            response.answer.append(Records(question.name, question.rdtype, chosen.answers))
        if chosen.additional:
            response.additional.append(Records(question.name, A, chosen.additional))

    async def _instances(self, name: ServiceName) -> Iterable[InstanceAddress]:
        if name.number is not None:
            found = address_of(self._reader.registry, name.job, name.number)
            if found is None:
                return []
            return [found]
        instances = await self._reader.addresses_of(name.job)
        if name.port is None:
            return instances.one_per_host
        return instances

    def _records(
        self, name: ServiceName, kind: RdataType, instance: InstanceAddress
    ) -> tuple[list[bytes], list[bytes]]:
        """Return an instance's records for the answer section and for the additional section."""
        packed = self._hosts.of(instance.host)
        if name.port is None:
            return addresses(packed, kind), []
        if not packed or name.port >= len(instance.ports):
            return [], []  # During a rolling update, old instances may have fewer ports.
        target = labels(str(instance.number), name.job, "trimast", "")
        glue = [*addresses(packed, A, target), *addresses(packed, AAAA, target)]
        return [service(instance.ports[name.port], target)], glue

    def _shuffled(self, left: list[InstanceAddress]) -> Iterator[InstanceAddress]:
        """Shuffle lazily, since most responses need only a few of many instances."""
        while left:
            at = self._random.randrange(len(left))
            left[at], left[-1] = left[-1], left[at]
            yield left.pop()


def _format_error(query: bytes) -> bytes:
    """Return a FORMERR response with the id and opcode of the query."""
    flags = bytes((_IS_RESPONSE | query[2] & 0x79, FORMERR))
    return query[:2] + flags + bytes(_HEADER_BYTES - 4)
