"""Names of services in DNS: `web.trimast`, `3.web.trimast` and `_port0._tcp.web.trimast`."""

from collections.abc import Sequence
from dataclasses import dataclass
from re import fullmatch

from dns.rdatatype import AAAA, SRV, A, RdataType

from master.registry.jobs.records import JobRecord
from trimast.model.ids import JobName


@dataclass(frozen=True, slots=True)
class ServiceName:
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
        return is_open and (self.number or 0) < job.info.count and (self.port or 0) < job.info.ports


def parse_service_name(labels: Sequence[str]) -> ServiceName | None:
    """Parse a name, or return None if no service can have it.

    Args:
        labels: The labels before `trimast`, in lower case.
    """
    *below, job = labels
    if not fullmatch(r"[a-z0-9_-]+", job):
        return None
    number = None
    if below and fullmatch(r"0|[1-9]\d*", below[-1]):
        number = int(below.pop())
    match below:
        case []:
            return ServiceName(JobName(job), number)
        case ["_tcp" | "_udp"]:
            return ServiceName(JobName(job), number, kinds=())
        case [port, "_tcp" | "_udp"] if found := fullmatch(r"_port(0|[1-9]\d*)", port):
            return ServiceName(JobName(job), number, int(found[1]), (SRV,))
        case _:
            return None
