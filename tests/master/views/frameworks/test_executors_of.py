"""Offers name the executors that their framework has on the agent."""

from tests.harness.leader.led_cluster import AGENT, FRAMEWORK
from trimast.master.registry.records import AgentExecutorKey
from trimast.master.views.frameworks.executors_of import executors_of
from trimast.model.ids import AgentId, ExecutorId, FrameworkId


def test_executors_of_one_framework_are_found_by_agent() -> None:
    live = [
        (AGENT, FRAMEWORK, ExecutorId("a")),
        (AGENT, FRAMEWORK, ExecutorId("b")),
        (AGENT, FrameworkId("other"), ExecutorId("c")),
        (AgentId("a2"), FRAMEWORK, ExecutorId("a")),
    ]
    assert executors_of(FRAMEWORK, map(AgentExecutorKey._make, live)) == {
        AGENT: ["a", "b"],
        AgentId("a2"): ["a"],
    }
