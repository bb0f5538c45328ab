"""`trimast audit`: prints and verifies the audit logs of masters and agents."""

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from random import Random
from typing import Any, Final, Generic, TypeVar

import click
import grpc.aio

from protos.trimast.v1 import access_pb2, access_pb2_grpc, cluster_pb2
from trimast.cli.connection import Masters, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, run_async
from trimast.cli.leader import connect_to_leader, leader_channel, poll_masters
from trimast.cli.output import json_option
from trimast.cli.task.agent_http import open_from_agent
from trimast.model.strings import printable
from trimast.net.leader_finder import LeaderFinder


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
    directory: Path | None,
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
    masters = resolve_masters(master, directory, timeout_s)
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

    replies = await query_masters(masters, await fetch_members(masters), ask)
    of_agents = await fetch_agent_access_logs(masters, request.by, request.last)
    # Each line begins with its time.
    found = sorted(
        line for lines in (*replies.values(), *of_agents.replies.values()) for line in lines or ()
    )
    _write(found[-request.last :], as_json)
    errors = [f"{name}: no response" for name, lines in replies.items() if lines is None]
    errors += (f"agent {agent_id}: {reason}" for agent_id, reason in of_agents.errors.items())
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


THREADS: Final = 32
"""The number of concurrent requests. Each agent that is down costs a timeout."""
ReplyT = TypeVar("ReplyT")


@dataclass(frozen=True, slots=True)
class AgentReplies(Generic[ReplyT]):
    """The results of querying all agents.

    Attributes:
        replies: the replies, by agent id.
        errors: why each remaining agent did not reply, by agent id.
    """

    replies: Mapping[str, ReplyT]
    errors: Mapping[str, str]


async def fetch_agent_access_logs(
    masters: Masters, by: str, last: int
) -> AgentReplies[list[bytes]]:
    """Return the entries of all agents. See `ChainedFile.lines` for `by` and `last`."""
    return await _query_agents(
        masters, "/audit", lambda reply: reply.read().splitlines(), by=by, last=last
    )


async def check_agents(masters: Masters) -> AgentReplies[tuple[int, tuple[str, ...]]]:
    """Return each agent's number of entries and any evidence of tampering."""

    def read(reply: Any) -> tuple[int, tuple[str, ...]]:
        document = json.load(reply)
        return int(document["entries"]), tuple(map(str, document["faults"]))

    return await _query_agents(masters, "/audit/check", read)


async def _query_agents(
    masters: Masters, path: str, read: Callable[[Any], ReplyT], **query: str | int
) -> AgentReplies[ReplyT]:
    replies, errors = dict[str, ReplyT](), dict[str, str]()

    def ask(agent_id: str, http: str) -> None:
        try:
            with open_from_agent(masters.agent_at(http), path, **query) as reply:
                replies[agent_id] = read(reply)
        except (Failed, OSError, HTTPException, ValueError, KeyError) as error:
            errors[agent_id] = str(error)

    with masters.api() as api:
        rows = list(api.list("/v1/agents"))
    loop = asyncio.get_running_loop()
    with ThreadPoolExecutor(THREADS) as pool:
        await asyncio.gather(
            *(loop.run_in_executor(pool, ask, row["id"], row["http"]) for row in rows)
        )
    return AgentReplies(replies, dict(sorted(errors.items())))


Query = Callable[[access_pb2_grpc.AccessStub], Awaitable[ReplyT]]


async def fetch_members(masters: Masters) -> dict[str, cluster_pb2.Member]:
    """Return all masters by id, as the leader knows them."""
    async with connect_to_leader(masters) as leader:
        request = cluster_pb2.ListMembersRequest()
        members = (await leader.ListMembers(request, timeout=masters.timeout_s)).members
    return {each.id: each for each in members}


async def query_masters(
    masters: Masters, members: Mapping[str, cluster_pb2.Member], query: Query[ReplyT]
) -> dict[str, ReplyT | None]:
    """Return the reply of each master, or None for a master that does not respond."""
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        # The query may take long, so it is sent only to masters that are not frozen.
        polled = await poll_masters(finder, masters)
        channels = {reply.master_id: finder.channel(a) for a, reply in polled.items() if reply}
        replies = await asyncio.gather(*(_query_master(channels.get(m), query) for m in members))
    finally:
        await finder.close()
    return dict(zip(members, replies, strict=True))


