"""`trimast transfer-leader`: moves leadership to another master."""

import click

from trimast.cli.connection import Target, masters_options, open_api
from trimast.net.client.responses import Leader


@click.command("transfer-leader")
@masters_options
@click.option(
    "--to",
    default="",
    metavar="ID",
    help="Id of the next leader.  [default: the most up-to-date master]",
)
def transfer_leader(target: Target, to: str) -> None:
    """Transfer leadership to another master and wait for it. No request is lost."""
    with open_api(target) as api:
        leader: Leader = api.write("POST", "/v1/leader/transfer", {"to": to})
    click.echo(f"{leader['id']} is the leader", err=True)
