"""The options with which an operator supplies an intermediate CA."""

from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from trimast.auth.authority import DAYS, Authority, NoAuthority
from trimast.auth.intermediate import import_authority
from trimast.cli.errors import InvalidUsage
from trimast.model.identity import IdentityKind

_FILE = click.Path(path_type=Path, dir_okay=False)


def ca_options[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    """Add `--ca-cert` and `--ca-key` to a command."""
    certificate = click.option(
        "--ca-cert",
        type=_FILE,
        help="PEM file with your own intermediate CA and the chain of its issuers.",
    )
    key = click.option("--ca-key", type=_FILE, help="PEM file with the unencrypted key of that CA.")
    return certificate(key(command))


def read_ca_files(
    ca_cert: Path | None, ca_key: Path | None, *, generate: bool = False
) -> tuple[bytes, bytes] | None:
    """Return the chain and the key, or None without these options. Raises InvalidUsage."""
    if ca_cert is None and ca_key is None:
        return None
    if ca_cert is None or ca_key is None:
        raise InvalidUsage("--ca-cert and --ca-key must be used together")
    if generate:
        raise InvalidUsage("--generate and --ca-cert cannot be combined")
    try:
        return ca_cert.read_bytes(), ca_key.read_bytes()
    except OSError as error:
        raise InvalidUsage(f"{error.filename} cannot be read: {error.strerror}") from error


def load_ca(cluster: str, ca_cert: Path | None, ca_key: Path | None) -> Authority | None:
    """Return the operator's CA, or None without these options. Raises InvalidUsage."""
    files = read_ca_files(ca_cert, ca_key)
    if files is None:
        return None
    now = datetime.now(UTC)
    try:
        authority = import_authority(cluster, *files, now=now)
    except NoAuthority as error:
        raise InvalidUsage(f"cannot use the CA in {ca_cert} and {ca_key}: {error}") from error
    if (authority.not_after - now).days < DAYS[IdentityKind.MASTER]:
        click.echo(
            f"warning: this CA expires at {authority.not_after:%Y-%m-%d %H:%M} UTC, and the "
            "cluster then stops. Replace it before that: trimast tls rotate --ca-cert FILE "
            "--ca-key FILE",
            err=True,
        )
    return authority


generate_option = click.option(
    "--generate", is_flag=True, help="Replace your own CA by one that the cluster creates."
)


def describe_next_ca(files: tuple[bytes, bytes] | None, *, generate: bool) -> dict[str, object]:
    """Return the `NextAuthority` of the HTTP API."""
    if files is None:
        return {"generate": generate}
    chain, key = (pem.decode(errors="replace") for pem in files)
    return {"chain": chain, "key": key}
