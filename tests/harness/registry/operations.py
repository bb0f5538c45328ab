"""A registry in which a framework reserves resources."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, FRAMEWORK, FRAMEWORK_INFO
from trimast.framework.operations import reserve, tracked
from trimast.master.registry.agents import AdmitAgent
from trimast.master.registry.apply import apply
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.frameworks import AdmitFramework
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.master.registry.reservations import ConvertResources
from trimast.master.registry.state import RegistryState
from trimast.master.server.registry_codec import command_from_bytes, command_to_bytes
from trimast.model.agent import AgentInfo
from trimast.model.ids import OperationId
from trimast.model.operation import Operation
from trimast.model.resource_kind import plain
from trimast.model.resources import Resources

HAS = Resources.of({"cpus": 4000, "disk": 100_000, "mem": 1_000_000})


class Registry:
    def __init__(self) -> None:
        self.state = RegistryState()
        self.index = 0
        info = info_with(HAS)
        self.do(AdmitAgent(AGENT, info))
        self.do(AdmitFramework(FRAMEWORK, FRAMEWORK_INFO))

    def do(self, command: Command) -> Outcome:
        self.index += 1
        entry = command_from_bytes(command_to_bytes(Entry(0, 0, command)))
        assert entry.command == command
        outcome = apply(self.state, self.index, entry)
        assert plain(self.state.total_on(AGENT)) == self.state.agents[AGENT].info.resources
        assert self.state.total_on(AGENT).covers(self.state.used_on(AGENT))
        return outcome

    def convert(self, operation: Operation) -> Outcome:
        return self.do(ConvertResources(FRAMEWORK, AGENT, operation))


def info_with(resources: Resources) -> AgentInfo:
    return replace(AGENT_INFO, resources=resources)


OPERATION = OperationId("op-1")
RESERVE = tracked(reserve("db", cpus=1), OPERATION)


def registry_with_operation() -> Registry:
    registry = Registry()
    assert registry.convert(RESERVE) == APPLIED
    return registry
