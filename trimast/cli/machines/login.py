"""`trimast login`: gets a certificate with which this user can access a cluster."""

import click

from trimast.auth.authority import key_to_pem, new_key
from trimast.auth.enrollment import CannotEnroll
from trimast.auth.enrollment import join as enroll
from trimast.auth.identity_directory import write_identity
from trimast.auth.known_clusters import clusters_directory
from trimast.auth.own_identity import identity_in
from trimast.cli.errors import Failed, InvalidUsage, run_async
from trimast.cli.machines.token_input import read_token, token_argument
from trimast.model.identity import IdentityKind


@click.command()
@token_argument
def login(given: str) -> None:
    """Get a certificate for a cluster, which your commands and frameworks then use.

    An administrator creates the token: trimast token user NAME --level developer. It is read from
    standard input or a file. On a terminal, you are prompted for it.
    """
    token = read_token(given)
    if token.kind is not IdentityKind.USER:
        raise InvalidUsage("this token is for a machine: use trimast join")
    key = new_key()
    try:
        enrolled = run_async(lambda: enroll(token, key))
    except CannotEnroll as error:
        raise Failed(f"cannot log in: {error}") from error
    identity = identity_in(enrolled.certificate_pem)
    write_identity(
        clusters_directory() / identity.cluster,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        key_pem=key_to_pem(key),
        masters=enrolled.masters,
    )
    click.echo(f"logged in to {identity.cluster} as {identity.name}")
