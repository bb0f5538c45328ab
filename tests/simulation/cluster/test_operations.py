"""Operations with feedback, while leaders and agents fail.

The numbers are those of the scenarios, the names those of Mesos' own tests.
"""

import pytest

from tests.simulation.cluster.reserving_actor import ReservingActor
from tests.simulation.cluster.stage import Stage
from tests.simulation.cluster.story import Story
from tests.simulation.seeds import seeds_from, with_long
from trimast.model.ids import FrameworkId, OperationId
from trimast.model.operation import OperationState
from trimast.model.resources import NOTHING, Resources, total_of

OPERATION = OperationId("op-1")


class ReservingStory(Story):
    def _a_framework(self) -> ReservingActor:
        return ReservingActor(self.world, FrameworkId("f1"), wanted=25, dial=self._dial_framework)


class ReservingStage(Stage):
    def _a_framework(self) -> ReservingActor:
        return ReservingActor(self.world, FrameworkId("f1"), wanted=1, dial=self._dial_framework)


def framework_of(story: Story) -> ReservingActor:
    assert isinstance(story.framework, ReservingActor)
    return story.framework


def reserved_in_registry(story: Story) -> Resources:
    return total_of(story.masters.registry_log.state.reserved.values())


FIXED_SEEDS = range(12)


@pytest.mark.parametrize("first_seed", with_long(FIXED_SEEDS, short=1))
def test_20_operation_update_during_failover(first_seed: int) -> None:
    """An operation that finishes during a failover counts once, and the framework learns of it."""
    for seed in seeds_from(first_seed, until="a failover"):
        story = ReservingStory(seed).tell()
        framework = framework_of(story)
        assert framework.is_content, f"seed {seed}: {framework.pending} never ended"
        for operation_id, outcomes in framework.outcomes.items():
            assert len(outcomes) == 1, f"seed {seed}: {operation_id} ended as {outcomes}"
        assert reserved_in_registry(story) == framework.has_reserved, f"seed {seed}"
        assert story.masters.registry_log.state.operations == {}
        if story.elections:
            break


@pytest.mark.long
def test_the_runs_contain_lost_and_repeated_updates() -> None:
    """Some operations were lost with a leader, and some updates were sent more than once."""
    frameworks = [framework_of(ReservingStory(seed).tell()) for seed in FIXED_SEEDS]
    outcomes = [
        end for framework in frameworks for ends in framework.outcomes.values() for end in ends
    ]
    assert outcomes.count(OperationState.FINISHED) > 100
    assert set(outcomes) - {OperationState.FINISHED}
    assert any(times > 1 for framework in frameworks for times in framework.heard.values())


def test_57_retry_operation_status_update_after_recovery() -> None:
    """An unacknowledged update is repeated after an agent's restart and after a failover."""
    stage = ReservingStage()
    framework = framework_of(stage)
    framework.acknowledges = 0
    stage.until(lambda: OPERATION in framework.heard)
    [outcome] = framework.outcomes.values()
    assert outcome == [OperationState.FINISHED]
    restart_agents(stage)
    stage.until(lambda: framework.heard[OPERATION] >= 2)
    stage.depose()
    stage.until(lambda: framework.heard[OPERATION] >= 3)
    assert reserved_in_registry(stage) == framework.has_reserved != NOTHING
    framework.acknowledges = 1
    registry = stage.masters.registry_log.state
    stage.until(lambda: registry.operations == {})
    assert list(framework.outcomes.values()) == [[OperationState.FINISHED]]
    heard = framework.heard.copy()
    stage.wait(30_000)
    assert framework.heard == heard


def restart_agents(stage: Stage) -> None:
    for agent in stage.agents:
        stage.crash(agent)
        agent.begin()
