"""`trimast audit`: prints or verifies the audit log."""

import json
import sys
from collections.abc import Iterable
from pathlib import Path

import click

from protos.trimast.v1 import access_pb2, access_pb2_grpc
from trimast.cli.access.asking_agents import fetch_agent_access_logs
from trimast.cli.access.asking_masters import fetch_members, query_masters
from trimast.cli.access.checking_audit import check_audit
from trimast.cli.asking_leader import leader_channel
from trimast.cli.connecting import Masters, masters_options, resolve_masters
from trimast.cli.failing import Failed, InvalidUsage, run_async
from trimast.cli.listing import json_option
from trimast.model.printable import printable


@click.command()
@masters_options
@click.option("--by", default="", metavar="NAME", help="Show only entries of this user.")
@click.option(
    "--last",
    type=click.IntRange(0),
    default=100,
    show_default=True,
    help="Number of entries; 0 for all.",
)
@click.option(
    "--verify", is_flag=True, help="Verify that no entry was changed or removed on any machine."
)
@click.option(
    "--attempts",
    is_flag=True,
    help="Show denied requests, reads of other users' output, and commands run in tasks.",
)
@click.option("--launches", is_flag=True, help="Show launches and reservations by frameworks.")
@json_option
def audit(
    master: str | None,
    folder: Path | None,
    timeout_s: float,
    by: str,
    last: int,
    verify: bool,
    attempts: bool,
    launches: bool,
    as_json: bool,
) -> None:
    """Print the audit log, newest entry last.

    Every master keeps the same log, audit.jsonl, in its data directory. Each entry contains the
    digest of the previous one. --verify checks these digests on all masters and agents, and
    compares the entries of the masters; it exits with 1 if anything was changed or a machine does
    not respond. --attempts also queries all masters and agents.
    """
    if attempts and launches:
        raise InvalidUsage("choose either --attempts or --launches")
    masters = resolve_masters(master, folder, timeout_s)
    if verify:
        verdict = run_async(lambda: check_audit(masters))
        for line in verdict.good:
            print(line)
        if verdict.bad:
            raise Failed("\n".join(verdict.bad))
        return
    request = access_pb2.AuditRequest(by=by, last=last, attempts=attempts, launches=launches)
    run_async(lambda: (_print_attempts if attempts else _print)(masters, request, as_json))


async def _print(masters: Masters, request: access_pb2.AuditRequest, as_json: bool) -> None:
    async with leader_channel(masters) as channel:
        async for reply in access_pb2_grpc.AccessStub(channel).Audit(request):
            _write(reply.lines.splitlines(), as_json)
    sys.stdout.flush()


async def _print_attempts(
    masters: Masters, request: access_pb2.AuditRequest, as_json: bool
) -> None:
    """Merge the access logs, because each master and agent records only its own requests."""

    async def ask(stub: access_pb2_grpc.AccessStub) -> list[bytes]:
        return [line async for reply in stub.Audit(request) for line in reply.lines.splitlines()]

    replies = await query_masters(await fetch_members(masters), ask)
    of_agents = await fetch_agent_access_logs(masters, request.by, request.last)
    # Each line begins with its time.
    found = sorted(
        line for lines in (*replies.values(), *of_agents.replies.values()) for line in lines or ()
    )
    _write(found[-request.last :], as_json)
    errors = [f"{name}: no response" for name, lines in replies.items() if lines is None]
    errors += (f"agent {agent_id}: {why}" for agent_id, why in of_agents.errors.items())
    if errors:
        raise Failed("\n".join(errors))


def _write(lines: Iterable[bytes], as_json: bool) -> None:
    for line in lines:
        if as_json:
            sys.stdout.buffer.write(line + b"\n")
            continue
        entry = json.loads(line)
        source = f"  from {entry['from']}" if entry.get("from") else ""
        refused = f"  REFUSED: {entry['refused']}" if "refused" in entry else ""
        who = entry["by"] or ("(unknown)" if "from" in entry else "(master)")
        print(printable(f"{entry['at'][:19]}  {who}{source}  {entry['action']}{refused}"))
