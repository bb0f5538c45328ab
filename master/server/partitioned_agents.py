"""Transfers leadership to a follower that more agents can reach than the leader.

Agents without a leader query all masters for it. An agent that cannot reach the named leader
reports this, and each master remembers the report for a few seconds. A leader with missing agents
queries the other masters for their counts.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import grpc.aio
import structlog

from trimast.auth.principal import Principal
from trimast.master.server.admission import Admission
from trimast.master.server.leader_check import LeaderCheck, transfer_leadership
from trimast.master.server.leadership import ActiveLeader
from trimast.model.identity import IdentityKind
from trimast.net.grpc.channel import open_channel
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.replication.health import ElectionCause

if TYPE_CHECKING:  # See `master/auth/guard.py`.
    from trimast.auth.own_identity import OwnIdentity

log = structlog.get_logger()

REPORT_TTL_S: Final = 3.0
AGENTS_MAX: Final = 20_000
CHECK_EVERY_S: Final = 2.0
QUERY_TIMEOUT_S: Final = 0.5


class PartitionedAgents:
    """The agents that have reported to this master that they cannot reach the leader.

    Each call takes constant time, because all agents may report twice a second.
    """

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._reports: dict[str, tuple[float, str]] = {}
        self._count: Counter[str] = Counter()

    def record(self, agent: str, leader_id: str) -> None:
        if agent in self._reports:
            self._forget(agent)  # Keep the reports ordered by time.
        if len(self._reports) < AGENTS_MAX:
            self._reports[agent] = self._now_s(), leader_id
            self._count[leader_id] += 1

    def count(self, leader_id: str) -> int:
        """Return the number of agents that recently could not reach this leader."""
        since_s = self._now_s() - REPORT_TTL_S
        while self._reports:
            agent = next(iter(self._reports))
            if self._reports[agent][0] > since_s:
                break
            self._forget(agent)
        return self._count[leader_id]

    def _forget(self, agent: str) -> None:
        _, leader_id = self._reports.pop(agent)
        self._count[leader_id] -= 1
        if not self._count[leader_id]:
            del self._count[leader_id]


def partitioned_agent(principal: Principal, named: str) -> str:
    """Return the agent that reports being partitioned from the leader, or "".

    These reports can move leadership. With certificates, an agent can therefore report only about
    itself, and users cannot report at all.

    Args:
        named: The agent that the request names.
    """
    if principal.kind is None or not named:
        return named
    if principal.kind is IdentityKind.AGENT:
        return principal.name
    return ""


async def transfer_when_partitioned(leader_check: LeaderCheck, admission: Admission) -> None:
    """Transfer leadership whenever more agents reach a follower. Run until cancelled.

    Two consecutive checks must find the same follower. Nothing happens on a follower, while all
    agents are connected, or while some wait their turn.
    """
    candidate = ""
    reached = 0
    while True:
        await asyncio.sleep(CHECK_EVERY_S)
        leader = leader_check.leadership.leader
        if leader is None or admission.backlog or not _has_missing_agents(leader):
            candidate = ""
            continue
        before = reached
        reached = len(leader.state.agents.link_of)
        found = await _find_better_connected(leader_check, reached)
        # While agents are reconnecting, for example after a failover, nothing is wrong.
        are_agents_returning = reached > before
        if not found or found != candidate or are_agents_returning:
            candidate = found
            continue
        outcome = await transfer_leadership(
            leader_check.replicated_log, to=found, cause=ElectionCause.CLIENTS_PARTITIONED
        )
        log.warning("agents_partitioned_from_leader", transferred_to=found, outcome=outcome.value)
        candidate = ""


def _has_missing_agents(leader: ActiveLeader) -> bool:
    """Return whether agents are missing. In a new cluster, all agents may be unable to connect."""
    agents = leader.state.agents
    is_any_missing = any(agent_id not in agents.stalled for agent_id in agents.unreachable_at_ms)
    return is_any_missing or not agents.link_of


async def _find_better_connected(leader_check: LeaderCheck, reached: int) -> str:
    """Return the master that most agents reach if their number exceeds `reached`, or else ""."""
    own_id = leader_check.directory.own_id
    others = [
        master.grpc
        for master_id, master in leader_check.directory.masters.items()
        if master_id != own_id and master.grpc
    ]
    identity = leader_check.directory.identity
    replies = await asyncio.gather(*(_query_master(address, identity) for address in others))
    counts = [(reply.partitioned_agents, reply.master_id) for reply in replies if reply is not None]
    most, master_id = max(counts, default=(0, ""))
    if most > reached:
        return master_id
    return ""


async def _query_master(
    address: str, identity: OwnIdentity | None
) -> cluster_pb2.GetLeaderReply | None:
    async with open_channel(address, identity) as channel:
        try:
            return await cluster_pb2_grpc.ClusterStub(channel).GetLeader(
                cluster_pb2.GetLeaderRequest(), timeout=QUERY_TIMEOUT_S
            )
        except grpc.aio.AioRpcError:
            return None
