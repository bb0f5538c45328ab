"""Queries the DNS handler of a simulated cluster, and parses the responses with dnspython."""

from dns.message import Message, from_wire, make_query

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.master.applied_log import FakeAppliedLog
from trimast.master.discovery.catalog import AddressReader
from trimast.master.discovery.dns_resolver import Forwarder, HostAddresses, QueryHandler


def query_handler(cluster: JobCluster, forwarder: Forwarder | None = None) -> QueryHandler:
    reader = AddressReader(cluster.registry, FakeAppliedLog())
    return QueryHandler(reader, HostAddresses(), forwarder)


async def ask(
    answers: QueryHandler, name: str, kind: str = "A", *, is_tcp: bool = False, payload: int = 1232
) -> Message:
    """Send a query to the handler, and return the parsed response.

    Args:
        payload: The largest response over UDP, by EDNS; 0 for a client without EDNS.
    """
    query = make_query(name, kind, use_edns=0 if payload else -1, payload=payload)
    response = await answers.answer(query.to_wire(), is_tcp=is_tcp)
    assert response is not None
    read = from_wire(response)
    assert query.is_response(read)
    return read


def texts(response: Message) -> list[str]:
    """Return the records of the answer section as sorted strings."""
    return sorted(str(each) for records in response.answer for each in records)
