"""`trimast agents` and `trimast agent ...`: list, drain, activate and remove agents."""

import sys
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Final

import click

from trimast.cli.completion import complete_agent
from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.errors import Failed, InvalidUsage, cli_errors
from trimast.cli.output import json_option, print_rows
from trimast.cli.servers import exec_module
from trimast.model.jobs.under_replication import describe_sole_copies
from trimast.model.strings import pluralize, printable
from trimast.model.times import parse_planned_time
from trimast.net.client.api_client import ABSENT_AGENT_STATES, ApiClient, quote_name
from trimast.net.client.responses import (
    AgentDetails,
    AgentRow,
    Brake,
    MachineUsage,
    Trust,
    VolumeRow,
)
from trimast.net.errors import NotFound
lazy from trimast.model.resource_kind import locate_volume
lazy from trimast.model.units import duration_ms

OPTIONAL_COLUMNS = (
    "gpus",
    "broken_gpus",
    "distrusted",
    "stall",
    "problem",
    "remedy",
    "usage",
    "disk_users",
    "no_limits_reason",
    "roles",
    "needs",
)
DISK_USERS_SHOWN = 3
COLUMNS = (
    *("id", "state", "name", "hostname", "http"),
    *("resources", "used", "tasks", "attributes", "version"),
    *OPTIONAL_COLUMNS,
)


@click.command()
@masters_options
@click.option("--state", help="Only agents in this state, such as active, stopped or unreachable.")
@click.option(
    "--label", "labels", multiple=True, metavar="KEY[=VALUE]", help="Only with this attribute."
)
@json_option
def agents(target: Target, state: str | None, labels: tuple[str, ...], as_json: bool) -> None:
    """List agents."""
    with open_api(target) as api:
        rows: list[AgentRow] = list(api.list("/v1/agents", state=state, label=labels))
    distrusted = [row for row in rows if row["distrusted"]]
    if state or labels:
        empty_message = "no agents match"
    else:
        empty_message = "no agents; add one: trimast join --help"
    drain_columns = ("drain_at_ms", "is_drained") if as_json else ("drain_at",)
    print_rows(
        [_to_cells(row, as_json=as_json) for row in rows],
        (*COLUMNS, *drain_columns),
        as_json=as_json,
        empty_message=empty_message,
        optional_columns=(*OPTIONAL_COLUMNS, "drain_at"),
    )
    if distrusted and not as_json:
        agent_id = distrusted[0]["id"]
        click.echo(f"if these claims are correct, run: trimast agent trust {agent_id}", err=True)


def _to_cells(row: AgentRow, *, as_json: bool) -> dict[str, object]:
    cells: dict[str, object] = dict(row)
    drain_at_ms = row["drain_at_ms"]
    cells["drain_at"] = _format_local_time(drain_at_ms) if drain_at_ms else ""
    if row["is_drained"] and row["state"] != "draining" and not as_json:
        cells["state"] = f"{row['state']}, drained"
    usage = row.get("usage")
    if usage and not as_json:
        cells["usage"] = _format_usage(usage)
    if row.get("problem") and not as_json:
        # The problem includes the stall, and a remedy is too long for a table.
        cells.update(stall="", remedy="see: trimast status")
    if not as_json:
        largest = (row.get("disk_users") or [])[:DISK_USERS_SHOWN]
        cells["disk_users"] = ";".join(
            f"{use['user'] or 'unknown'}:{use['used_bytes'] >> 20}" for use in largest
        )
        if len(row.get("disk_users") or []) > DISK_USERS_SHOWN:
            cells["disk_users"] = f"{cells['disk_users']};..."
    return cells


def _format_usage(usage: MachineUsage) -> str:
    """Format a measurement like the resources beside it, with sizes in MiB."""
    parts = [
        f"cpus:{usage['cpus_used']:g}",
        f"mem:{usage['memory_used_bytes'] >> 20}",
        f"disk:{usage['disk_used_bytes'] >> 20}",
    ]
    if usage["gpus_used"] is not None:
        parts.append(f"gpus:{usage['gpus_used']:g}")
    parts.append(f"cpu_wait:{usage['cpu_wait_ratio']:.0%}")
    return ";".join(parts)


@click.command()
@click.argument("agent", shell_complete=complete_agent)
@click.option(
    "--wait",
    "waits",
    is_flag=True,
    help="Wait until its tasks end, and other agents have its data.",
)
@click.option(
    "--deadline", help="End all tasks within this duration, such as 10m.  [default: never]"
)
@click.option(
    "--at", metavar="TIME", help="Begin at this local time: 18:00, 'Fri 18:00' or 2027-01-08T18:00."
)
@masters_options
def drain(agent: str, deadline: str | None, at: str | None, waits: bool, target: Target) -> None:
    """Stop scheduling tasks on an agent, and migrate its services to other agents.

    Other tasks get their stop signal one grace period before the deadline, and SIGKILL at the
    deadline. AGENT is an id, or a hostname if only one agent runs on that host. A repeated drain
    replaces the deadline, or removes it.

    With --at, the agent first goes on with the jobs whose time limit ends before then, and the
    deadline counts from then. `trimast agent activate` cancels that.
    """
    try:
        deadline_ms = None if deadline is None else duration_ms(deadline)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--deadline") from None
    request = {"deadline_ms": deadline_ms}
    outcome = "accepts no new tasks"
    if at is not None:
        at_ms = _parse_at_ms(at)
        request["at_ms"] = at_ms
        outcome = f"drains at {_format_local_time(at_ms)}"
    if deadline_ms is not None:
        outcome += f", and its tasks end within {deadline}"
    with open_api(target, waits=waits) as api:
        agent_id = _resolve(api, agent)
        api.write("POST", f"{_path(agent_id)}/drain", request)
        click.echo(f"{agent_id} {outcome}; see: trimast agents", err=True)
        if waits:
            _await_drain(api, agent_id)


