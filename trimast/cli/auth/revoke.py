"""`trimast revoke`: revokes an identity, and removes the work that its user leaves behind."""

from collections.abc import Iterator

import click

from trimast.cli.auth.requests import revoke_identity, show_access
from trimast.cli.cluster.frameworks import tear_down
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, run_async
from trimast.cli.mesos.reservations import (
    AgentReservations,
    leading_master,
    release_reservations,
    reservations_of,
)
from trimast.model.identity import IdentityKind
from trimast.net.responses import FrameworkRow, JobRow, KnownName, KnownToken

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
