"""`trimast offers`: lists outstanding offers."""

from pathlib import Path

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.asking_leader import connect_to_leader_or_follower
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import run_async
from trimast.cli.listing import Row, json_option, print_rows

COLUMNS = ("id", "state", "framework_id", "agent_id", "resources")


@click.command()
@masters_options
@json_option
def offers(master: str | None, folder: Path | None, timeout_s: float, as_json: bool) -> None:
    """List offers that have been neither accepted nor declined."""
    masters = resolve_masters(master, folder, timeout_s)
    rows = run_async(lambda: offer_rows(masters))
    print_rows(rows, COLUMNS, as_json=as_json, empty_message="no outstanding offers")


async def offer_rows(masters: Masters) -> list[Row]:
    async with connect_to_leader_or_follower(masters) as leader:
        reply = await leader.ListOffers(
            cluster_pb2.ListOffersRequest(ask_leader=True), timeout=masters.timeout_s
        )
    return [{name: getattr(row, name) for name in COLUMNS} for row in reply.offers]
