"""Work goes on and listings tell the truth while a fault of an agent stays in place.

`lasting_faults.py` states the invariants. SEEDS=500 runs more seeds; SEED=7 repeats that one.
"""

import os
from itertools import combinations_with_replacement

import pytest

from tests.simulation.cluster.lasting_faults import (
    ARRAY,
    LATER,
    ONCE,
    PROGRESS_MS,
    TRUE_STATES,
    TRUTH_MS,
    Fault,
    FaultStory,
    detection_ms,
    flapping_link,
    frozen_disk,
    hung_launcher,
    hung_sync,
    killed,
    partitioned,
    paused,
    power_loss,
    slow_link,
)
from tests.simulation.seeds import long_if_in, with_long
from trimast.master.leader.liveness.states import AgentStatus
from trimast.master.registry.records import AgentState

_SEED = os.environ.get("SEED")
_SEEDS = [int(_SEED)] if _SEED else range(int(os.environ.get("SEEDS", "4")))
RECOVERY_MS = 30_000
IDLE_REFUSE_S = 5.0
"""The default of Mesos. Once the jobs are done, frequent offers compete with nothing."""
VARIATIONS = {flapping_link, hung_launcher, hung_sync, killed, paused, slow_link}
"""Each is a part of another fault, or looks like another one to the leader."""

each_seed = pytest.mark.parametrize("seed", with_long(_SEEDS, short=2, step=2))


@each_seed
@pytest.mark.parametrize(
    "fault", long_if_in(TRUE_STATES, VARIATIONS), ids=lambda fault: fault.__name__
)
def test_work_goes_on_beside_a_faulty_agent(fault: Fault, seed: int) -> None:
    story = FaultStory(seed)
    story.start_work()
    victim, *healthy = story.agents
    fault(story, victim)
    if seed % 2:
        story.world.after(story.world.random.randint(200, TRUTH_MS - 5_000), story.fail_over)
    story.run_for(TRUTH_MS)
    story.submit(LATER, count=20)
    for elapsed_ms in range(TRUTH_MS, PROGRESS_MS, 1_000):
        if elapsed_ms >= detection_ms(fault):
            assert story.listed_state(victim) in TRUE_STATES[fault], "(P2)"
        assert {story.listed_state(agent) for agent in healthy} == {"active"}, "(P2)"
        story.run_for(1_000)
        if story.is_done(ARRAY) and story.is_done(LATER):
            story.framework.refuse_s = IDLE_REFUSE_S
    assert story.is_done(ARRAY), "(P1)"
    assert story.is_done(LATER), "(P1)"

    if story.world.random.random() < 0.5:
        story.fail_over()
        story.run_for(story.world.random.randint(0, 5_000))
    story.repair()
    story.run_for(RECOVERY_MS)
    assert story.listed_state(victim) == "active"
    assert set(story.count_starts(ONCE).values()) == {1}
    assert ONCE in story.masters.registry_log.state.jobs.finished
    assert not victim.processes.running


@each_seed
def test_nothing_is_given_up_if_all_agents_stall(seed: int) -> None:
    story = FaultStory(seed)
    story.start_work()
    for agent in story.agents:
        frozen_disk(story, agent)
    if seed % 2:
        story.world.after(story.world.random.randint(200, 50_000), story.fail_over)
    story.run_for(PROGRESS_MS)
    assert {story.listed_state(agent) for agent in story.agents} == {"stalled"}

    story.repair()
    for _ in range(0, RECOVERY_MS, 100):
        records = story.masters.registry_log.state.agents.values()
        assert {record.state for record in records} == {AgentState.ACTIVE}
        story.run_for(100)
    for name in (ARRAY, ONCE):
        assert story.is_done(name)
        assert set(story.count_starts(name).values()) == {1}


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "result", "invariant"),
    [
        ("trimast.master.leader.dispatch.on_stall_reported", [], "P2"),
        ("trimast.master.leader.liveness.brake.Brake.holds_stalled", True, "P1"),
        (
            "trimast.master.leader.liveness.states.AgentStatus.accepts_tasks",
            AgentStatus.takes_orders,
            "P3",
        ),
    ],
)
def test_a_leader_that_mishandles_stalls_is_caught(
    function: str, result: object, invariant: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_seeds() -> None:
        for seed in range(30):
            test_work_goes_on_beside_a_faulty_agent(frozen_disk, seed)

    replacement = result if isinstance(result, property) else lambda *_: result
    monkeypatch.setattr(function, replacement)
    with pytest.raises(AssertionError, match=invariant):
        run_seeds()


@pytest.mark.parametrize("seed", with_long(_SEEDS, short=0))
@pytest.mark.parametrize(
    ("first", "second"),
    list(
        combinations_with_replacement(
            (power_loss, partitioned, paused, frozen_disk, hung_launcher), 2
        )
    ),
)
def test_work_leaves_two_failed_machines_despite_a_failover(
    first: Fault, second: Fault, seed: int
) -> None:
    story = FaultStory(seed, agent_count=5)
    story.start_work()
    random = story.world.random
    story.world.after(random.randint(200, TRUTH_MS), story.fail_over)
    for fault, victim in zip((first, second), random.sample(story.agents, 2), strict=True):
        fault(story, victim)
        story.run_for(random.randint(100, 2_000))
    story.until(lambda: story.is_done(ARRAY), PROGRESS_MS)  # The job has no retries.
    story.repair()
    story.run_for(RECOVERY_MS)
    assert set(story.count_starts(ONCE).values()) == {1}
