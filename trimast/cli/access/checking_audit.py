"""Verifies the audit logs of all masters and the access logs of all agents."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from protos.trimast.v1 import access_pb2
from trimast.cli.access.asking_agents import AgentReplies, check_agents
from trimast.cli.access.asking_masters import fetch_members, query_masters
from trimast.cli.connecting import Masters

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
            members, lambda stub: stub.CheckAudit(request, timeout=TIMEOUT_S)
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
    bad += (f"agent {agent_id}: NOT CHECKED: {why}" for agent_id, why in results.errors.items())
    unchanged = [entries for entries, faults in results.replies.values() if not faults]
    good = f"agents: {len(unchanged)} complete and unchanged, {sum(unchanged)} entries"
    return Verdict((good,) if unchanged else (), tuple(bad))
