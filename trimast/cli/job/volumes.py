"""`trimast volume`: lists and deletes the volumes of jobs."""

from typing import Final

import click

from trimast.cli.completion import complete_agent
from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.errors import InvalidUsage
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.strings import pluralize
from trimast.net.responses import JobVolumeRow

COLUMNS: Final = ("name", "instance", "user", "agent_id", "size_mib", "job", "state")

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
@masters_options
@json_option
def list_volumes(user: str, agent: str, target: Target, as_json: bool) -> None:
    """List volumes, with the agents that have their data."""
    with open_api(target) as api:
        found: list[JobVolumeRow] = list(api.list("/v1/volumes", user=user, agent_id=agent))
    rows = [_format_row(row) for row in found]
    hint = "there are no volumes; a job creates one with --volume NAME:PATH"
    print_rows(rows, COLUMNS, as_json=as_json, empty_message=hint)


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
    click.echo(f"deleted {amount}", err=True)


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


def _format_row(row: JobVolumeRow) -> Row:
    state = "free"
    if not row["is_reachable"]:
        state = "unreachable"
    elif row["task_id"]:
        state = "used"
    return {**row, "state": state}
