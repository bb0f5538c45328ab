"""`trimast volume`: lists and deletes the volumes of jobs."""

import time
from typing import Final

import click

from trimast.cli.completion import complete_agent
from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.errors import Failed, InvalidUsage
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.jobs.volumes import parse_volume_id
from trimast.model.strings import pluralize
from trimast.model.units import format_mib
from trimast.net.client.api_client import ApiClient, quote_name
from trimast.net.client.responses import AgentDetails, JobVolumeRow

_FIRST_COLUMNS: Final = ("name", "instance", "user", "agent_id", "size_mib")
TABLE_COLUMNS: Final = (*_FIRST_COLUMNS, "used", "files", "job", "state")
JSON_COLUMNS: Final = (*_FIRST_COLUMNS, "used_bytes", "used_inodes", "job", "state")
DELETION_WAIT_S: Final = 60.0
_POLL_INTERVAL_S: Final = 0.2

_agent_option = click.option(
    "--agent",
    default="",
    metavar="ID",
    shell_complete=complete_agent,
    help="Only the volumes on this agent.",
)


@click.group()
def volume() -> None:
    """Manage the volumes that jobs get with --volume NAME:PATH."""


@volume.command("list")
@click.option("--user", default="", metavar="USER", help="Only the volumes of this user.")
@_agent_option
@click.option("--deleting", is_flag=True, help="List deleted volumes that still take space.")
@masters_options
@json_option
def list_volumes(user: str, agent: str, deleting: bool, target: Target, as_json: bool) -> None:
    """List volumes, with their real sizes and the agents that have their data."""
    with open_api(target) as api:
        found: list[JobVolumeRow] = list(
            api.list("/v1/volumes", user=user, agent_id=agent, deleting=deleting)
        )
    rows = [_format_row(row, is_deleting=deleting) for row in found]
    hint = "there are no volumes; a job creates one with --volume NAME:PATH"
    if deleting:
        hint = "no deletion is pending"
    columns = JSON_COLUMNS if as_json else TABLE_COLUMNS
    print_rows(rows, columns, as_json=as_json, empty_message=hint)


@volume.command("delete")
@click.argument("names", nargs=-1)
@click.option("--instance", type=click.IntRange(0), metavar="N", help="Only that of this instance.")
@click.option("--user", default="", metavar="USER", help="Their owner, if you are an operator.")
@_agent_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@masters_options
def delete_volumes(
    *,
    names: tuple[str, ...],
    instance: int | None,
    user: str,
    agent: str,
    yes: bool,
    target: Target,
) -> None:
    """Delete volumes and their data, or give up those of a dead machine.

    An instance that waits for them then starts with empty ones. With --agent and no NAMES, this
    selects the volumes of all users on that agent.

    The command fails unless the space is freed within a minute, or within --timeout. For an
    unreachable agent that you name with --agent, it is enough that its volumes are given up.
    """
    if not names and not agent:
        raise InvalidUsage("name a volume, or pass --agent; see: trimast volume list")
    is_mine = bool(names) and not user
    with open_api(target) as api:
        found: list[JobVolumeRow] = list(
            api.list("/v1/volumes", user=user, mine=is_mine, agent_id=agent)
        )
    chosen = _select(found, names, instance)
    for row in chosen:
        where = f"instance {row['instance']} of {row['user']} on {row['agent_id']}"
        click.echo(f"{row['name']}: {where}", err=True)
    amount = pluralize(len(chosen), "volume")
    if not yes:
        click.confirm(f"Delete {amount} with all data?", abort=True, err=True)
    with open_api(target) as api:
        for row in chosen:
            path = f"/v1/volumes/{row['name']}"
            api.write(
                "DELETE", path, instance=row["instance"], user=row["user"], fence=row["fence"]
            )
    confirm_deletions(target, chosen)
    if not agent and not all(row["is_reachable"] for row in chosen):
        raise Failed(
            "the space on unreachable agents is not free yet; see: trimast volume list --deleting"
        )


def confirm_deletions(target: Target, deleted: list[JobVolumeRow]) -> None:
    """Wait until reachable agents have freed deleted volumes, and print the outcome.

    Raises:
        Failed: Some of their data still takes space.
    """
    for row in deleted:
        if not row["is_reachable"]:
            click.echo(
                f"gave up {_describe(row)}; its data stays until the agent returns", err=True
            )
    reachable = [row for row in deleted if row["is_reachable"]]
    if not reachable:
        return
    wait_s = target.timeout_s if target.is_timeout_explicit else DELETION_WAIT_S
    deadline_s = time.monotonic() + wait_s
    with open_api(target, waits=True) as api:
        pending = _find_pending(api, reachable)
        while pending and time.monotonic() < deadline_s:
            time.sleep(_POLL_INTERVAL_S)
            pending = _find_pending(api, pending)
    if pending:
        raise Failed(
            f"the space of {', '.join(map(_describe, pending))} is not free yet; the deletion"
            " continues; see the agent's log, and: trimast volume list --deleting"
        )
    click.echo(f"deleted {pluralize(len(reachable), 'volume')}", err=True)


def _find_pending(api: ApiClient, deleted: list[JobVolumeRow]) -> list[JobVolumeRow]:
    """Return the volumes whose deletion is unconfirmed."""
    # A volume may have got another name or owner, but its instance and its fence never change.
    removing: set[tuple[str, int, int]] = set()
    for agent_id in {row["agent_id"] for row in deleted}:
        details: AgentDetails = api.get(f"/v1/agents/{quote_name(agent_id)}")
        volume_ids = [row["id"] for row in details["volumes"] if row["state"] == "removing"]
        for key, held in filter(None, map(parse_volume_id, volume_ids)):
            removing.add((agent_id, key.number, held.fence))
    return [row for row in deleted if (row["agent_id"], row["instance"], row["fence"]) in removing]


def _describe(row: JobVolumeRow) -> str:
    return f"volume {row['name']} of instance {row['instance']} on {row['agent_id']}"


def _select(
    found: list[JobVolumeRow], names: tuple[str, ...], instance: int | None
) -> list[JobVolumeRow]:
    """Return the volumes to delete. Raises InvalidUsage rather than delete only some of them."""
    chosen = [row for row in found if instance in (None, row["instance"])]
    if names:
        chosen = [row for row in chosen if row["name"] in names]
    if not chosen or set(names) - {row["name"] for row in chosen}:
        raise InvalidUsage("there is no such volume; see --user, and: trimast volume list")
    for row in chosen:
        if row["task_id"] and row["is_reachable"]:
            raise InvalidUsage(
                f"{row['task_id']} uses {row['name']}; choose another --instance, stop its job, or"
                f" wait until {row['agent_id']} is marked unreachable if it is dead"
            )
    return chosen


def _format_row(row: JobVolumeRow, *, is_deleting: bool) -> Row:
    state = "free"
    if not row["is_reachable"]:
        state = "unreachable"
    elif is_deleting:
        state = "deleting"
    elif row["task_id"]:
        state = "used"
    used_bytes = row.get("used_bytes")
    used_inodes = row.get("used_inodes")
    return {
        **row,
        "state": state,
        "used_bytes": used_bytes,
        "used_inodes": used_inodes,
        "used": "unknown" if used_bytes is None else format_mib(used_bytes),
        "files": "unknown" if used_inodes is None else used_inodes,
    }
