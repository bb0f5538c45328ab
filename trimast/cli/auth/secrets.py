"""`trimast secret`: sets, lists and deletes the secrets of jobs."""

import sys
import time
from base64 import b64encode
from pathlib import Path
from typing import Final

import click

from trimast.cli.completion import complete_role
from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.errors import InvalidUsage
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.jobs.secrets import VALUE_BYTES_MAX, validate_secret_name
from trimast.net.client.responses import Secret, SecretChange

COLUMNS: Final = ("name", "user", "role", "version", "set_at", "set_by")
_NO_ARGUMENT: Final = (
    "the value cannot be an argument, because other users can read command lines; type it at the"
    " prompt of `trimast secret set NAME`, pipe it in, or use --file FILE"
)

_role_option = click.option(
    "--role",
    default="",
    metavar="ROLE",
    shell_complete=complete_role,
    help="The role that owns the secret.  [default: you own it]",
)


@click.group()
def secret() -> None:
    """Manage secrets, which jobs get with --secret NAME. No command prints their values."""


@secret.command("set", context_settings={"allow_extra_args": True})
@click.argument("name")
@click.option("--file", type=click.Path(path_type=Path), help="Read the value from this file.")
@_role_option
@masters_options
def set_secret(name: str, file: Path | None, role: str, target: Target) -> None:
    """Create or replace a secret, with the value from standard input, a prompt or a file."""
    if click.get_current_context().args or "=" in name:
        raise InvalidUsage(_NO_ARGUMENT)
    path = _path_of(name)
    body = {"value": b64encode(_read_value(name, file)).decode()}
    with open_api(target) as api:
        change: SecretChange = api.write("PUT", path, body, role=role)
    click.echo(f"the secret {name} is set", err=True)
    for job in change["jobs"]:
        click.echo(f"running tasks keep the earlier value: trimast job restart {job}", err=True)


@secret.command("list")
@masters_options
@json_option
def list_secrets(target: Target, as_json: bool) -> None:
    """List your secrets and those of your roles, without their values."""
    with open_api(target) as api:
        found: list[Secret] = list(api.list("/v1/secrets"))
    rows = [_format_row(row) for row in found]
    hint = "there are no secrets; create one with: trimast secret set NAME"
    print_rows(rows, COLUMNS, as_json=as_json, empty_message=hint)


@secret.command("delete")
@click.argument("name")
@_role_option
@click.option("--user", default="", metavar="USER", help="Its owner, if you are an administrator.")
@click.option("--force", is_flag=True, help="Delete it even if unfinished jobs use it.")
@masters_options
def delete_secret(name: str, role: str, user: str, force: bool, target: Target) -> None:
    """Delete a secret. Running tasks keep its value."""
    path = _path_of(name)
    with open_api(target) as api:
        api.write("DELETE", path, role=role, user=user, force=force)
    click.echo(f"the secret {name} is deleted", err=True)


def _format_row(row: Secret) -> Row:
    set_at = time.localtime(row["set_at_ms"] / 1000)
    return {**row, "set_at": time.strftime("%Y-%m-%d %H:%M:%S", set_at)}


def _path_of(name: str) -> str:
    if error := validate_secret_name(name):
        raise InvalidUsage(f"the name {error}")
    return f"/v1/secrets/{name}"


def _read_value(name: str, file: Path | None) -> bytes:
    if file is not None and str(file) != "-":
        try:
            with file.open("rb") as source:
                value = source.read(VALUE_BYTES_MAX + 1)
        except OSError as error:
            raise InvalidUsage(f"cannot read --file: {error.strerror}") from error
    elif sys.stdin.isatty():
        value = click.prompt(f"Value of {name}", hide_input=True, err=True).encode()
    else:
        value = sys.stdin.buffer.read(VALUE_BYTES_MAX + 1)
    if not value.rstrip(b"\r\n"):
        raise InvalidUsage("the value is empty; pipe it in, or use --file FILE")
    if len(value) > VALUE_BYTES_MAX:
        raise InvalidUsage(f"the value must have at most {VALUE_BYTES_MAX} bytes")
    return value
