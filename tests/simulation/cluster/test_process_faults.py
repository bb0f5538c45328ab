"""Tasks exit at random times, while any two faults strike the processes of Trimast."""

from collections.abc import Callable
from functools import partial
from itertools import product
from typing import Any

import pytest

from tests.simulation.cluster.lasting_faults import ARRAY, FaultStory
from tests.simulation.seeds import with_long
from trimast.master.registry.jobs.attempts import Attempt
from trimast.model.jobs.info import InstanceId, task_id_of

COUNT = 9
ProcessFault = Callable[[FaultStory], None]


def replace_leader(story: FaultStory, *, stops_after_ms: int, elects_after_ms: int) -> None:
    masters = story.masters
    story.until(lambda: sum(not leader.is_over for leader in masters.takeovers) == 1, 60_000)
    assert masters.newest is not None
    story.world.after(stops_after_ms, partial(masters.end, masters.newest))
    story.world.after(elects_after_ms, masters.elect)
    story.wait(0)
    story.until(lambda: not masters.electing)


def killed_leader(story: FaultStory) -> None:
    replace_leader(story, stops_after_ms=0, elects_after_ms=story.world.random.randint(1, 900))


def deposed_leader(story: FaultStory) -> None:
    replace_leader(story, stops_after_ms=story.world.random.randint(500, 2_000), elects_after_ms=0)


def absent_masters(story: FaultStory) -> None:
    """Stop all masters for longer than `lost_after` and the timeout of agents."""
    replace_leader(story, stops_after_ms=0, elects_after_ms=40_000)


def crashed_agents(story: FaultStory) -> None:
    random = story.world.random
    for agent in random.sample(story.agents, random.randint(1, len(story.agents))):
        if agent.is_up:
            story.crash(agent)
            story.world.after(random.randint(20, 2_000), agent.begin)


FAULTS = (killed_leader, deposed_leader, absent_masters, crashed_agents)
pytestmark = [
    pytest.mark.parametrize("seed", with_long(range(20), short=1)),
    pytest.mark.parametrize(("first", "second"), list(product(FAULTS, repeat=2))),
]


def start_array(seed: int, **fields: Any) -> FaultStory:
    story = FaultStory(seed)
    story.begin()
    story.framework.wanted = 0
    story.framework.refuse_s = 5.0
    for agent in story.agents:
        agent.processes.last_forever = True
    story.run_for(3_000)
    story.submit(ARRAY, count=COUNT, retries=0, strategy="spread", **fields)
    story.until(lambda: len(story.count_starts(ARRAY)) == COUNT)
    return story


def finish_array(story: FaultStory, exit_codes: list[int], *faults: ProcessFault) -> list[Attempt]:
    """Let the instances exit during and after the faults, and return their deciding attempts."""
    random = story.world.random
    for agent in story.agents:
        for key, fence in agent.processes.running:
            exit_code = exit_codes[InstanceId.parse(key.task_id).number]
            exit_task = partial(agent.processes.end, (key, fence), exit_code=exit_code)
            story.world.after(random.randint(0, random.choice((3_000, 3_000, 90_000))), exit_task)
    for fault in faults:
        story.run_for(random.randint(0, 1_500))
        fault(story)
    jobs = story.masters.registry_log.state.jobs
    story.until(lambda: ARRAY in jobs.finished, 150_000)
    return list(filter(None, map(jobs.attempts.of(ARRAY).latest, range(COUNT))))


def test_each_task_runs_once_and_reports_its_exit_code(
    first: ProcessFault, second: ProcessFault, seed: int
) -> None:
    story = start_array(seed)
    exit_codes = list(range(COUNT))
    attempts = finish_array(story, exit_codes, first, second)
    assert [attempt.exit_code for attempt in attempts] == exit_codes
    assert set(story.count_starts(ARRAY).values()) == {1}


def test_only_an_attempt_with_stored_results_succeeds(
    first: ProcessFault, second: ProcessFault, seed: int
) -> None:
    story = start_array(seed, results="s3://bucket")
    for agent in story.agents:
        agent.store_fails_until_ms = story.world.now_ms + 5_000
    attempts = finish_array(story, [0] * COUNT, first, second)
    stored = {key.task_id for agent in story.agents for key, _ in agent.uploaded}
    successes = [attempt for attempt in attempts if attempt.is_success]
    assert successes
    for attempt in successes:
        assert task_id_of(ARRAY, attempt.number, attempt.attempt) in stored
        assert attempt.is_stored, "readers would look for the results on the agent"
