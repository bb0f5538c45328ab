"""`trimast access`, `grant` and `account`: shows and changes who may use the cluster."""

import click

from trimast.cli.auth.requests import change_access, grant_permissions, identity_of, show_access
from trimast.cli.auth.tokens import format_time_left
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.output import json_option, print_rows
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.model.token_limits import TOKEN_ID_CHARS
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import (
    Access,
    GroupPermissions,
    KnownName,
    KnownToken,
    Permissions,
)
from trimast.net.errors import ClusterError
from trimast.process.clock import wall_ms

COLUMNS = (
    *("kind", "id", "level", "roles", "users", "priority_max"),
    *("machines", "uses_left", "valid_for", "token_id", "author", "account", "groups"),
)
NOTHING = "nothing"
SAME_ACCOUNT = "same"


@click.command()
@masters_options
@json_option
def access(target: Target, as_json: bool) -> None:
    """List machines, users, groups and tokens, with their permissions."""
    masters = resolve_masters(target)
    reply = show_access(masters)
    grants = reply["grants"]
    now_ms = reply.get("now_ms", wall_ms())
    rows = [_identity_row(identity, grants, now_ms) for identity in reply["identities"]]
    named = {
        identity["name"]
        for identity in reply["identities"]
        if identity["kind"] == IdentityKind.USER
    }
    rows += [_client_row(name, grant) for name, grant in grants.items() if name not in named]
    group_grants = reply["group_grants"]
    rows += [_group_row(name, grant) for name, grant in group_grants.items()]
    rows += [_token_row(token, now_ms) for token in reply["tokens"] if token["uses"]]
    for row in rows:
        if row["kind"] == IdentityKind.USER:
            row["account"] = reply.get("accounts", {}).get(str(row["id"]))
            groups = reply["groups"].get(str(row["id"]), [])
            row["groups"] = ", ".join(name for name in groups if name in group_grants) or None
    print_rows(
        rows, COLUMNS, as_json=as_json, empty_message="the cluster has no authority of its own"
    )


@click.command()
@click.argument("client", metavar="USER|@GROUP")
@click.argument("level", type=click.Choice([*(level.value for level in Level), NOTHING]))
@click.option("--roles", default="", metavar="team/*,..", help="Roles it may use.  [default: all]")
@click.option(
    "--users", default="", metavar="web,..", help="Unix users its tasks may run as.  [default: all]"
)
@click.option(
    "--priority-max",
    default=0,
    show_default=True,
    type=click.IntRange(0, 100),
    help="Highest priority of a developer's jobs.",
)
@click.option(
    "--account",
    type=click.Choice([SAME_ACCOUNT]),
    help="Run the tasks of each member of a group as the Unix account of the same name.",
)
@masters_options
def grant(
    client: str,
    level: str,
    roles: str,
    users: str,
    priority_max: int,
    account: str | None,
    target: Target,
) -> None:
    """Grant permissions to a user, a framework, or a group of the sign-on provider.

    A viewer sees lists and metrics. A developer also runs jobs and controls their own. An operator
    controls all jobs and the masters. An admin also manages access and backups. `nothing` removes
    all permissions.

    This replaces the user's earlier permissions, so repeat the limits that should stay. A member of
    several groups gets the union of their permissions.
    """
    group = client.removeprefix("@")
    is_group = group not in {client, ""}
    if account and not is_group:
        raise InvalidUsage(
            f"--account is for groups; for a user, run: trimast account {client} LOGIN"
        )
    masters = resolve_masters(target)
    limits = {
        "roles": _split_list(roles),
        "users": _split_list(users),
        "priority_max": priority_max,
    }
    if is_group:
        _grant_group(masters, group, level, has_same_account=bool(account), **limits)
    elif level == NOTHING:
        change_access(masters, "DELETE", f"/v1/grants/{quote_name(client)}")
    else:
        grant_permissions(masters, client, level, **limits)
        _note_unknown_user(masters, client)


