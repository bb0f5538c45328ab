"""`trimast master add|remove|replace|list`: changes the set of masters."""

import asyncio
import json
from pathlib import Path
from typing import Final

import click

from protos.trimast.v1 import cluster_pb2
from trimast.cli.cluster.masters import master_rows
from trimast.cli.cluster.member_changes import change_membership
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import run_async
from trimast.cli.leader import connect_to_leader
from trimast.cli.machines.promotion import admit_waiting
from trimast.cli.output import Row, json_option, print_rows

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
def list_members(
    master: str | None, directory: Path | None, timeout_s: float, as_json: bool
) -> None:
    """List the masters, including those that are still catching up."""
    chosen = resolve_masters(master, directory, timeout_s)
    rows = run_async(lambda: _rows(chosen))
    print_rows(rows, COLUMNS, as_json=as_json, empty_message="no masters")


@click.command()
@click.argument("new", nargs=-1, required=True, metavar=f"{MEMBER_FORMAT}...")
@masters_options
@retry_timeout_option
@json_option
def add(
    new: tuple[str, ...],
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    retry_timeout_s: float,
    as_json: bool,
) -> None:
    """Add masters, such as m4=10.0.0.4:5053/10.0.0.4:5052/10.0.0.4:5050.

    First start each new master with an empty data directory: `trimast master --id m4 --peers ...`,
    listing the new and the existing masters. It becomes a voter when it has caught up.
    """
    request = cluster_pb2.ChangeMembersRequest(add=[_parse_member(text) for text in new])
    _change(
        request, resolve_masters(master, directory, timeout_s), retry_timeout_s, as_json=as_json
    )


@click.command()
@click.argument("gone", nargs=-1, required=True, metavar="ID...")
@masters_options
@retry_timeout_option
@json_option
def remove(
    gone: tuple[str, ...],
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    retry_timeout_s: float,
    as_json: bool,
) -> None:
    """Remove masters, including stopped ones or the leader. They can then be shut down.

    Masters that have joined and are waiting for an odd number of voters are promoted now.
    """
    request = cluster_pb2.ChangeMembersRequest(remove=gone)
    masters = resolve_masters(master, directory, timeout_s)
    _change(request, masters, retry_timeout_s, as_json=as_json)
    run_async(lambda: admit_waiting(masters))


@click.command()
@click.argument("gone", metavar="ID")
@click.argument("new", metavar=MEMBER_FORMAT)
@masters_options
@retry_timeout_option
@json_option
def replace(
    gone: str,
    new: str,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    retry_timeout_s: float,
    as_json: bool,
) -> None:
    """Replace a running or stopped master with a new one in a single step.

    Use the same id to move a master to another address, with an empty data directory.
    """
    member = _parse_member(new)
    removed = [] if member.id == gone else [gone]
    request = cluster_pb2.ChangeMembersRequest(add=[member], remove=removed)
    _change(
        request, resolve_masters(master, directory, timeout_s), retry_timeout_s, as_json=as_json
    )


def _parse_member(text: str) -> cluster_pb2.Member:
    master_id, equals, addresses = text.partition("=")
    parts = addresses.split("/")
    if not (master_id and equals) or len(parts) != 3:
        raise click.UsageError(
            f"{text!r} should be {MEMBER_FORMAT}, where each address is host:port"
        )
    raft, grpc_address, http = parts
    return cluster_pb2.Member(id=master_id, raft=raft, grpc=grpc_address, http=http)


def _change(
    request: cluster_pb2.ChangeMembersRequest,
    masters: Masters,
    retry_timeout_s: float,
    *,
    as_json: bool,
) -> None:
    done = run_async(lambda: change_membership(request, masters, retry_timeout_s))
    ids = [member.id for member in done.members]
    if as_json:
        print(json.dumps({"configuration": done.configuration, "members": ids}))
    else:
        print(f"the masters are {', '.join(ids)} (configuration {done.configuration})")
    gone = [name for name in request.remove if name not in ids]
    if gone:
        click.echo(f"{', '.join(gone)} can be shut down", err=True)


async def _rows(masters: Masters) -> list[Row]:
    states = {row["id"]: row["state"] for row in await asyncio.to_thread(master_rows, masters)}
    async with connect_to_leader(masters) as leader:
        reply = await leader.ListMembers(
            cluster_pb2.ListMembersRequest(), timeout=masters.timeout_s
        )
    lacks = {each.id: each.lacks if each.HasField("lacks") else None for each in reply.learners}
    rows = [_row(member, states, lacks) for member in reply.members]
    known = {member.id for member in reply.members}
    new = [cluster_pb2.Member(id=name) for name in lacks if name not in known]
    return rows + [{**_row(each, states, lacks), "votes": False} for each in new]


def _row(member: cluster_pb2.Member, states: dict[str, str], lacks: dict[str, int | None]) -> Row:
    is_learner = member.id in lacks
    return {
        "id": member.id,
        "state": "catching up" if is_learner else states.get(member.id, "unreachable"),
        "votes": not is_learner,
        "lacks": lacks.get(member.id),
        "raft": member.raft,
        "grpc": member.grpc,
        "http": member.http,
        "disk_id": member.disk_id[:8],
    }
