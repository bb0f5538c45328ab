"""`trimast master add|remove|replace|list`: changes the set of masters."""

import json
from collections.abc import Sequence
from typing import Final

import click

from trimast.cli.cluster.autopilot import fetch_autopilot
from trimast.cli.cluster.masters import master_rows
from trimast.cli.cluster.member_changes import Member, change_membership, parse_member
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import cli_errors
from trimast.cli.output import Row, json_option, print_rows
from trimast.model.strings import is_countable_lag
from trimast.net.client.responses import Membership

COLUMNS: Final = ("id", "state", "votes", "lacks", "raft", "grpc", "http", "disk_id")
MEMBER_FORMAT: Final = "ID=RAFT/GRPC/HTTP"

retry_timeout_option = click.option(
    "--retry-timeout",
    "retry_timeout_s",
    type=click.FloatRange(min=1),
    default=120.0,
    show_default=True,
    metavar="SECONDS",
    help="Total timeout, including leader changes.",
)


@click.command("list")
@masters_options
@json_option
def list_members(target: Target, as_json: bool) -> None:
    """List the masters, including spares and those that are still catching up."""
    # Polling a frozen master may take the whole timeout, and another request follows.
    chosen = resolve_masters(target, waits=True)
    with cli_errors():
        rows = _rows(chosen)
    print_rows(rows, COLUMNS, as_json=as_json, empty_message="no masters")


@click.command()
@click.argument("new", nargs=-1, required=True, metavar=f"{MEMBER_FORMAT}...")
@masters_options
@retry_timeout_option
@json_option
def add(new: tuple[str, ...], target: Target, retry_timeout_s: float, as_json: bool) -> None:
    """Add masters, such as m4=10.0.0.4:5053/10.0.0.4:5052/10.0.0.4:5050.

    First start each new master with an empty data directory: `trimast master --id m4 --peers ...`,
    listing the new and the existing masters. It becomes a voter when it has caught up.
    """
    added = [_parse_member(text) for text in new]
    _change(
        resolve_masters(target, waits=True),
        retry_timeout_s,
        added,
        (),
        as_json,
    )


@click.command()
@click.argument("gone", nargs=-1, required=True, metavar="ID...")
@masters_options
@retry_timeout_option
@json_option
def remove(gone: tuple[str, ...], target: Target, retry_timeout_s: float, as_json: bool) -> None:
    """Remove masters, including stopped ones or the leader. They can then be shut down.

    A removed master is no spare either. A healthy spare gets its vote in the same step.
    """
    masters = resolve_masters(target, waits=True)
    _change(masters, retry_timeout_s, (), gone, as_json)


@click.command()
@click.argument("gone", metavar="ID")
@click.argument("new", metavar=MEMBER_FORMAT)
@masters_options
@retry_timeout_option
@json_option
def replace(gone: str, new: str, target: Target, retry_timeout_s: float, as_json: bool) -> None:
    """Replace a running or stopped master with a new one in a single step.

    Use the same id to move a master to another address, with an empty data directory.
    """
    member = _parse_member(new)
    removed = [] if member["id"] == gone else [gone]
    masters = resolve_masters(target, waits=True)
    _change(masters, retry_timeout_s, [member], removed, as_json)


def _parse_member(text: str) -> Member:
    master_id, _, addresses = text.partition("=")
    if not master_id or addresses.count("/") != 2:
        raise click.UsageError(
            f"{text!r} should be {MEMBER_FORMAT}, where each address is host:port"
        )
    return parse_member(master_id, addresses)


def _change(
    masters: Masters,
    timeout_s: float,
    added: Sequence[Member],
    removed: Sequence[str],
    as_json: bool,
) -> None:
    with cli_errors():
        done = change_membership(masters, timeout_s, add=added, remove=removed)
    ids = [member["id"] for member in done["members"]]
    if as_json:
        print(json.dumps({"configuration": done["configuration"], "members": ids}))
    else:
        print(f"the masters are {', '.join(ids)} (configuration {done['configuration']})")
    gone = [name for name in removed if name not in ids]
    if gone:
        click.echo(f"{', '.join(gone)} can be shut down", err=True)


def _rows(masters: Masters) -> list[Row]:
    states = {row["id"]: row["state"] for row in master_rows(masters)}
    with masters.api() as api:
        membership: Membership = api.get("/v1/masters")
    lags = membership["learners"]
    states |= dict.fromkeys(lags, "catching up")
    members = {member["id"]: member for member in membership["members"]}
    spares = {spare["id"]: spare for spare in membership.get("spares", ())}
    rows: list[Row] = []
    for name in dict.fromkeys([*members, *lags]):
        row: dict[str, object] = dict.fromkeys(COLUMNS, "")
        row.update(spares.get(name, {}))
        if name in members:
            row.update(members[name])
            row["disk_id"] = members[name]["disk_id"][:8]
        row["id"] = name
        row["state"] = states.get(name, "unreachable")
        row["votes"] = name not in lags
        lag = lags.get(name)
        row["lacks"] = None
        if lag is not None and is_countable_lag(lag):
            row["lacks"] = lag
        rows.append(row)
    status = fetch_autopilot(masters)
    if status is None:
        return rows
    for master in status["masters"]:
        is_running = master["condition"] not in {"unreachable", "stopped"}
        if is_running and master["id"] not in {*members, *lags}:
            row = dict.fromkeys(COLUMNS, "")
            row.update(spares.get(master["id"], {}))
            row.update(id=master["id"], state="spare", votes=False, lacks=None)
            rows.append(row)
    return rows
