"""Hands leadership to a follower that more agents can reach than the leader.

Agents without a leader ask all masters for it. If they cannot reach the one that is named, they say
so, and each master remembers that for a few seconds. A leader that misses agents asks the other
masters for these counts.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import grpc.aio
import structlog

from master.edge.handing_over import hand_over
from master.edge.leader_check import LeaderCheck
from master.edge.leadership import ActiveLeader
from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.edge.access.principal import Principal
from trimast.edge.grpc_channel import open_channel
from trimast.model.identity import IdentityKind

if TYPE_CHECKING:  # See `access/guarding.py`.
    from trimast.edge.tls.own_identity import OwnIdentity

log = structlog.get_logger()

REMEMBERED_S: Final = 3.0
AGENTS_MAX: Final = 20_000
CHECK_EVERY_S: Final = 2.0
CHECKS_MIN: Final = 1
"""Number of consecutive checks that must find the same better follower."""
ASK_TIMEOUT_S: Final = 0.5


class CutOffAgents:
    """Agents that reported to this master that they cannot reach the leader.

    Constant cost per call, since all agents may report twice a second.
    """

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._told: dict[str, tuple[float, str]] = {}
        self._count: Counter[str] = Counter()

    def note(self, agent: str, leader_id: str) -> None:
        if agent in self._told:
            self._forget(agent)  # Keeps the order by time.
        if len(self._told) < AGENTS_MAX:
            self._told[agent] = self._now_s(), leader_id
            self._count[leader_id] += 1

    def count(self, leader_id: str) -> int:
        """Number of agents that recently could not reach this leader."""
        since_s = self._now_s() - REMEMBERED_S
        while self._told:
            agent = next(iter(self._told))
            if self._told[agent][0] > since_s:
                break
            self._forget(agent)
        return self._count[leader_id]

    def _forget(self, agent: str) -> None:
        _, leader_id = self._told.pop(agent)
        self._count[leader_id] -= 1
        if not self._count[leader_id]:
            del self._count[leader_id]


def partitioned_agent(principal: Principal, named: str) -> str:
    """The agent that reports that it is cut off; "" if none does.

    Leadership follows these reports. So with certificates each agent reports only about itself, and
    clients cannot report at all.

    Args:
        named: in the message.
    """
    if principal.kind is None or not named:
        return named
    return principal.name if principal.kind is IdentityKind.AGENT else ""


async def hand_over_when_cut_off(leader_check: LeaderCheck) -> None:
    """Runs until cancelled. Does nothing on followers, or while all agents are connected."""
    better, checks, reached = "", 0, 0
    while True:
        await asyncio.sleep(CHECK_EVERY_S)
        leader = leader_check.leadership.leader
        if leader is None or not _misses_agents(leader):
            checks = 0
            continue
        before, reached = reached, len(leader.state.agents.link_of)
        found = await _better_placed(leader_check, reached)
        # While agents are reconnecting, for example after a failover, nothing is wrong.
        checks = checks + 1 if found and found == better and reached <= before else 0
        better = found
        if checks >= CHECKS_MIN:
            outcome = await hand_over(leader_check.replicated_log, to=better)
            log.warning("agents_cut_off_from_leader", handed_to=better, outcome=outcome.value)
            checks = 0


def _misses_agents(leader: ActiveLeader) -> bool:
    """A new cluster knows no agents: all of them may be unable to connect."""
    agents = leader.state.agents
    return bool(agents.lost_at_ms) or not agents.link_of


async def _better_placed(leader_check: LeaderCheck, reached: int) -> str:
    """The master that most agents reach, if there are more than `reached`; otherwise ""."""
    own_id = leader_check.directory.own_id
    others = [
        m.grpc for id_, m in leader_check.directory.masters.items() if id_ != own_id and m.grpc
    ]
    identity = leader_check.directory.identity
    replies = await asyncio.gather(*(_ask(address, identity) for address in others))
    counts = [(reply.partitioned_agents, reply.master_id) for reply in replies if reply is not None]
    most, master_id = max(counts, default=(0, ""))
    return master_id if most > reached else ""


async def _ask(address: str, identity: "OwnIdentity | None") -> cluster_pb2.GetLeaderReply | None:
    async with open_channel(address, identity) as channel:
        try:
            return await cluster_pb2_grpc.ClusterStub(channel).GetLeader(
                cluster_pb2.GetLeaderRequest(), timeout=ASK_TIMEOUT_S
            )
        except grpc.aio.AioRpcError:
            return None
