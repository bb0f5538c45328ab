"""`trimast login`: gets a certificate with which this user can access a cluster."""

import click

from trimast.cli.failing import Failed, InvalidUsage, run_async
from trimast.cli.machines.given_token import read_token, token_argument
from trimast.edge.tls.authority import key_to_pem, new_key
from trimast.edge.tls.enrolling import CannotEnroll
from trimast.edge.tls.enrolling import join as enroll
from trimast.edge.tls.identity_folder import write_identity
from trimast.edge.tls.known_clusters import clusters_folder
from trimast.edge.tls.own_identity import identity_in
from trimast.model.identity import IdentityKind


@click.command()
@token_argument
def login(given: str) -> None:
    """Get a certificate for a cluster, which your commands and frameworks then use.

    An administrator creates the token: trimast token client NAME --level developer. It is read from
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
        clusters_folder() / identity.cluster,
        authorities_pem=enrolled.authorities_pem,
        certificate_pem=enrolled.certificate_pem,
        key_pem=key_to_pem(key),
        masters=enrolled.masters,
    )
    click.echo(f"logged in to {identity.cluster} as {identity.name}")
