"""`trimast auth sso`: sets up single sign-on with OpenID Connect."""

import click

from trimast.auth.bootstrap import authority_digest
from trimast.auth.identity_directory import cluster_names_in, masters_in
from trimast.auth.paths import SIGN_ON_PATH
from trimast.cli.auth.requests import change_access, identity_of, show_access
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, cli_errors
from trimast.model.identity import IdentityKind
from trimast.model.join_token import JoinToken
from trimast.net.client.api_client import quote_name
from trimast.net.client.responses import SignOnSettings


@click.group()
def sso() -> None:
    """Let users log in through your OpenID provider, with the permissions of their groups."""


def require_sign_on(masters: Masters) -> None:
    """Raise Failed unless the cluster has the routes of single sign-on."""
    identity_of(masters)
    if "group_grants" not in show_access(masters):
        raise Failed("single sign-on needs release 2.0 on all masters; upgrade them first")


def _resolve(target: Target) -> Masters:
    masters = resolve_masters(target)
    require_sign_on(masters)
    return masters


@sso.command("set")
@click.option("--issuer", required=True, metavar="URL", help="Issuer URL of the provider.")
@click.option(
    "--client-id", required=True, metavar="ID", help="Id of the cluster there, a public client."
)
@click.option(
    "--groups-claim", default="groups", show_default=True, help="Claim with the groups of a user."
)
@click.option(
    "--name-claim",
    default="preferred_username",
    show_default=True,
    help="Claim with the name for a new user. Users must be unable to choose its value.",
)
@masters_options
def set_provider(target: Target, **settings: str) -> None:
    """Set the provider, and print the command with which all users log in.

    Then give permissions to its groups: trimast grant @GROUP developer
    """
    masters = _resolve(target)
    change_access(masters, "PUT", SIGN_ON_PATH, settings)
    _print_addresses(masters)


@sso.command()
@masters_options
def show(target: Target) -> None:
    """Show the provider, and the command with which all users log in."""
    masters = _resolve(target)
    with cli_errors(), masters.api() as api:
        settings: SignOnSettings = api.get(SIGN_ON_PATH)
    if settings["provider"] is None:
        raise Failed("this cluster has no single sign-on; see: trimast auth sso set --help")
    for name, value in settings["provider"].items():
        click.echo(f"{name}: {value}")
    _print_addresses(masters)


@sso.command()
@masters_options
def unset(target: Target) -> None:
    """Turn single sign-on off. Logins last until they expire, and jobs continue."""
    change_access(_resolve(target), "DELETE", SIGN_ON_PATH)


@sso.command()
@click.argument("user")
@click.option("--subject", required=True, help="The person's subject, from their refused login.")
@masters_options
def link(user: str, subject: str, target: Target) -> None:
    """Let a person sign on as USER, who may be new, or may have used tokens so far.

    The person gets all jobs, files and secrets of USER. From their first sign-on, their groups
    decide the permissions.
    """
    path = f"{SIGN_ON_PATH}/users/{quote_name(user)}"
    change_access(_resolve(target), "PUT", path, {"subject": subject})


def _print_addresses(masters: Masters) -> None:
    identity = identity_of(masters)
    members = [master["http"] for master in masters_in(identity.directory).values()]
    # The names still lead to the cluster when all of these masters have been replaced.
    addresses = (*cluster_names_in(identity.directory), *members)
    authority = authority_digest(identity.authorities_pem)
    address = JoinToken(IdentityKind.USER, authority, secret=b"", addresses=addresses)
    click.echo(
        f"All users log in with this command, which is no secret:\n    trimast login {address}"
    )
    click.echo("Browsers sign on at these pages. Allow them as redirect URIs at the provider:")
    for host in addresses:
        click.echo(f"    https://{host}/ui")
