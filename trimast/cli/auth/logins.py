"""`trimast logins` and `trimast logout`: lists logins and browser sessions, and ends them."""

import json
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

import click

from trimast.auth.known_clusters import clusters_directory, known_clusters
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.auth.requests import identity_of
from trimast.cli.connection import Masters, Target, masters_options, open_api, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, run_async
from trimast.cli.output import json_option, print_rows
from trimast.model.identity import IdentityKind, format_login_id
from trimast.model.units import format_timestamp
from trimast.net.client.api_client import ApiClient
from trimast.net.client.enrollment import CannotEnroll, KeyRefused
from trimast.net.client.renewal import renew_certificate
from trimast.net.client.responses import EndedLogin, LoginRow
from trimast.net.errors import ClusterError, Denied, InvalidRequest, NotFound

COLUMNS: Final = ("id", "user", "kind", "host", "address", "created", "expires", "parent")


@click.command()
@click.argument("user", required=False)
@masters_options
@json_option
def logins(user: str | None, target: Target, as_json: bool) -> None:
    """List your logins and browser sessions. Administrators see those of all users, or of USER.

    The parent is the login that has created the link or the token. To end a login or a session,
    run: trimast logout ID
    """
    with open_api(target) as api:
        found: list[LoginRow] = list(api.list("/v1/logins", user=user))
    found.sort(key=lambda login: (login["user"], login["created_at_ms"] or 0))
    if as_json:
        click.echo(json.dumps(found, indent=2))
        return
    rows = [_format_row(login) for login in found]
    print_rows(rows, COLUMNS, as_json=False, empty_message="no logins")


def _format_row(login: LoginRow) -> dict[str, object]:
    row = dict(login)
    times_ms = {"created": login["created_at_ms"], "expires": login["expires_at_ms"]}
    for column, at_ms in times_ms.items():
        row[column] = None if at_ms is None else format_timestamp(at_ms)
    if login["is_current"]:
        row["kind"] = "this login"
    return row


@click.command()
@click.argument("login_id", metavar="[ID]", required=False)
@click.option("--force", is_flag=True, help="Also end the last login of the administrators.")
@click.option(
    "--local", is_flag=True, help="Only delete the files. Copies of the login remain valid."
)
@masters_options
def logout(login_id: str | None, force: bool, local: bool, target: Target) -> None:
    """End your login on the cluster, and delete its files.

    With an ID from `trimast logins`, end that login or browser session instead, such as that of a
    lost laptop. Its streams, browser sessions and unused tokens end with it. Jobs keep running.
    """
    if login_id is not None and local:
        raise InvalidUsage("pass either an ID or --local")
    masters = resolve_masters(target)
    identity = identity_of(masters)
    own_id = format_login_id(identity.key_digest)
    if login_id is not None and login_id != own_id:
        with open_api(target) as api:
            _end_other_login(api, login_id, force=force)
        return
    holder = identity.identity
    if holder.kind is not IdentityKind.USER:
        raise Failed(
            f"you have no login here, and use the certificate of {holder.kind} {holder.name}; to "
            "end the login of a user, pass its ID from: trimast logins"
        )
    if local:
        if not _delete_files(identity.directory):
            raise Failed("nothing was changed; delete that directory yourself")
        click.echo(f"deleted the files; the login stays valid until: trimast logout {own_id}")
        return
    _end_own_login(masters, identity, force=force)
    click.echo(f"logged {holder.name} out of {holder.cluster}")
    _delete_files(identity.directory)
    if any(known.name == holder.cluster and known.master_id for known in known_clusters()):
        click.echo("note: your commands now use the certificate of the master here", err=True)


def _end_login(api: ApiClient, login_id: str, *, force: bool) -> None:
    ended: EndedLogin = api.write("DELETE", f"/v1/logins/{login_id}", force=force)
    if ended["tokens"]:
        click.echo(f"unused tokens that have ended with it: {ended['tokens']}", err=True)


def _end_other_login(api: ApiClient, login_id: str, *, force: bool) -> None:
    known: dict[str, LoginRow] = {row["id"]: row for row in api.list("/v1/logins")}
    if login_id not in known:
        raise Failed(f"there is no login {login_id!r} that you can end; see: trimast logins")
    with suppress(NotFound):  # The response to an earlier attempt was lost.
        _end_login(api, login_id, force=force)
    remaining: dict[str, LoginRow] = {row["id"]: row for row in api.list("/v1/logins")}
    if login_id in remaining:
        raise Failed(f"{login_id} is still valid; try again")
    click.echo(f"ended {known[login_id]['kind']} {login_id} of {known[login_id]['user']}")
    for row in remaining.values():
        if row["parent"] == login_id:
            click.echo(
                f"note: login {row['id']} of {row['user']} has used one of its tokens, and remains",
                err=True,
            )


def _end_own_login(masters: Masters, identity: OwnIdentity, *, force: bool) -> None:
    """Return once the cluster no longer knows the login, or raise Failed."""
    login_id = format_login_id(identity.key_digest)
    try:
        with masters.api() as api:
            _end_login(api, login_id, force=force)
    except InvalidRequest as error:
        raise Failed(str(error)) from error
    except ClusterError as error:
        if isinstance(error, Denied | NotFound) and run_async(lambda: _has_ended(identity)):
            return
        raise Failed(
            f"{error}. The login may still be valid, so its files were kept. Try again, or delete "
            f"them with --local and let an administrator run: trimast logout {login_id}"
        ) from error


async def _has_ended(identity: OwnIdentity) -> bool:
    """Return whether the leader refuses the key. A refused certificate might still be renewed."""
    try:
        await renew_certificate(identity)
    except (CannotEnroll, OSError) as error:
        return isinstance(error, KeyRefused)
    return False


def _delete_files(directory: Path) -> bool:
    """Delete the directory of a login, or return False if it may hold other files of the user."""
    if not directory.is_relative_to(clusters_directory()) or directory.is_symlink():
        click.echo(f"note: {directory} is not from trimast login, and was kept", err=True)
        return False
    try:
        shutil.rmtree(directory)
    except OSError as error:
        raise Failed(f"cannot delete {directory}: {error.strerror}; delete it yourself") from error
    return True
