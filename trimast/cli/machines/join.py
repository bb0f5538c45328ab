"""`trimast join`: makes this machine a master or an agent of a cluster."""

from pathlib import Path
from typing import Final

import click

from trimast.auth.enrollment import CannotEnroll, Enrolled, load_or_create_key
from trimast.auth.enrollment import join as enroll
from trimast.auth.identity_directory import (
    AUTHORITY_FILE,
    CERTIFICATE_FILE,
    SEAL_FILE,
    write_identity,
    write_private,
)
from trimast.auth.own_identity import OwnIdentity
from trimast.cli.errors import Failed, InvalidUsage, run_async
from trimast.cli.machines.directories import (
    AGENT_PORT,
    Machine,
    address_option,
    addresses_at,
    detect_address,
    directory_option,
    machine,
    start_option,
)
from trimast.cli.machines.promotion import admit_masters
from trimast.cli.machines.startup import start, start_command
from trimast.cli.machines.token_input import read_token, token_argument
from trimast.model.identity import IdentityKind
from trimast.model.join_token import JoinToken

SANDBOX_BYTES_MAX: Final = 10 * 1024**3
"""The sandbox size limit, so that users of a shared machine do not fill its disk by accident."""


@click.command()
@token_argument
@address_option
@directory_option
@start_option
@click.option(
    "--replace",
    "replaced",
    metavar="ID",
    default="",
    help="Replace a master whose machine or disk is lost, such as m3.",
)
def join(
    given: str, address: str | None, directory: Path | None, starts: bool, replaced: str
) -> None:
    """Add this machine to a cluster as a master or an agent, depending on the token.

    The token is read from standard input or a file. On a terminal, you are prompted for it.
    """
    token = read_token(given)
    if token.kind is IdentityKind.USER:
        raise InvalidUsage("this token is for a user: use trimast login")
    if replaced and (token.kind is not IdentityKind.MASTER or not starts):
        raise InvalidUsage(
            "--replace needs a token for masters, and cannot be used with --no-start"
        )
    here = machine(directory, token.kind)
    host = address or detect_address(token.addresses[0].rpartition(":")[0].strip("[]"))
    if not (here.identity / CERTIFICATE_FILE).exists():
        _enroll(here, token, host)
    own = OwnIdentity(here.identity)
    if not starts:
        click.echo(f"{own.identity.name} has its certificate; start it: {start_command(here)}")
        return
    start(here)
    if token.kind is IdentityKind.AGENT:
        click.echo(f"agent {own.identity.name} runs tasks at {host}")
        return
    run_async(lambda: admit_masters(own, replaced))


def _enroll(here: Machine, token: JoinToken, host: str) -> None:
    """Exchange the token for a certificate, and write the settings."""
    key = load_or_create_key(here.identity)
    where = addresses_at(host)
    addresses = "/".join(where.values()) if token.kind is IdentityKind.MASTER else ""
    try:
        enrolled = run_async(lambda: enroll(token, key, addresses=addresses))
    except CannotEnroll as error:
        raise Failed(f"cannot join: {error}") from error
    _write(here, enrolled)
    identity = OwnIdentity(here.identity).identity
    if token.kind is IdentityKind.MASTER:
        masters = {**enrolled.masters, identity.name: where}
        here.write_master_settings(identity.cluster, identity.name, masters)
        return
    here.write_settings(
        {
            "masters": [master["grpc"] for master in enrolled.masters.values()],
            "work_dir": str(here.data),
            "identity": str(here.identity),
            "http_host": host,
            "http_port": AGENT_PORT,
            "hostname": host,
            "ready_file": str(here.ready_file),
            "sandbox_bytes_max": SANDBOX_BYTES_MAX,
        }
    )


def _write(here: Machine, enrolled: Enrolled) -> None:
    if enrolled.registry_key:
        write_private(here.identity / SEAL_FILE, enrolled.registry_key)
        write_private(here.identity / AUTHORITY_FILE, enrolled.authority)
    write_identity(
        here.identity,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        masters=enrolled.masters,
    )
