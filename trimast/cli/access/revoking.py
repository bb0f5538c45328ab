"""`trimast revoke`: revokes an identity, and cancels the work that a user leaves behind."""

from pathlib import Path

import click

from protos.trimast.v1 import access_pb2 as pb
from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.cli.access.requests import change_access, show_access
from trimast.cli.access.reservations import (
    AgentReservations,
    leading_master,
    release_reservations,
    reservations_of,
)
from trimast.cli.asking_leader import job_client, leader_channel
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import Failed, InvalidUsage, run_async
from trimast.cli.framework import tear_down
from trimast.model.identity import IdentityKind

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
def revoke(
    kind: str,
    name: str,
    cancel: bool,
    destroy_volumes: bool,
    master: str | None,
    folder: Path | None,
    timeout_s: float,
) -> None:
    """Revoke an identity immediately on all its machines, and close its connections.

    A user also loses all permissions and unused tokens, and nobody else can take the name. The
    user's jobs, cron jobs, frameworks and reservations are listed, and remain unless you pass
    --cancel.
    """
    if destroy_volumes and not cancel:
        raise InvalidUsage("--destroy-volumes needs --cancel")
    masters = resolve_masters(master, folder, timeout_s)
    run_async(
        lambda: _revoke(masters, IdentityKind(kind), name, cancels=cancel, destroys=destroy_volumes)
    )


async def _revoke(
    masters: Masters, kind: IdentityKind, name: str, *, cancels: bool, destroys: bool
) -> None:
    is_user = kind is IdentityKind.USER
    # A user's work can still be cancelled after the masters have removed the user.
    is_gone = is_user and cancels and not await _is_known(masters, name)
    if not is_gone:
        await change_access(
            masters, pb.AccessCommand(revoke=pb.RevokeIdentity(kind=kind, name=name))
        )
    if not is_user:
        return
    async with job_client(masters) as client:
        jobs = [job.name for job in await client.jobs(completed=False) if job.owner == name]
        frameworks = await _frameworks_of(masters, name)
        leader = await leading_master(masters)
        reserved = await reservations_of(leader, name)
        if is_gone and not (jobs or frameworks or reserved):
            raise Failed(
                f"there is no user {name}, and no work owned by that name; see: trimast access"
            )
        if cancels:
            for job in jobs:
                await client.order(job, "cancel", f"{name} was revoked")
            for framework in frameworks:
                await tear_down(masters, framework)
    for what, left in (("jobs", jobs), ("frameworks", frameworks)):
        _print_summary("ended" if cancels else "left", what, name, left)
    if cancels and reserved:
        if destroys:
            for volume in (volume for each in reserved for volume in each.volumes):
                click.echo(f"destroying volume {volume}", err=True)
        left_over = await release_reservations(
            leader, name, destroys=destroys, patience_s=masters.timeout_s
        )
        _print_released(name, reserved, left_over, destroys=destroys)
    elif reserved:
        _print_summary("left", "reservations", name, [str(each) for each in reserved])
    if (jobs or frameworks or reserved) and not cancels:
        click.echo(f"to remove them, run: trimast revoke client {name} --cancel", err=True)


def _print_summary(done: str, what: str, client: str, left: list[str]) -> None:
    if left:
        more = f" and {len(left) - SHOWN_MAX} more" if len(left) > SHOWN_MAX else ""
        click.echo(f"{done} {what} of {client}: {', '.join(left[:SHOWN_MAX])}{more}", err=True)


def _print_released(
    client: str, reserved: list[AgentReservations], left: list[AgentReservations], *, destroys: bool
) -> None:
    if not left:
        _print_summary("ended", "reservations", client, [str(each) for each in reserved])
        return
    _print_summary("left", "reservations", client, [str(each) for each in left])
    volumes = [volume for each in left for volume in each.volumes]
    again = f"trimast revoke user {client} --cancel"
    if volumes and not destroys:
        _print_summary("left", "volumes", client, volumes)
        click.echo(f"destroy them with their data: {again} --destroy-volumes", err=True)
    else:
        why = "tasks use them, or their agents are not connected"
        click.echo(f"{why}; try again later: {again}", err=True)


async def _is_known(masters: Masters, client: str) -> bool:
    reply = await show_access(masters)
    names = {each.name for each in reply.identities if each.kind == IdentityKind.USER}
    names |= {each.name for each in reply.tokens} | {each.client for each in reply.grants}
    return client in names


async def _frameworks_of(masters: Masters, client: str) -> list[str]:
    async with leader_channel(masters) as channel:
        listing = cluster_pb2_grpc.ClusterStub(channel).ListFrameworks(
            cluster_pb2.ListFrameworksRequest(), timeout=masters.timeout_s
        )
        return [
            row.id async for portion in listing for row in portion.frameworks if row.owner == client
        ]
