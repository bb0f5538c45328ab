"""`trimast transfer-leader`: moves leadership to another master."""

from pathlib import Path

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import run_async
from trimast.cli.leader import connect_to_leader


@click.command("transfer-leader")
@masters_options
@click.option(
    "--to",
    default="",
    metavar="ID",
    help="Id of the next leader.  [default: the most up-to-date master]",
)
def transfer_leader(master: str | None, directory: Path | None, timeout_s: float, to: str) -> None:
    """Transfer leadership to another master and wait for it. No request is lost."""
    masters = resolve_masters(master, directory, timeout_s)
    leader_id = run_async(lambda: _transfer(masters, to))
    click.echo(f"{leader_id} is the leader", err=True)


async def _transfer(masters: Masters, to: str) -> str:
    request = cluster_pb2.TransferLeadershipRequest(to=to)
    async with connect_to_leader(masters) as leader:
        reply = await leader.TransferLeadership(request, timeout=masters.timeout_s)
    return reply.leader_id
