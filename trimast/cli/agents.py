"""`trimast agents`: lists agents with their state and resources."""

from pathlib import Path

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.asking_leader import connect_to_leader_or_follower
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import run_async
from trimast.cli.listing import Row, json_option, print_rows
from trimast.cli.portions import portions

OPTIONAL_COLUMNS = ("gpus", "broken_gpus", "distrusted")
COLUMNS = (
    *("id", "state", "hostname", "http", "resources", "used", "tasks", "attributes", "version"),
    *OPTIONAL_COLUMNS,
)


@click.command()
@masters_options
@json_option
def agents(master: str | None, folder: Path | None, timeout_s: float, as_json: bool) -> None:
    """List agents."""
    masters = resolve_masters(master, folder, timeout_s)
    rows = run_async(lambda: agent_rows(masters))
    distrusted = [row for row in rows if row["distrusted"]]
    empty_message = "no agents; start one: trimast agent --help"
    print_rows(
        rows,
        COLUMNS,
        as_json=as_json,
        empty_message=empty_message,
        optional_columns=OPTIONAL_COLUMNS,
    )
    if distrusted and not as_json:
        agent_id = distrusted[0]["id"]
        click.echo(f"if these claims are correct, run: trimast agent trust {agent_id}", err=True)


async def agent_rows(masters: Masters, agent_id: str = "") -> list[Row]:
    """Return a row for each agent, or only for `agent_id` if it is given."""
    request = cluster_pb2.ListAgentsRequest(ask_leader=True, agent_id=agent_id)
    async with connect_to_leader_or_follower(masters) as leader:
        call = leader.ListAgents(request)
        return [
            {name: getattr(row, name) for name in COLUMNS}
            async for portion in portions(call, idle_timeout_s=masters.timeout_s)
            for row in portion.agents
            if agent_id in ("", row.id)
        ]
