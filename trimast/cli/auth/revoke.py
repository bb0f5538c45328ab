"""`trimast revoke`: revokes an identity, and removes the work that its user leaves behind."""

import time
from collections.abc import Collection
from contextlib import suppress
from typing import Final

import click

from trimast.cli.auth.inventory import Inventory, format_kind, print_inventory, read_inventory
from trimast.cli.auth.requests import revoke_identity, show_access
from trimast.cli.cluster.frameworks import tear_down
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors, run_async
from trimast.cli.mesos.reservations import leading_master, release_reservations
from trimast.model.access import PossessionKind
from trimast.model.identity import MASTERS_ROOT, ROOT_USER, IdentityKind
from trimast.model.token_limits import TOKEN_ID_CHARS
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import JobVolumeRow
from trimast.net.errors import NotFound

RETRY_S: Final = 0.5

_ACCESS: Final = {PossessionKind.GRANT, PossessionKind.LOGIN, PossessionKind.TOKEN}
_JOBS: Final = (PossessionKind.CRON_JOB, PossessionKind.JOB)
_WORK: Final = {*_JOBS, PossessionKind.FRAMEWORK, PossessionKind.RESERVATION}
"""What --cancel removes."""
_VOLUMES: Final = {
    PossessionKind.VOLUME,
    PossessionKind.DELETED_VOLUME,
    PossessionKind.PERSISTENT_VOLUME,
}
"""What --destroy-volumes removes."""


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

    A user also loses all permissions and unused tokens, and nobody else can take the name. All
    that the user owns is listed. With --cancel, this waits until the work is gone, and exits with 1
    if some remains. Secrets and the results of jobs are always kept.
    """
    if destroy_volumes and not cancel:
        raise InvalidUsage("--destroy-volumes needs --cancel")
    if not name:
        raise InvalidUsage("NAME is empty; see: trimast access")
    masters = resolve_masters(target, waits=cancel)
    unwanted: set[str] = set()
    if cancel:
        unwanted.update(_WORK)
    if destroy_volumes:
        unwanted.update(_VOLUMES)
    with cli_errors():
        if kind == IdentityKind.USER:
            _revoke_user(masters, name, unwanted)
        else:
            _revoke_machine(masters, IdentityKind(kind), name)


def _revoke_machine(masters: Masters, kind: IdentityKind, name: str) -> None:
    """Revoke a machine, and name the template with which its owner could add another one."""
    access = show_access(masters)
    revoke_identity(masters, kind, name)
    template_ids = [
        token["digest"][:TOKEN_ID_CHARS]
        for token in access["tokens"]
        if token["kind"] == kind and token.get("is_template")
    ]
    origins = {(row["kind"], row["name"]): row["template"] for row in access["identities"]}
    origin = origins.get((kind, name))
    for template_id in template_ids:
        if origin and origin != template_id:
            continue
        verb = "has admitted" if origin else "may have admitted"
        click.echo(
            f"warning: template {template_id} {verb} {name}, and whoever has its file can join as "
            f"a new {kind}. If you distrust the machine, write new templates with `trimast "
            f"template issue`, and run: trimast token revoke --id {template_id}",
            err=True,
        )


def _revoke_user(masters: Masters, user: str, unwanted: Collection[str]) -> None:
    """Revoke a user, remove the possessions of the unwanted kinds, and report on all of them."""
    before = read_inventory(masters, user)
    # A user's work can still be removed after the masters have removed the user.
    if before.keys() & _ACCESS or not unwanted:
        revoke_identity(masters, IdentityKind.USER, user)
    elif not before:
        raise Failed(
            f"there is no user {user}, and no work owned by that name; see: trimast access"
        )
    left = _remove_all(masters, user, unwanted)
    ended = {kind: sorted(set(before[kind]).difference(left.get(kind, ()))) for kind in before}
    print_inventory("ended", user, ended)
    print_inventory("left", user, left)
    if remaining := sorted(left.keys() & unwanted):
        raise Failed(
            f"{user} is revoked, but still has {', '.join(map(format_kind, remaining))}, because "
            "tasks are still stopping or agents are not connected; repeat this command later"
        )
    _print_remedies(user, left)


def _remove_all(masters: Masters, user: str, unwanted: Collection[str]) -> Inventory:
    """Remove the unwanted kinds until they are gone or the time is up; return what is left."""
    left = read_inventory(masters, user)
    if not unwanted:
        return left
    # A revoked user starts no more work, not even through a cron job, so one pass finds all of it.
    _cancel_work(masters, user, left)
    deadline_s = time.monotonic() + masters.timeout_s
    destroys = PossessionKind.VOLUME in unwanted
    if left.keys() & {PossessionKind.RESERVATION, PossessionKind.PERSISTENT_VOLUME}:
        run_async(lambda: _release_reservations(masters, user, destroys=destroys))
    while True:
        if destroys and PossessionKind.VOLUME in left:
            _delete_unused_volumes(masters, user)
        left = read_inventory(masters, user)
        if left.keys().isdisjoint(unwanted) or time.monotonic() >= deadline_s:
            return left
        time.sleep(RETRY_S)


def _cancel_work(masters: Masters, user: str, inventory: Inventory) -> None:
    jobs = [name for kind in _JOBS for name in inventory.get(kind, ())]
    with masters.jobs() as client:
        for job in jobs:
            with suppress(NotFound):
                client.cancel(job, f"{user} was revoked")
        for framework_id in inventory.get(PossessionKind.FRAMEWORK, ()):
            with suppress(NotFound):
                tear_down(client.api, framework_id)


async def _release_reservations(masters: Masters, user: str, *, destroys: bool) -> None:
    leader = await leading_master(masters)
    await release_reservations(leader, user, destroys=destroys, timeout_s=masters.timeout_s)


def _delete_unused_volumes(masters: Masters, user: str) -> None:
    with masters.api() as api:
        volumes: list[JobVolumeRow] = list(api.list("/v1/volumes", user=user))
        for volume in volumes:
            if volume["task_id"] and volume["is_reachable"]:
                continue
            path = f"/v1/volumes/{quote_name(volume['name'])}"
            api.write("DELETE", path, instance=volume["instance"], user=user, fence=volume["fence"])


def _print_remedies(user: str, left: Inventory) -> None:
    cancel = f"trimast revoke user {user} --cancel"
    if left.keys() & _JOBS:
        heir = MASTERS_ROOT if user == ROOT_USER else "USER"
        click.echo(f"to keep the jobs, run: trimast handover {user} --to {heir}", err=True)
    if left.keys() & _WORK:
        click.echo(f"to remove the work, run: {cancel}", err=True)
    if left.keys() & _VOLUMES:
        click.echo(
            f"to destroy the volumes and their data, run: {cancel} --destroy-volumes", err=True
        )
    if PossessionKind.SECRET in left:
        click.echo(f"to delete a secret, run: trimast secret delete NAME --user {user}", err=True)
