"""Lists and releases the reservations of a user."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import aiohttp

from trimast.cli.cluster.masters import master_rows
from trimast.cli.connection import Masters
from trimast.cli.errors import Failed, LeaderMissing
from trimast.mesos.codecs.resources import resources_from_proto, resources_to_proto
from trimast.model.operation import Operation, OperationKind
from trimast.model.resource_kind import only_volumes, selected, without_volumes
from trimast.model.resources import Resources
from trimast.net.client.api_client import RESPONSE_MIN_S
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.sessions import create_session
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.master import master_pb2

RETRY_S: Final = 0.5
BATCH: Final = 100
"""Resources per call. A user can have very many, since each label creates a distinct resource."""
_REFUSED: Final = {400, 409}
"""Status codes meaning that tasks still use the resources, or that their agent is disconnected."""

_PROTOBUF: Final = "application/x-protobuf"
_Call = master_pb2.Call


@dataclass(frozen=True, slots=True)
class AgentReservations:
    """The reservations of a user on one agent.

    Attributes:
        unused: The part that no task uses.
    """

    agent_id: str
    resources: Resources
    unused: Resources


async def leading_master(masters: Masters) -> HttpPeer:
    """Return the leader's HTTP address. Raises LeaderMissing if there is no leader."""
    for row in await asyncio.to_thread(master_rows, masters):
        if row["leading"] and row["http"]:
            return masters.master_at(row["http"])
    raise LeaderMissing("cannot list reservations because there is no leader; try again")


def _open_session(timeout_s: float) -> aiohttp.ClientSession:
    return create_session(timeout=aiohttp.ClientTimeout(max(timeout_s, RESPONSE_MIN_S)))


async def release_reservations(
    leader: HttpPeer, client: str, *, destroys: bool, timeout_s: float
) -> list[AgentReservations]:
    """Release the reservations that no task uses, and return the rest. Raises Failed.

    Args:
        destroys: Also destroy volumes and their data.
        timeout_s: How long to wait for each response, and for tasks that are being killed.
    """
    deadline_s = time.monotonic() + timeout_s
    async with _open_session(timeout_s) as session:
        while True:
            for reservations in await _list_reservations(session, leader, client):
                await _release(session, leader, reservations, destroys=destroys)
            left = await _list_reservations(session, leader, client)
            due = [r for r in left if destroys or not without_volumes(r.resources).is_empty]
            if not due or time.monotonic() >= deadline_s:
                return left
            await asyncio.sleep(RETRY_S)


async def _list_reservations(
    session: aiohttp.ClientSession, leader: HttpPeer, client: str
) -> list[AgentReservations]:
    body = await _post(session, leader, _Call(type=_Call.GET_AGENTS))
    found: list[AgentReservations] = []
    for agent in master_pb2.Response.FromString(body).get_agents.agents:
        total = _part_of(client, agent.total_resources)
        if not total.is_empty:
            unused = total - _part_of(client, agent.allocated_resources)
            found.append(AgentReservations(agent.agent_info.id.value, total, unused))
    return found


def _part_of(client: str, messages: Sequence[mesos_pb2.Resource]) -> Resources:
    return selected(
        resources_from_proto(messages), lambda kind: bool(kind.role) and kind.principal == client
    )


async def _release(
    session: aiohttp.ClientSession, leader: HttpPeer, reserved: AgentReservations, *, destroys: bool
) -> None:
    agent = mesos_pb2.AgentID(value=reserved.agent_id)
    volumes = only_volumes(reserved.unused)
    rest = without_volumes(reserved.unused)
    if destroys and not volumes.is_empty:
        for part in _batches(volumes):
            destroy = _Call.DestroyVolumes(agent_id=agent, volumes=part)
            call = _Call(type=_Call.DESTROY_VOLUMES, destroy_volumes=destroy)
            await _post(session, leader, call)
        rest += Operation(OperationKind.DESTROY, volumes).converted
    for part in _batches(rest):
        unreserve = _Call.UnreserveResources(agent_id=agent, resources=part)
        call = _Call(type=_Call.UNRESERVE_RESOURCES, unreserve_resources=unreserve)
        await _post(session, leader, call)


def _batches(resources: Resources) -> list[Sequence[mesos_pb2.Resource]]:
    messages = resources_to_proto(resources)
    return [messages[begin : begin + BATCH] for begin in range(0, len(messages), BATCH)]


async def _post(session: aiohttp.ClientSession, leader: HttpPeer, call: _Call) -> bytes:
    headers = {"Content-Type": _PROTOBUF, "Accept": _PROTOBUF}
    url = leader.url("/api/v1")
    body = call.SerializeToString()
    try:
        async with session.post(url, data=body, headers=headers, **leader.options) as response:
            content = await response.read()
    except (aiohttp.ClientError, TimeoutError) as error:
        raise Failed(
            f"the leader at {leader} cannot be reached over HTTP: {str(error) or 'timeout'}; the "
            "user is revoked, but may still have reservations, so repeat this command"
        ) from error
    is_refused = response.status in _REFUSED and call.type != _Call.GET_AGENTS
    if response.status >= 300 and not is_refused:
        reason = content[:1_000].decode(errors="replace")
        raise Failed(f"the leader returned {response.status}: {reason}")
    return content
