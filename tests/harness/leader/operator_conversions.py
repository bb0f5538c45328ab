"""Asks a leader to reserve resources, as an operator does."""

from tests.harness.leader.led_cluster import AGENT, LedCluster
from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.events import ConversionRequested
from trimast.model.ids import AgentId
from trimast.model.operation import Operation, OperationKind
from trimast.model.resources import Resources

REQUEST = 7
RESERVED = Resources.of({"cpus(db)": 1_000, "mem(db)": 64_000})


def ask(
    cluster: LedCluster,
    kind: OperationKind,
    resources: Resources = RESERVED,
    agent_id: AgentId = AGENT,
) -> list[LeaderEffect]:
    return cluster.feed(ConversionRequested(REQUEST, agent_id, Operation(kind, resources)))
