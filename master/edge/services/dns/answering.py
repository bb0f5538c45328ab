"""Resolves DNS queries to service addresses, or forwards them to another server."""

import asyncio
from collections.abc import Iterable, Iterator
from itertools import islice
from random import Random
from typing import Final

from dns.exception import DNSException
from dns.flags import AA, RD, TC
from dns.message import Message, from_wire, make_response
from dns.name import Name, from_text
from dns.opcode import QUERY
from dns.rcode import BADVERS, FORMERR, NOERROR, NOTIMP, NXDOMAIN, REFUSED, SERVFAIL, Rcode
from dns.rdataclass import IN
from dns.rdatatype import AAAA, SOA, A, RdataType, is_metatype
from dns.rrset import from_text as records_from_text

from master.edge.services.dns.forwarding import CannotForward, Forwarder
from master.edge.services.dns.hosts import HostAddresses
from master.edge.services.dns.names import ServiceName, parse_service_name
from master.edge.services.dns.records import (
    BYTES_MAX,
    TTL_S,
    Records,
    Selection,
    addresses,
    labels,
    service,
)
from master.edge.services.reading import AddressReader, StaleRegistry
from master.views.service_addresses import InstanceAddress, address_of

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
        self._forwarder = forwarder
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
                recursion_available=self._forwarder is not None,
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
            elif self._forwarder is not None:
                return await self._forwarder.forward(request, is_tcp=is_tcp)
        except (StaleRegistry, CannotForward):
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
            return REFUSED if question.rdclass != IN or is_metatype(question.rdtype) else NOERROR
        return NOERROR if self._forwarder is not None and request.flags & RD else REFUSED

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
        name = parse_service_name([each.decode("ascii", "replace").lower() for each in below])
        job = None if name is None else self._reader.registry.jobs.records.get(name.job)
        return name if name is not None and job is not None and name.matches(job) else None

    async def _add_instances(self, response: Message, name: ServiceName, *, is_tcp: bool) -> None:
        """Add the records of the service's instances in random order."""
        [question] = response.question
        chosen = Selection(BYTES_MAX if is_tcp else UDP_RECORDS_MAX)
        order = self._shuffled(list(await self._instances(name)))
        while batch := list(islice(order, _HOSTS_PER_BATCH)):
            await self._hosts.find(each.host for each in batch)
            if not all(chosen.take(*self._records(name, question.rdtype, each)) for each in batch):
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
            return [] if found is None else [found]
        instances = await self._reader.addresses_of(name.job)
        return instances if name.port is not None else instances.one_per_host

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
