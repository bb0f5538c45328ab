"""`trimast volume`: lists, fetches, restores and deletes the volumes of jobs."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click

from trimast.cli.completion import complete_agent, complete_job
from trimast.cli.connection import Target, masters_options, open_api, open_jobs, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.jobs.volumes import parse_volume_id
from trimast.model.strings import pluralize
from trimast.model.units import format_iso_timestamp, format_mib
from trimast.net.client.api_client import ApiClient, quote_name
from trimast.net.client.responses import AgentDetails, JobVolumeRow
lazy from trimast.cli.job.progress import JobWatch
lazy from trimast.jobs.volumes import fetch_volume, find_consumers, find_source, plan_restore

_FIRST_COLUMNS: Final = ("name", "instance", "user", "agent_id", "size_mib")
TABLE_COLUMNS: Final = (*_FIRST_COLUMNS, "used", "files", "job", "state")
JSON_COLUMNS: Final = (
    *_FIRST_COLUMNS,
    "used_bytes",
    "used_inodes",
    "job",
    "state",
    "expires_at_ms",
)
DELETION_WAIT_S: Final = 60.0
_POLL_INTERVAL_S: Final = 0.2

_agent_option = click.option(
    "--agent",
    default="",
    metavar="ID",
    shell_complete=complete_agent,
    help="Only the volumes on this agent.",
)
_instance_option = click.option(
    "--instance",
    type=click.IntRange(0),
    default=0,
    metavar="N",
    help="The number of its instance; by default, 0.",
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

    An instance that waits for them then starts with empty ones; see also `restore`. With --agent
    and no NAMES, this selects the volumes of all users on that agent.

    A volume whose agent is away is kept under another name, until a week after the agent has
    returned, or until you delete that name too.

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
        kept = [row for row in chosen if give_up(api, row)]
    confirm_deletions(target, [row for row in chosen if row not in kept])
    if not agent and (kept or not all(row["is_reachable"] for row in chosen)):
        raise Failed(
            "the space on unreachable agents is not free yet; see: trimast volume list [--deleting]"
        )


def give_up(api: ApiClient, row: JobVolumeRow) -> bool:
    """Delete a volume, and return whether it is kept under another name."""
    path = f"/v1/volumes/{row['name']}"
    api.write("DELETE", path, instance=row["instance"], user=row["user"], fence=row["fence"])
    others: Iterator[JobVolumeRow] = api.list(
        "/v1/volumes", user=row["user"], agent_id=row["agent_id"]
    )
    for other in others:
        is_same = (other["instance"], other["fence"]) == (row["instance"], row["fence"])
        if is_same and other.get("is_given_up") and other["name"].startswith(f"{row['name']}-"):
            click.echo(
                f"gave up {_describe(row)}; its data stays until the agent returns, and for a week"
                f" after that: trimast volume fetch {other['name']} --instance {row['instance']}",
                err=True,
            )
            return True
    return False


@volume.command("fetch")
@click.argument("name")
@click.argument("out", metavar="[DIR]", type=click.Path(path_type=Path), required=False)
@_instance_option
@click.option("--user", default="", metavar="USER", help="Its owner, if that is not you.")
@masters_options
def fetch(name: str, out: Path | None, instance: int, user: str, target: Target) -> None:
    """Copy the files of a volume that no task uses to a new directory, by default NAME."""
    out = out or Path(name)
    if out.exists():
        raise InvalidUsage(f"{out} exists already; name a new directory")
    with open_jobs(target) as client:
        row = _find_volume(client.api, name, instance, user)
        if row is None:
            raise InvalidUsage("there is no such volume; see --user, and: trimast volume list")
        if not row["is_reachable"]:
            raise Failed(f"{row['agent_id']} has the data, and is unreachable; wait for its return")
        if row["task_id"]:
            raise Failed(f"{row['task_id']} may be writing to {name}; stop its job first")
        try:
            fetch_volume(client, row, out)
        except OSError as error:
            raise Failed(f"{out}: {error.strerror or error}") from None
    click.echo(f"copied {_describe(row)} to {out}", err=True)


@volume.command("restore")
@click.argument("name")
@click.option(
    "--from",
    "source",
    required=True,
    metavar="JOB",
    shell_complete=complete_job,
    help="The job whose results it gets; for a cron job, the last run that has succeeded.",
)
@_instance_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@masters_options
def restore(name: str, source: str, instance: int, yes: bool, target: Target) -> None:
    """Create a volume with the files that a job has written, such as a dump of a database.

    The jobs that have this volume are held until it is complete. If it is on a dead machine, it is
    given up, as by `delete`. The files are copied by a job, on an agent that suits the others.
    """
    masters = resolve_masters(target, waits=True)
    with cli_errors(), masters.jobs() as client:
        dump = find_source(client, source)
        row = _find_volume(client.api, name, instance, dump["owner"])
        if row is not None and row["is_reachable"]:
            raise InvalidUsage(
                f"{_describe(row)} exists; if that machine is dead, wait until it is marked"
                f" unreachable. Otherwise stop its job, and run: trimast volume delete {name}"
            )
        if row is not None and not yes:
            question = f"Give up {_describe(row)}, and start from {dump['name']}?"
            click.confirm(question, abort=True, err=True)
        consumers = find_consumers(client, name, dump["owner"])
        request = plan_restore(client, name, instance, dump, consumers)
        held = [job["name"] for job in consumers if not job["is_held"]]
        for job_name in held:
            client.control(job_name, "hold", f"until its volume {name} is restored")
        if row is not None:
            give_up(client.api, row)
        copy = client.api.write("POST", "/v1/jobs", request)["name"]
        then = "".join(f"; then run: trimast job release {job_name}" for job_name in held)
        click.echo(f"{copy} copies {dump['name']}. If you interrupt, wait for it{then}", err=True)
        if JobWatch(masters, client, copy).wait():
            raise Failed(f"{name} is incomplete; delete it, and repeat this command{then}")
        for job_name in held:
            client.control(job_name, "release")
    click.echo(f"restored volume {name} of instance {instance} from {dump['name']}", err=True)


def _find_volume(api: ApiClient, name: str, instance: int, user: str) -> JobVolumeRow | None:
    rows: Iterator[JobVolumeRow] = api.list("/v1/volumes", user=user, mine=not user)
    return next((row for row in rows if (row["name"], row["instance"]) == (name, instance)), None)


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
    else:  # Repeating the command for a dead machine must not erase what it has kept.
        chosen = [row for row in chosen if not row.get("is_given_up")]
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
    if expires_at_ms := row.get("expires_at_ms"):
        state = f"given up, until {format_iso_timestamp(expires_at_ms)}"
    elif row.get("is_given_up"):
        state = "given up"
    elif not row["is_reachable"]:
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
        "expires_at_ms": expires_at_ms,
        "used_bytes": used_bytes,
        "used_inodes": used_inodes,
        "used": "unknown" if used_bytes is None else format_mib(used_bytes),
        "files": "unknown" if used_inodes is None else used_inodes,
    }
