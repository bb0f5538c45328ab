"""`trimast handover USER --to USER`: gives the jobs of one user to another."""

import click

from trimast.cli.auth.inventory import print_inventory, read_inventory
from trimast.cli.connection import Target, masters_options, open_api, resolve_masters
from trimast.model.strings import printable
from trimast.net.client.responses import HandoverResult
from trimast.net.errors import ClusterError


@click.command()
@click.argument("user")
@click.argument("jobs", nargs=-1)
@click.option("--to", "recipient", required=True, metavar="USER", help="The new owner.")
@click.option("--role", default="", help="The new role of the jobs. With it, --to may name USER.")
@click.option(
    "--use-existing-secrets",
    is_flag=True,
    help="If the new owner has a secret of the same name, let the jobs use that one.",
)
@masters_options
def handover(
    user: str,
    jobs: tuple[str, ...],
    recipient: str,
    role: str,
    use_existing_secrets: bool,
    target: Target,
) -> None:
    """Give all unfinished jobs of USER, or the named JOBS, to another user.

    Their secrets, files, volumes, versions and output go with them. Either all jobs change their
    owner, or none does. This works before and after `trimast revoke user`.
    """
    request = {
        "user": user,
        "to": recipient,
        "jobs": jobs,
        "use_existing_secrets": use_existing_secrets,
        "role": role,
    }
    with open_api(target) as api:
        result: HandoverResult = api.write("POST", "/v1/handovers", request)
    for name in result["jobs"]:
        click.echo(f"{name} now belongs to {recipient}")
    for warning in result["warnings"]:
        click.echo(printable(f"warning: {warning}"), err=True)
    if user not in ("", recipient):  # Jobs from before the cluster had users have no owner.
        _print_rest(target, user)


def _print_rest(target: Target, user: str) -> None:
    try:
        left = read_inventory(resolve_masters(target), user)
    except ClusterError as error:
        # The handover is committed, so the exit code must not say that it has failed.
        click.echo(f"warning: cannot list what {user} still owns: {error}", err=True)
    else:
        print_inventory("left", user, left)
