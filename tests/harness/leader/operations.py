"""A leader with a framework or an operator that reserves resources."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT_INFO, FRAMEWORK_INFO, STREAM, LedCluster
from trimast.framework.operations import reserve, tracked
from trimast.master.leader.effects import LeaderEffect, SendOperationUpdate
from trimast.master.leader.events import OffersAccepted
from trimast.model.ids import OperationId
from trimast.model.operation import Operation, OperationUpdate
from trimast.model.resources import Resources
from trimast.model.task import TaskInfo

HAS = Resources.of({"cpus": 2000, "mem": 512_000, "disk": 100_000})
INFO = replace(AGENT_INFO, resources=HAS)
DATABASE = replace(FRAMEWORK_INFO, roles=("db",))


def a_cluster() -> LedCluster:
    cluster = LedCluster()
    cluster.agent_connects(info=INFO)
    cluster.framework_subscribes(info=DATABASE)
    return cluster


def accepted(cluster: LedCluster, *steps: Operation | TaskInfo) -> OffersAccepted:
    offers = [opened.offer_id for opened in cluster.offers_within(1000)]
    return OffersAccepted(STREAM, tuple(offers), steps, refuse_ms=0)


OPERATION = OperationId("op-1")
RESERVE = tracked(reserve("db", cpus=1), OPERATION)


def told(effects: list[LeaderEffect]) -> list[OperationUpdate]:
    return [effect.update for effect in effects if isinstance(effect, SendOperationUpdate)]


def reserved() -> tuple[LedCluster, OperationUpdate]:
    cluster = a_cluster()
    [update] = told(cluster.feed(accepted(cluster, RESERVE)))
    return cluster, update
