"""The index of the agents that are ready for tasks."""

import pytest

from tests.harness.leader.led_cluster import AGENT, ONE_CORE, TWO_CORES
from trimast.master.leader.scheduler.memory.agent_index import (
    CURSORS_MAX,
    SELECTED_MAX,
    AgentIndex,
    Capacity,
    EligibleAgents,
)
from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId
from trimast.model.jobs.info import Constraint

SMALL = Capacity(ONE_CORE, can_bridge=True, volume_roots=())
LARGE = Capacity(TWO_CORES, can_bridge=True, volume_roots=())
OTHER = AgentId("a2")


@pytest.fixture
def index() -> AgentIndex:
    index = AgentIndex()
    index.add(AGENT, SMALL, ())
    index.eligible["kind"] = EligibleAgents(0)
    index.add(OTHER, LARGE, ())
    return index


def test_a_search_finds_each_fitting_agent_once_in_the_order_of_freeing(index: AgentIndex) -> None:
    index.mark_freed(AGENT)
    assert list(index.search("all", lambda _: True)) == [OTHER, AGENT]
    assert list(index.search("one", lambda agent_id: agent_id == AGENT)) == [AGENT]
    index.remove(OTHER)
    assert list(index.search("all", lambda _: True)) == [AGENT]


def test_a_changed_agent_leaves_its_group_and_clears_the_cache(index: AgentIndex) -> None:
    index.add(AGENT, LARGE, ())
    assert list(index.groups) == [LARGE]
    assert not index.eligible
    assert not index.added


def test_only_a_limited_number_of_searches_is_remembered(index: AgentIndex) -> None:
    for key in range(CURSORS_MAX):
        list(index.search(key, lambda _: False))
    assert list(index.search(0, lambda _: True)) == [AGENT, OTHER]


def test_a_selection_follows_the_attributes_of_agents(index: AgentIndex) -> None:
    wanted = [Constraint("rack", "r1")]
    index.add(AGENT, SMALL, (Attribute("rack", "r1"),) * 2)
    assert index.select(wanted) == {AGENT: SMALL}
    index.add(AGENT, SMALL, (Attribute("rack", "r2"),))
    assert index.select(wanted) == {}


def test_only_a_rare_value_selects_agents(index: AgentIndex) -> None:
    for number in range(SELECTED_MAX + 1):
        attributes = (Attribute("os", "linux"), Attribute("host", str(number)))
        index.add(AgentId(f"h{number}"), SMALL, attributes)
    broad = [
        Constraint("os", "linux"),
        Constraint("host"),
        Constraint("host", "1", is_negated=True),
    ]
    assert index.select(broad) is None
    assert index.select([*broad, Constraint("host", "2")]) == {AgentId("h2"): SMALL}


@pytest.mark.parametrize("text", [None, "1", "3"])
@pytest.mark.parametrize("is_negated", [False, True])
def test_the_index_agrees_with_a_constraint(text: str | None, is_negated: bool) -> None:
    racks = (Attribute("rack", "2"), Attribute("rack", "1"))
    agents = {AgentId(f"a{count}"): racks[:count] for count in range(3)}
    index = AgentIndex()
    for agent_id, attributes in agents.items():
        index.add(agent_id, SMALL, racks)
        index.add(agent_id, SMALL, attributes)
    constraint = Constraint("rack", text, is_negated)
    accepted = [agent_id for agent_id in agents if constraint.accepts(agents[agent_id])]
    assert list(index.filter_matching(agents, [constraint])) == accepted
