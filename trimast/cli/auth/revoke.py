"""`trimast revoke`: revokes an identity, and removes the work that its user leaves behind."""

import asyncio
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import aiohttp
import click

from trimast.cli.auth.requests import revoke_identity, show_access
from trimast.cli.cluster.frameworks import tear_down
from trimast.cli.cluster.masters import master_rows
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, LeaderMissing, run_async
from trimast.mesos.codecs.resources import resources_from_proto, resources_to_proto
from trimast.model.identity import IdentityKind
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
from trimast.net.api_client import RESPONSE_MIN_S
from trimast.net.http_peer import HttpPeer
from trimast.net.responses import FrameworkRow, JobRow, KnownName, KnownToken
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
    for row in await asyncio.to_thread(master_rows, masters):
        if row["leading"] and row["http"]:
            return masters.master_at(row["http"])
    raise LeaderMissing("cannot list reservations because there is no leader; try again")


def _open_session(timeout_s: float) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(max(timeout_s, RESPONSE_MIN_S)))


async def reservations_of(
    leader: HttpPeer, client: str, timeout_s: float
) -> list[AgentReservations]:
    """Return the reservations of a user. Raises Failed if the request fails."""
    async with _open_session(timeout_s) as session:
        return await _list_reservations(session, leader, client)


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


SHOWN_MAX = 20


@click.command()
@click.argument("kind", type=click.Choice([kind.value for kind in IdentityKind]))
@click.argument("name")
@click.option(
    "--cancel", is_flag=True, help="Also remove the user's jobs, frameworks and reservations."
)
@click.option(
    "--destroy-volumes", is_flag=True, help="With --cancel: also destroy volumes and their data."
)
@masters_options
def revoke(kind: str, name: str, cancel: bool, destroy_volumes: bool, target: Target) -> None:
    """Revoke an identity immediately on all its machines, and close its connections.

    A user also loses all permissions and unused tokens, and nobody else can take the name. The
    user's jobs, cron jobs, frameworks and reservations are listed, and remain unless you pass
    --cancel.
    """
    if destroy_volumes and not cancel:
        raise InvalidUsage("--destroy-volumes needs --cancel")
    masters = resolve_masters(target, waits=cancel)
    run_async(
        lambda: _revoke(masters, IdentityKind(kind), name, cancels=cancel, destroys=destroy_volumes)
    )


async def _revoke(
    masters: Masters, kind: IdentityKind, name: str, *, cancels: bool, destroys: bool
) -> None:
    is_user = kind is IdentityKind.USER
    # A user's work can still be cancelled after the masters have removed the user.
    is_gone = is_user and cancels and not _is_known(masters, name)
    if not is_gone:
        revoke_identity(masters, kind, name)
    if not is_user:
        return
    with masters.jobs() as client:
        owned: Iterator[JobRow] = client.api.list("/v1/jobs", owner=name)
        jobs = [row["name"] for row in owned]
        frameworks = _frameworks_of(masters, name)
        leader = await leading_master(masters)
        reserved = await reservations_of(leader, name, masters.timeout_s)
        if is_gone and not (jobs or frameworks or reserved):
            raise Failed(
                f"there is no user {name}, and no work owned by that name; see: trimast access"
            )
        if cancels:
            for job in jobs:
                client.cancel(job, f"{name} was revoked")
            with masters.api() as api:
                for framework in frameworks:
                    tear_down(api, framework)
    outcome = "ended" if cancels else "left"
    _print_summary(outcome, "jobs", name, jobs)
    _print_summary(outcome, "frameworks", name, frameworks)
    if cancels and reserved:
        if destroys:
            for agent in reserved:
                for volume in agent.volumes:
                    click.echo(f"destroying volume {volume}", err=True)
        left_over = await release_reservations(
            leader, name, destroys=destroys, timeout_s=masters.timeout_s
        )
        _print_released(name, reserved, left_over, destroys=destroys)
    elif reserved:
        _print_summary("left", "reservations", name, [str(agent) for agent in reserved])
    if (jobs or frameworks or reserved) and not cancels:
        click.echo(f"to remove them, run: trimast revoke user {name} --cancel", err=True)


def _print_summary(done: str, what: str, client: str, left: list[str]) -> None:
    if not left:
        return
    names = ", ".join(left[:SHOWN_MAX])
    if len(left) > SHOWN_MAX:
        names += f" and {len(left) - SHOWN_MAX} more"
    click.echo(f"{done} {what} of {client}: {names}", err=True)


def _print_released(
    client: str, reserved: list[AgentReservations], left: list[AgentReservations], *, destroys: bool
) -> None:
    if not left:
        _print_summary("ended", "reservations", client, [str(agent) for agent in reserved])
        return
    _print_summary("left", "reservations", client, [str(agent) for agent in left])
    volumes = [volume for agent in left for volume in agent.volumes]
    retry_command = f"trimast revoke user {client} --cancel"
    if volumes and not destroys:
        _print_summary("left", "volumes", client, volumes)
        click.echo(f"destroy them with their data: {retry_command} --destroy-volumes", err=True)
    else:
        reason = "tasks use them, or their agents are not connected"
        click.echo(f"{reason}; try again later: {retry_command}", err=True)


def _is_known(masters: Masters, user: str) -> bool:
    access = show_access(masters)
    named: list[KnownName | KnownToken] = [*access["identities"], *access["tokens"]]
    users = {entry["name"] for entry in named if entry["kind"] == IdentityKind.USER}
    return user in users or user in access["grants"]


def _frameworks_of(masters: Masters, user: str) -> list[str]:
    with masters.api() as api:
        owned: Iterator[FrameworkRow] = api.list("/v1/frameworks", owner=user)
        return [row["id"] for row in owned]
