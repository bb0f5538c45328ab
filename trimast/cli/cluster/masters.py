"""`trimast masters`: queries each master for its role, term and log position."""

from pathlib import Path
from random import Random

import click

from protos.trimast.v1 import cluster_pb2
from trimast.auth.identity_directory import masters_in
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import LeaderMissing, run_async
from trimast.cli.leader import poll_masters
from trimast.cli.output import Row, json_option, print_rows
from trimast.net.leader_finder import LeaderFinder

COLUMNS = (
    "id",
    "state",
    "leading",
    "term",
    "epoch",
    "commit_index",
    "applied_index",
    "disk",
    "grpc",
    "http",
)


@click.command()
@masters_options
@json_option
def masters(master: str | None, directory: Path | None, timeout_s: float, as_json: bool) -> None:
    """List all masters, including unreachable ones.

    A master that is much slower than the others counts as unreachable, unless you raise --timeout.
    """
    chosen = resolve_masters(master, directory, timeout_s)
    rows = run_async(lambda: master_rows(chosen))
    print_rows(rows, COLUMNS, as_json=as_json, empty_message="no masters")
    if all(row["state"] == "unreachable" for row in rows):
        raise LeaderMissing(f"no master is reachable at {', '.join(chosen.addresses)}")


async def master_rows(masters: Masters) -> list[Row]:
    """Return rows sorted by id, unreachable masters last. An unknown id shows as the address."""
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        replies = await poll_masters(finder, masters)
    finally:
        await finder.close()
    # The most recent knowledge comes last, and wins.
    answered = sorted(filter(None, replies.values()), key=lambda r: (r.leading, r.applied_index))
    stored = {} if finder.identity is None else masters_in(finder.identity.directory)
    named = {
        each["grpc"]: cluster_pb2.MasterAddress(id=name, http=each.get("http", ""))
        for name, each in stored.items()
    }
    named |= {m.grpc: m for reply in answered for m in reply.masters if m.grpc}
    current = {m.grpc for m in answered[-1].masters} if answered else set(replies)
    # Former addresses are left out. One master may have several, such as localhost and 127.0.0.1.
    listed = [a for a, reply in replies.items() if reply is not None or a in current]
    listed.sort(key=lambda address: (replies[address] is not None, address in current))
    unique = {row["id"]: row for row in (_row(a, replies[a], named) for a in listed)}
    return sorted(unique.values(), key=lambda row: (row["state"] == "unreachable", row["id"]))


def _row(
    address: str,
    reply: cluster_pb2.GetLeaderReply | None,
    named: dict[str, cluster_pb2.MasterAddress],
) -> Row:
    known = named.get(address, cluster_pb2.MasterAddress())
    if reply is None:
        unknown = dict.fromkeys(("term", "epoch", "commit_index", "applied_index", "disk"))
        where = {"grpc": address, "http": known.http}
        return {
            "id": known.id or address,
            "state": "unreachable",
            "leading": False,
            **unknown,
            **where,
        }
    own = next((m for m in reply.masters if m.id == reply.master_id), known)
    return {
        "id": reply.master_id,
        "state": _state(reply),
        "leading": reply.leading,
        "term": reply.term,
        "epoch": reply.epoch,
        "commit_index": reply.commit_index,
        "applied_index": reply.applied_index,
        "disk": _disk(reply),
        "grpc": own.grpc or address,
        "http": own.http,
    }


def _disk(reply: cluster_pb2.GetLeaderReply) -> str | None:
    if not reply.HasField("short_of_space"):
        return None
    return "nearly full" if reply.short_of_space else "ok"


def _state(reply: cluster_pb2.GetLeaderReply) -> str:
    if reply.leading:
        return "leading"
    return "following" if reply.leader_id else "no leader"
