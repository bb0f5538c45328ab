"""The derived properties of the records of agents and restores."""

import pytest

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, FRAMEWORK, a_task
from trimast.master.registry.cluster.agent_lifecycle import AgentPhase
from trimast.master.registry.records import (
    AgentRecord,
    AgentState,
    Drain,
    RestoreRecord,
    TaskRecord,
    unreachable_since_ms,
)


@pytest.mark.parametrize(
    ("state", "drain", "expected"),
    [
        (AgentState.UNREACHABLE, Drain(None), True),
        (AgentState.UNREACHABLE, None, False),
        (AgentState.ACTIVE, Drain(None), False),
    ],
)
def test_an_agent_is_retired_if_it_is_drained_and_unreachable(
    state: AgentState, drain: Drain | None, expected: bool
) -> None:
    assert (
        AgentRecord(AGENT, AGENT_INFO, state, 0, 0, drain).phase is AgentPhase.RETIRED
    ) is expected


def test_a_forgotten_agent_has_no_time_of_loss() -> None:
    assert unreachable_since_ms(None) == 0


def test_a_restore_protects_only_the_tasks_of_the_backup() -> None:
    restore = RestoreRecord(is_held=True, base_index=5)
    assert restore.protects(TaskRecord(FRAMEWORK, a_task(), fence=5, launched_at_ms=0))
    assert not restore.protects(TaskRecord(FRAMEWORK, a_task(), fence=6, launched_at_ms=0))