DRAIN_POLL_S: Final = 0.5
"""Each copy changes the response, which costs the leader a look at all unfetched jobs."""


def _await_drain(api: ApiClient, agent_id: str) -> None:
    """Print what remains whenever it changes, and return when nothing does."""
    updates: Iterator[AgentDetails] = api.watch(_path(agent_id))
    printed = ""
    for details in updates:
        row = details["agent"]
        if not (row["is_drained"] or row["drain_at_ms"]):
            raise Failed(f"the drain is not complete: {agent_id} was activated meanwhile")
        remainder = _describe_remainder(details)
        if not remainder:
            return
        if remainder != printed:
            click.echo(printable(remainder), err=True)
            printed = remainder
        time.sleep(DRAIN_POLL_S)


def _parse_at_ms(text: str) -> int:
    now = datetime.now()  # noqa: DTZ005 (The offset of the local zone may change until then.)
    try:
        return max(0, round(1000 * parse_planned_time(text, now).timestamp()))
    except ValueError, OverflowError:
        examples = "18:00, 'Fri 18:00', 2027-01-08T18:00, or 2027-01-08T18:00-05:00 with a zone"
        message = f"{text!r} is not a valid time (examples: {examples})"
        raise click.BadParameter(message, param_hint="--at") from None


def _format_local_time(wall_ms: int) -> str:
    return datetime.fromtimestamp(wall_ms / 1000).astimezone().strftime("%a %Y-%m-%d %H:%M %Z")


def _describe_remainder(details: AgentDetails) -> str:
    """Return what a drain still waits for, or "" if it is complete."""
    if details["agent"]["drain_at_ms"]:
        return "the drain has not begun"
    if tasks := details["agent"]["tasks"]:
        return f"tasks remaining: {tasks}"
    copies = describe_sole_copies(details["results"], details["checkpoints"])
    if not copies:
        return ""
    remainder = f"waiting for another agent to hold {copies}"
    if delay := details.get("copy_delay"):
        remainder += f": {delay}"
    return f"{remainder}; the drain does not wait for fetched results or forgotten jobs"


@click.command()
@click.argument("agent", shell_complete=complete_agent)
@masters_options
def activate(agent: str, target: Target) -> None:
    """Let a drained agent accept tasks again, or cancel a planned drain."""
    with open_api(target) as api:
        agent_id = _resolve(api, agent)
        api.write("POST", f"{_path(agent_id)}/activate")
        details: AgentDetails = api.get(_path(agent_id))
    if (state := details["agent"]["state"]) == "active":
        click.echo(f"{agent_id} accepts tasks", err=True)
    else:
        click.echo(f"{agent_id} is not drained, but accepts no tasks: it is {state}", err=True)


@click.command("set")
@click.argument("agent", shell_complete=complete_agent)
@click.option("--roles", metavar="bio,bio/*,..", help="Only these roles may use it.")
@click.option(
    "--needs", type=click.Choice(["gpus", "none"]), help="Only work that asks for this may use it."
)
@masters_options
def set_rules(agent: str, roles: str | None, needs: str | None, target: Target) -> None:
    """Keep an agent for some roles, or for work that needs its GPUs.

    The value `none` removes a rule. Running tasks continue. AGENT is an id or a hostname.
    """
    changes: dict[str, object] = {}
    if roles is not None:
        changes["roles"] = [] if roles == "none" else [role.strip() for role in roles.split(",")]
    if needs is not None:
        changes["needs_gpus"] = needs == "gpus"
    if not changes:
        raise InvalidUsage("nothing to change: give --roles or --needs")
    with open_api(target) as api:
        agent_id = _resolve(api, agent)
        api.write("POST", f"{_path(agent_id)}/restrict", changes)
        details: AgentDetails = api.get(_path(agent_id))
    click.echo(f"the rules of {agent_id} are set; see: trimast agents", err=True)
    if excluded := details.get("excluded_jobs"):
        warning = "warning: these jobs have a volume there, and cannot start again"
        click.echo(printable(f"{warning}: {', '.join(excluded)}"), err=True)