def _grant_group(masters: Masters, group: str, level: str, **limits: object) -> None:
    identity_of(masters)
    reply = show_access(masters)
    path = f"/v1/group-grants/{quote_name(group)}"
    if level == NOTHING:
        if group not in reply["group_grants"]:
            raise Failed(f"the group {group!r} has no permissions; see: trimast access")
        change_access(masters, "DELETE", path)
        return
    change_access(masters, "PUT", path, {"level": level, **limits})
    memberships = reply["groups"].values()
    if memberships and not any(group in groups for groups in memberships):
        click.echo(f"note: no member of {group!r} has signed on yet; check its name", err=True)


def _note_unknown_user(masters: Masters, user: str) -> None:
    """Point out a possible typo. It is not an error, because a grant may precede its token."""
    try:
        with masters.api() as api:
            reply: Access = api.get("/v1/access")
    except ClusterError:
        return  # The grant is in effect, so the command must not fail.
    if not reply["identities"]:
        return  # The cluster has no authority of its own, so it does not know its users.
    names = {identity["name"] for identity in reply["identities"]}
    names |= {token["name"] for token in reply["tokens"]}
    if user not in names:
        click.echo(f"note: {user} has no login or token yet; see: trimast access", err=True)


@click.command()
@click.argument("user")
@click.argument("login", default="")
@click.option("--assigned", is_flag=True, help="Return to the uid that the masters have assigned.")
@masters_options
def account(user: str, login: str, assigned: bool, target: Target) -> None:
    """Run the tasks of a user as the existing Unix account LOGIN.

    USER may be role:ROLE, for shared jobs. The account must exist on all agents. Running tasks do
    not change. `trimast access` shows the account of each user.
    """
    if bool(login) == assigned:
        raise InvalidUsage("give either the name of a Unix account or --assigned")
    masters = resolve_masters(target)
    change_access(masters, "PUT", f"/v1/accounts/{quote_name(user)}", {"login": login})


def _identity_row(
    identity: KnownName, grants: dict[str, Permissions], now_ms: int
) -> dict[str, object]:
    row = _row(identity["kind"], identity["name"]) | {"machines": identity["keys"]}
    if identity["kind"] == IdentityKind.USER and identity["name"] in grants:
        row |= _permissions(grants[identity["name"]])
    if expires_at_ms := identity.get("expires_at_ms"):
        row["valid_for"] = format_time_left(expires_at_ms, now_ms)
    return row


def _token_row(token: KnownToken, now_ms: int) -> dict[str, object]:
    if token.get("is_template"):
        token_id = token["digest"][:TOKEN_ID_CHARS]
        return _row("template", f"for {token['kind']}s") | {"token_id": token_id}
    return _row("token", token["name"] or f"for {token['kind']}s") | {
        "uses_left": token["uses"],
        "valid_for": format_time_left(token["expires_at_ms"], now_ms),
        "token_id": token.get("digest", "")[:TOKEN_ID_CHARS],
        "author": token.get("author"),
    }


def _client_row(name: str, grant: Permissions) -> dict[str, object]:
    return _row("user", name) | {"machines": 0} | _permissions(grant)


def _group_row(name: str, grant: GroupPermissions) -> dict[str, object]:
    account = SAME_ACCOUNT if grant["has_same_account"] else None
    return _row("group", f"@{name}") | _permissions(grant) | {"account": account}


def _permissions(grant: Permissions) -> dict[str, object]:
    is_operator = Grant(Level(grant["level"])).is_operator
    return {
        "level": grant["level"],
        "roles": ", ".join(grant["roles"]) or "all",
        "users": ", ".join(grant["users"]) or "all",
        "priority_max": "any" if is_operator else grant["priority_max"],
    }


def _row(kind: str, name: str) -> dict[str, object]:
    return dict.fromkeys(COLUMNS) | {"kind": kind, "id": name}


def _split_list(text: str) -> tuple[str, ...]:
    return tuple(filter(None, (part.strip() for part in text.split(","))))
