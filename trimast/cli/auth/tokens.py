"""`trimast token`: creates join tokens for machines and users."""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from trimast.cli.auth.requests import (
    change_access,
    new_token,
    new_user_token,
    read_secret,
    show_access,
)
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.machines.token_input import (
    STANDARD_INPUT,
    format_token_command,
    read_token,
    token_argument,
)
from trimast.model.access import Level
from trimast.model.identity import IdentityKind, is_name
from trimast.model.token_limits import TOKEN_ID_CHARS, TOKEN_LIMITS
from trimast.model.units import duration_ms

CommandT = TypeVar("CommandT", bound=Callable[..., Any])


resources_option = click.option(
    "--resources",
    default="",
    metavar="cpus:8;mem:16000;..",
    help="Maximum resources of each agent; it may offer no others.  [default: those of its "
    "first registration]",
)
attributes_option = click.option(
    "--attributes",
    default="",
    metavar="zone:a;..",
    help="Attributes of the agents, overriding their claims.  [default: those of their first "
    "registration]",
)


def token_options[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    for option in (
        click.option(
            "--secret-file",
            type=click.Path(path_type=Path, exists=True, dir_okay=False, allow_dash=True),
            help="Read the secret (32 hexadecimal digits) from this file instead of "
            "generating it. Use - for standard input.",
        ),
        click.option(
            "--for", "valid", default="24h", show_default=True, help="How long the token is valid."
        ),
    ):
        command = option(command)
    return command


def _uses_option(kind: IdentityKind) -> Callable[[CommandT], CommandT]:
    limits = TOKEN_LIMITS[kind]
    return click.option(
        "--uses",
        type=click.IntRange(1, limits.uses_max),
        default=limits.uses_default,
        show_default=True,
        help="How many machines can use the token.",
    )


def parse_duration(option: str, text: str) -> int:
    """Return a positive duration in milliseconds, or raise InvalidUsage."""
    try:
        parsed_ms = duration_ms(text)
    except ValueError as error:
        raise InvalidUsage(f"{option}: {error}") from error
    if not parsed_ms:
        raise InvalidUsage(f"{option}: must be longer than 0")
    return parsed_ms


@click.group()
def token() -> None:
    """Create and invalidate the tokens with which machines and users join the cluster."""


def _read_chosen_secret(secret_file: Path | None) -> bytes | None:
    """Return the secret that the user has chosen, or None if the token gets a random one."""
    if secret_file is None:
        return None
    return read_secret(secret_file)


def _create(
    masters: Masters,
    kind: IdentityKind,
    valid: str,
    *,
    name: str = "",
    level: str | None = None,
    **more: Any,
) -> None:
    """Create and print a token. For the `level` of a user, see `new_user_token`."""
    valid_ms = parse_duration("--for", valid)
    if level is None:
        created = new_token(masters, kind, name=name, valid_ms=valid_ms, **more)
    else:
        created = new_user_token(masters, name, level, valid_ms=valid_ms, **more)
    click.echo(created)
    if sys.stdout.isatty():  # Scripts expect only the token.
        command = "login" if kind is IdentityKind.USER else "join"
        click.echo(
            f"\nRun this on the other machine:\n    {format_token_command(created, command)}",
            err=True,
        )


@token.command("master")
@masters_options
@token_options
@_uses_option(IdentityKind.MASTER)
def for_masters(target: Target, valid: str, secret_file: Path | None, uses: int) -> None:
    """Create a token with which new masters join; see trimast join."""
    secret = _read_chosen_secret(secret_file)
    masters = resolve_masters(target)
    _create(masters, IdentityKind.MASTER, valid, uses=uses, secret=secret)


@token.command("agent")
@masters_options
@token_options
@_uses_option(IdentityKind.AGENT)
@resources_option
@attributes_option
def for_agents(
    target: Target, valid: str, secret_file: Path | None, uses: int, resources: str, attributes: str
) -> None:
    """Create a token with which new agents join; see trimast join."""
    secret = _read_chosen_secret(secret_file)
    masters = resolve_masters(target)
    _create(
        masters,
        IdentityKind.AGENT,
        valid,
        uses=uses,
        secret=secret,
        resources=resources,
        attributes=attributes,
    )


@token.command("user")
@click.argument("name")
@masters_options
@token_options
@_uses_option(IdentityKind.USER)
@click.option(
    "--level",
    type=click.Choice([level.value for level in Level]),
    help="Permissions, if the user has none yet. Only trimast grant changes them.",
)
@click.option(
    "--same-person",
    is_flag=True,
    help="Reuse the name of a revoked user who is returning. Nobody else can take the name, "
    "because it still owns that user's work.",
)
@click.option(
    "--login-for",
    metavar="DURATION",
    help="End each login with this token after this time, such as 90d. Renewal does not extend "
    "it.  [default: until the user is revoked]",
)
def for_user(
    name: str,
    target: Target,
    valid: str,
    secret_file: Path | None,
    uses: int,
    level: str | None,
    same_person: bool,
    login_for: str | None,
) -> None:
    """Create a login token for a user or a framework; see trimast login."""
    if not is_name(name):
        raise InvalidUsage(f"{name!r} is not a valid name: use letters, digits, '.', '_' and '-'")
    masters = resolve_masters(target)
    secret = _read_chosen_secret(secret_file)
    expiry: dict[str, Any] = {}
    if login_for is not None:
        expiry["login_ms"] = parse_duration("--login-for", login_for)
    if level is None:
        click.echo(
            f"# unless {name} has permissions already: trimast grant {name} developer", err=True
        )
    _create(
        masters,
        IdentityKind.USER,
        valid,
        level=level,
        name=name,
        uses=uses,
        secret=secret,
        is_same_person=same_person,
        **expiry,
    )


@token.command("revoke")
@token_argument
@click.option("--id", "token_id", metavar="ID", help="The token's id in `trimast access`.")
@masters_options
def revoke(given: str, token_id: str | None, target: Target) -> None:
    """Invalidate a token before it expires. It is read from standard input or a file."""
    if token_id is not None and given != STANDARD_INPUT:
        raise InvalidUsage("pass either a token or --id")
    masters = resolve_masters(target)
    if token_id is None:
        digest = read_token(given).digest.hex()
    else:
        digest = _find_digest(masters, token_id)
    change_access(masters, "DELETE", f"/v1/tokens/{digest}")


def _find_digest(masters: Masters, token_id: str) -> str:
    for token_row in show_access(masters)["tokens"]:
        digest = token_row.get("digest", "")
        if digest[:TOKEN_ID_CHARS] == token_id:
            return digest
    raise Failed(f"--id: there is no token {token_id!r}; see: trimast access")


def format_time_left(ends_at_ms: int, now_ms: int) -> str:
    """Format the remaining validity, such as 23h59m."""
    left_s = max(0, ends_at_ms - now_ms) // 1000
    return f"{left_s // 3600}h{left_s % 3600 // 60:02}m"
