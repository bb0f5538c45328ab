"""Functions for engines whose workers need data from the submitting program, or connect to it."""

import socket
from collections.abc import Iterator, Sequence

from trimast.jobs.connections import connect
from trimast.jobs.fields import UriFields
from trimast.model.addresses import split_host_port
from trimast.net.client.responses import AgentRow
from trimast.net.errors import ClusterError


def upload(data: bytes, path: str, *, masters: str | Sequence[str] = "") -> UriFields:
    """Upload data for a job that is about to be submitted, and return an entry for its `uris`.

    Only your own jobs can download the data, so it may contain secrets.

    Args:
        path: The path of the file in the sandbox.
    """
    return {"value": connect(masters).api.upload(data), "output_file": path, "extract": False}


def find_own_address(masters: str | Sequence[str] = "") -> str:
    """Return the IP address from which this machine reaches the masters.

    Tasks can usually connect to this address, unless NAT or a firewall is in between.
    """
    problems = []
    for address in connect(masters).api.addresses:
        try:
            found = socket.getaddrinfo(*split_host_port(address), type=socket.SOCK_DGRAM)
            family, kind, _, _, target = min(found)  # IPv4 comes first.
            with socket.socket(family, kind) as probe:
                probe.connect(target)  # This only selects a route.
                return str(probe.getsockname()[0])
        except OSError as error:
            problems.append(f"{address}: {error}")
    raise ClusterError(f"there is no route to any master ({'; '.join(problems)})")


def list_draining_agents(masters: str | Sequence[str] = "") -> list[str]:
    """Return the ids of the agents that are being drained. Tasks have theirs in MESOS_AGENT_ID.

    A drain waits for batch jobs until its deadline, so long-lived workers should leave earlier.
    """
    draining: Iterator[AgentRow] = connect(masters).api.list("/v1/agents", state="draining")
    return [row["id"] for row in draining]
