"""Finds and releases the reservations and volumes of a revoked user."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import aiohttp

from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.master import master_pb2
from trimast.cli.connecting import Masters
from trimast.cli.failing import Failed, LeaderMissing
from trimast.cli.masters import master_rows
from trimast.edge.http_peer import HttpPeer
from trimast.edge.wire.resources_codec import resources_from_proto, resources_to_proto
from trimast.model.operation import Operation, OperationKind
from trimast.model.resource_kind import (
    kinds_in,
    only_volumes,
    plain,
    selected,
    volumes_in,
    without_volumes,
)
from trimast.model.resources import Resources

RETRY_S: Final = 0.5
PORTION: Final = 100
"""Resources per call. A user can have very many, since each label creates a distinct resource."""
_REFUSED: Final = {400, 409}
"""Status codes meaning that tasks still use the resources, or that their agent is disconnected."""
_TIMEOUT: Final = aiohttp.ClientTimeout(total=None, sock_connect=10, sock_read=30)
_PROTOBUF: Final = "application/x-protobuf"
_Call = master_pb2.Call


@dataclass(frozen=True, slots=True)
class AgentReservations:
    """The reservations of a user on one agent.

    Attributes:
        unused: the part that no task uses.
    """

    agent_id: str
    resources: Resources
    unused: Resources

    def __str__(self) -> str:
        roles = sorted({kind.role for kind in kinds_in(self.resources)})
        return ", ".join(f"{self._amount(role)} for {role} on {self.agent_id}" for role in roles)

    @property
    def volumes(self) -> list[str]:
        return [
            f"{volume.persistence_id} of {role} on {self.agent_id}"
            for role, volume in volumes_in(self.resources)
        ]

    def _amount(self, role: str) -> Resources:
        return plain(selected(self.resources, lambda kind: kind.role == role))


async def leading_master(masters: Masters) -> HttpPeer:
    """Return the leader's HTTP address. Raises LeaderMissing if there is no leader."""
    for row in await master_rows(masters):
        if row["leading"] and row["http"]:
            return masters.master_at(row["http"])
    raise LeaderMissing("cannot list reservations because there is no leader; try again")


async def reservations_of(leader: HttpPeer, client: str) -> list[AgentReservations]:
    """Return the reservations of a user. Raises Failed if the request fails."""
    async with aiohttp.ClientSession(timeout=_TIMEOUT) as session:
        return await _list_reservations(session, leader, client)


async def release_reservations(
    leader: HttpPeer, client: str, *, destroys: bool, patience_s: float
) -> list[AgentReservations]:
    """Release the reservations that no task uses, and return the rest. Raises Failed.

    Args:
        destroys: also destroy volumes and their data.
        patience_s: how long to wait for tasks that are being killed.
    """
    end_s = time.monotonic() + patience_s
    async with aiohttp.ClientSession(timeout=_TIMEOUT) as session:
        while True:
            for each in await _list_reservations(session, leader, client):
                await _release(session, leader, each, destroys=destroys)
            left = await _list_reservations(session, leader, client)
            due = [r for r in left if destroys or not without_volumes(r.resources).is_empty]
            if not due or time.monotonic() >= end_s:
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
    volumes, rest = only_volumes(reserved.unused), without_volumes(reserved.unused)
    if destroys and not volumes.is_empty:
        for part in _portions(volumes):
            destroy = _Call.DestroyVolumes(agent_id=agent, volumes=part)
            call = _Call(type=_Call.DESTROY_VOLUMES, destroy_volumes=destroy)
            await _post(session, leader, call)
        rest += Operation(OperationKind.DESTROY, volumes).converted
    for part in _portions(rest):
        unreserve = _Call.UnreserveResources(agent_id=agent, resources=part)
        call = _Call(type=_Call.UNRESERVE_RESOURCES, unreserve_resources=unreserve)
        await _post(session, leader, call)


def _portions(resources: Resources) -> list[Sequence[mesos_pb2.Resource]]:
    messages = resources_to_proto(resources)
    return [messages[begin : begin + PORTION] for begin in range(0, len(messages), PORTION)]


async def _post(session: aiohttp.ClientSession, leader: HttpPeer, call: _Call) -> bytes:
    headers = {"Content-Type": _PROTOBUF, "Accept": _PROTOBUF}
    url, body = leader.url("/api/v1"), call.SerializeToString()
    try:
        async with session.post(url, data=body, headers=headers, **leader.options) as response:
            content = await response.read()
    except (aiohttp.ClientError, TimeoutError) as error:
        raise Failed(f"the leader at {leader} cannot be reached over HTTP: {error}") from error
    is_refused = response.status in _REFUSED and call.type != _Call.GET_AGENTS
    if response.status >= 300 and not is_refused:
        why = content[:1_000].decode(errors="replace")
        raise Failed(f"the leader returned {response.status}: {why}")
    return content