@click.command()
@click.argument("agent", shell_complete=complete_agent)
@masters_options
def remove(agent: str, target: Target) -> None:
    """Remove an unreachable or stopped agent permanently.

    Its tasks are reported as gone, and job instances are rescheduled on other agents. Results and
    checkpoints that only it has are given up, and are named. Volumes of jobs must be given up
    first, with `trimast volume delete --agent`.

    Its key is revoked, so it can return only with a token. AGENT is an id or a hostname.
    """
    with open_api(target) as api:
        agent_id = _resolve(api, agent, prefers_absent=True)
        details = _find_details(api, agent_id)
        api.write("DELETE", _path(agent_id))
    click.echo(f"{agent_id} has been removed", err=True)
    if details is not None:
        _warn_about_lost_copies(details)
        _warn_about_remaining_data(details["volumes"])


def _find_details(api: ApiClient, agent_id: str) -> AgentDetails | None:
    try:
        details: AgentDetails = api.get(_path(agent_id))
    except NotFound:
        return None  # The removal reports this.
    return details


def _warn_about_lost_copies(details: AgentDetails) -> None:
    copies = describe_sole_copies(details["results"], details["checkpoints"])
    if not copies:
        return
    click.echo(printable(f"warning: no active agent has a copy of {copies}"), err=True)
    if details["results"]:
        click.echo("to compute lost results again: trimast job retry --lost NAME", err=True)


def _warn_about_remaining_data(volumes: list[VolumeRow]) -> None:
    """Name the volumes of a removed agent, since the masters forget even a pending deletion."""
    if not volumes:
        return
    click.echo(
        f"warning: the data of {pluralize(len(volumes), 'volume')} stays on its disk, also if it "
        "joins again; to get rid of it, delete these directories there:",
        err=True,
    )
    for volume in volumes:
        path = locate_volume(volume["role"], volume["id"])
        click.echo(printable(f"  WORK_DIR/volumes/{path}"), err=True)


@click.command("release-brake")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@masters_options
def release_brake(target: Target, yes: bool) -> None:
    """Confirm that the agents which are missing now are lost.

    While most agents are unresponsive, the leader suspects the network, and the brake keeps it from
    giving up on their tasks. After the release, jobs and frameworks replace those tasks. If the
    machines are in fact running, their work is done twice.
    """
    with open_api(target) as api:
        brake: Brake = api.get("/v1/brake")
    if not brake["is_engaged"]:
        click.echo("the brake is not engaged; nothing was changed", err=True)
        return
    click.echo(
        f"Agents: {brake['unresponsive']} unresponsive, {brake['connected']} connected. The tasks "
        "of the unresponsive ones will be replaced,\nalthough they may still be running.",
        err=True,
    )
    if not yes and not sys.stdin.isatty():
        raise InvalidUsage("nothing was released: confirm that these agents are lost with --yes")
    if not yes:
        click.confirm("Are these agents lost?", abort=True, err=True)
    with cli_errors(), api:
        api.write("POST", "/v1/brake/release")
    click.echo("released the brake; each agent is given up when its timeouts have passed", err=True)


@click.command()
@click.argument("agent_id", shell_complete=complete_agent)
@click.option(
    "--resources",
    default="",
    help="All that it may offer, such as cpus:8;mem:16000;disk:90000;ports:[31000-32000].",
)
@click.option("--attributes", default="", help="All its attributes, such as rack:r1;zone:a.")
@masters_options
def trust(agent_id: str, resources: str, attributes: str, target: Target) -> None:
    """Accept the resources and attributes that an agent now claims, such as after an upgrade.

    An agent with a certificate is limited to the values of its first registration. --resources and
    --attributes each replace their whole list instead, regardless of what the agent claims.
    """
    with open_api(target) as api:
        wanted = {"resources": resources, "attributes": attributes}
        trusted: Trust = api.write("POST", f"{_path(agent_id)}/trust", wanted)
    what = f"{trusted['resources']} and {trusted['attributes'] or 'no attributes'}"
    click.echo(f"{agent_id} is trusted with {printable(what)}", err=True)


def _resolve(api: ApiClient, agent: str, *, prefers_absent: bool = False) -> str:
    """Return the id of the agent with this id or host name. A host may also have former agents."""
    rows: list[AgentRow] = list(api.list("/v1/agents", name=agent))
    preferred = [row for row in rows if (row["state"] in ABSENT_AGENT_STATES) == prefers_absent]
    ids = [row["id"] for row in preferred or rows]
    if len(ids) > 1:
        raise InvalidUsage(f"{agent} has several agents; choose one: {', '.join(ids)}")
    if not ids:
        return agent
    return ids[0]


def _path(agent_id: str) -> str:
    return f"/v1/agents/{quote_name(agent_id)}"


@click.command()
@click.argument("packs", type=click.Path(exists=True, file_okay=False))
@click.argument("directory", metavar="DIR")
def unpack(packs: str, directory: str) -> None:
    """Copy results from an agent's disk, without a cluster.

    PACKS is WORK_DIR/packs/JOB. The new directory DIR gets the last attempt of each instance that
    this agent has, whether or not it has succeeded.
    """
    exec_module("trimast.agent.packs", (packs, directory))
