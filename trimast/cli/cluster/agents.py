"""`trimast agents` and `trimast agent ...`: list, drain, activate and remove agents."""

import time
from pathlib import Path
from typing import Final

import click

from protos.trimast.v1 import cluster_pb2, jobs_pb2
from trimast.cli.completion import complete_agent
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import InvalidUsage, run_async
from trimast.cli.leader import connect_to_leader_or_follower, job_client
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.strings import printable
from trimast.model.units import duration_ms
from trimast.net.grpc_channel import batches

OPTIONAL_COLUMNS = ("gpus", "broken_gpus", "distrusted")
COLUMNS = (
    *("id", "state", "hostname", "http", "resources", "used", "tasks", "attributes", "version"),
    *OPTIONAL_COLUMNS,
)


@click.command()
@masters_options
@json_option
def agents(master: str | None, directory: Path | None, timeout_s: float, as_json: bool) -> None:
    """List agents."""
    masters = resolve_masters(master, directory, timeout_s)
    rows = run_async(lambda: agent_rows(masters))
    distrusted = [row for row in rows if row["distrusted"]]
    empty_message = "no agents; add one: trimast join --help"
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
            async for batch in batches(call, idle_timeout_s=masters.timeout_s)
            for row in batch.agents
            if agent_id in ("", row.id)
        ]


POLL_S: Final = 1.0


@click.command()
@click.argument("agent", shell_complete=complete_agent)
@click.option("--wait", "waits", is_flag=True, help="Wait until the agent has no tasks left.")
@click.option(
    "--deadline", help="Kill remaining tasks after this duration, such as 10m.  [default: never]"
)
@masters_options
def drain(
    agent: str,
    deadline: str | None,
    waits: bool,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
) -> None:
    """Stop scheduling tasks on an agent, and migrate its services to other agents.

    Other tasks run until they finish or the deadline passes. AGENT is an id, or a hostname if only
    one agent runs on that host.
    """
    try:
        deadline_ms = None if deadline is None else duration_ms(deadline)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--deadline") from None
    masters = resolve_masters(master, directory, timeout_s)
    agent_id = _drain(masters, agent, activate=False, deadline_ms=deadline_ms)
    click.echo(f"{agent_id} accepts no new tasks; see: trimast agents", err=True)
    while waits and (tasks := _count_tasks(masters, agent_id)):
        click.echo(f"tasks remaining: {tasks}", err=True)
        time.sleep(POLL_S)


@click.command()
@click.argument("agent", shell_complete=complete_agent)
@masters_options
def activate(agent: str, master: str | None, directory: Path | None, timeout_s: float) -> None:
    """Let a drained agent accept tasks again."""
    masters = resolve_masters(master, directory, timeout_s)
    agent_id = _drain(masters, agent, activate=True, deadline_ms=None)
    click.echo(f"{agent_id} accepts tasks", err=True)


@click.command()
@click.argument("agent_id", shell_complete=complete_agent)
@masters_options
def remove(agent_id: str, master: str | None, directory: Path | None, timeout_s: float) -> None:
    """Remove an unreachable agent permanently.

    Its tasks are reported as gone, and job instances are rescheduled on other agents.
    """
    masters = resolve_masters(master, directory, timeout_s)

    async def send() -> None:
        async with job_client(masters) as client:
            await client.remove_agent(agent_id)

    run_async(send)
    click.echo(f"{agent_id} has been removed", err=True)


@click.command()
@click.argument("agent_id", shell_complete=complete_agent)
@click.option(
    "--resources", default="", help="Maximum resources it may offer, such as cpus:8;mem:16000."
)
@click.option("--attributes", default="", help="Its attributes, such as rack:r1;zone:a.")
@masters_options
def trust(
    agent_id: str,
    resources: str,
    attributes: str,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
) -> None:
    """Accept the resources and attributes that an agent now claims, such as after an upgrade.

    An agent with a certificate is limited to the values of its first registration. With --resources
    or --attributes, only the given values change, regardless of what the agent claims.
    """
    masters = resolve_masters(master, directory, timeout_s)

    async def send() -> jobs_pb2.TrustAgentReply:
        async with job_client(masters) as client:
            return await client.trust_agent(agent_id, resources, attributes)

    trusted = run_async(send)
    what = f"{trusted.resources} and {trusted.attributes or 'no attributes'}"
    click.echo(f"{agent_id} is trusted with {printable(what)}", err=True)


def _drain(masters: Masters, agent: str, *, activate: bool, deadline_ms: int | None) -> str:
    """Drain or activate an agent, and return its id."""
    rows = run_async(lambda: agent_rows(masters))
    named = [
        row["id"] for row in rows if row["hostname"] == agent and row["state"] != "unreachable"
    ]
    if len(named) > 1:
        raise InvalidUsage(f"{agent} has several agents; choose one: {', '.join(named)}")
    agent_id = named[0] if named else agent

    async def send() -> None:
        async with job_client(masters) as client:
            await client.drain(agent_id, activate=activate, deadline_ms=deadline_ms)

    run_async(send)
    return agent_id


def _count_tasks(masters: Masters, agent_id: str) -> int:
    rows = run_async(lambda: agent_rows(masters, agent_id))
    return sum(row["tasks"] for row in rows)
