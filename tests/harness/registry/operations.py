"""A registry in which a framework reserves resources."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, FRAMEWORK, FRAMEWORK_INFO
from tests.harness.registry.story import Story
from trimast.framework.operations import reserve, tracked
from trimast.master.registry.cluster.agents import AdmitAgent
from trimast.master.registry.frameworks.registration import AdmitFramework
from trimast.master.registry.frameworks.reservations import ConvertResources
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.model.agent import AgentInfo
from trimast.model.ids import OperationId
from trimast.model.operation import Operation
from trimast.model.resources import Resources

HAS = Resources.of({"cpus": 4000, "disk": 100_000, "mem": 1_000_000})


def registry_with_agent() -> Story:
    registry = Story(is_strict=True)
    registry.decide(AdmitAgent(AGENT, info_with(HAS)))
    registry.decide(AdmitFramework(FRAMEWORK, FRAMEWORK_INFO))
    return registry


def convert(registry: Story, operation: Operation) -> Outcome:
    return registry.decide(ConvertResources(FRAMEWORK, AGENT, operation))


def info_with(resources: Resources) -> AgentInfo:
    return replace(AGENT_INFO, resources=resources)


OPERATION = OperationId("op-1")
RESERVE = tracked(reserve("db", cpus=1), OPERATION)


def registry_with_operation() -> Story:
    registry = registry_with_agent()
    assert convert(registry, RESERVE) == APPLIED
    return registry