async def _query_master(channel: grpc.aio.Channel | None, query: Query[ReplyT]) -> ReplyT | None:
    try:
        return None if channel is None else await query(access_pb2_grpc.AccessStub(channel))
    except grpc.aio.AioRpcError:
        return None


TIMEOUT_S: Final = 30.0
"""A master needs about a second for 100 MiB."""
Replies = Mapping[str, access_pb2.CheckAuditReply | None]


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a verification, as lines to print.

    Attributes:
        good: checks that passed.
        bad: unresponsive masters and agents, and evidence of tampering.
    """

    good: tuple[str, ...]
    bad: tuple[str, ...]


async def check_audit(masters: Masters) -> Verdict:
    members = await fetch_members(masters)

    async def ask(first_index: int, last_index: int) -> Replies:
        request = access_pb2.CheckAuditRequest(first_index=first_index, last_index=last_index)
        return await query_masters(
            masters, members, lambda stub: stub.CheckAudit(request, timeout=TIMEOUT_S)
        )

    replies = await ask(0, 0)
    common = common_range(replies)
    of_masters = verdict(replies, common, await ask(*common) if common is not None else {})
    of_agents = verdict_of_agents(await check_agents(masters))
    return Verdict(of_masters.good + of_agents.good, of_masters.bad + of_agents.bad)


def common_range(replies: Replies) -> tuple[int, int] | None:
    """Return the index range that all nonempty logs cover, or None if there is nothing to compare.

    Ranges differ because a new master starts from a snapshot, and a master may lag.
    """
    found = [reply for reply in replies.values() if reply is not None and reply.lines]
    first = max((reply.first_index for reply in found), default=0)
    last = min((reply.last_index for reply in found), default=0)
    return (first, last) if len(found) > 1 and first <= last else None


def verdict(replies: Replies, common: tuple[int, int] | None, compared: Replies) -> Verdict:
    """Evaluate the masters' replies. `compared` holds their replies for the common range."""
    good, bad = list[str](), list[str]()
    for name, reply in replies.items():
        if reply is None:
            bad.append(f"{name}: NOT CHECKED: no response")
        elif reply.faults:
            bad += (f"{name}: CHANGED: {fault}" for fault in reply.faults)
        elif reply.lines:
            where = f"log index {reply.first_index} to {reply.last_index}"
            good.append(f"{name}: complete and unchanged, {reply.lines} entries, {where}")
        else:
            good.append(f"{name}: no entries")
    masters_of: dict[bytes, list[str]] = {}
    for name, reply in compared.items():
        if reply is not None:
            masters_of.setdefault(reply.digest, []).append(name)
    groups = [", ".join(names) for names in sorted(masters_of.values(), key=len, reverse=True)]
    if common is not None and groups:
        where = f"from log index {common[0]} to {common[1]}"
        if len(groups) == 1:
            good.append(f"{groups[0]}: the same entries {where}")
        else:
            bad.append(f"DIFFERENT entries {where}: {' | '.join(groups)}")
    return Verdict(tuple(good), tuple(bad))


def verdict_of_agents(results: AgentReplies[tuple[int, tuple[str, ...]]]) -> Verdict:
    """Evaluate the agents' replies, naming only agents with errors, as there may be thousands."""
    bad = [
        f"agent {agent_id}: CHANGED: {fault}"
        for agent_id, (_, faults) in sorted(results.replies.items())
        for fault in faults
    ]
    bad += (
        f"agent {agent_id}: NOT CHECKED: {reason}" for agent_id, reason in results.errors.items()
    )
    unchanged = [entries for entries, faults in results.replies.values() if not faults]
    good = f"agents: {len(unchanged)} complete and unchanged, {sum(unchanged)} entries"
    return Verdict((good,) if unchanged else (), tuple(bad))
