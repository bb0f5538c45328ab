"""Under random faults, work leaves a failed agent neither late nor early.

To debug a seed, run `LivenessRun(seed)` and read its `trace`.
"""

from collections import Counter

import pytest

from tests.harness.leader.liveness_run import LivenessRun
from trimast.master.leader.liveness import tracker
from trimast.master.leader.liveness.states import TRANSITIONS, Connection, Trigger, next_connection

PROMISES = {"instance lost", "instance replaced", "task unreachable", "task back", "brake"}


def test_work_leaves_a_failed_agent_on_time_and_working_agents_get_work(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    unreached = set(TRANSITIONS)

    def record_transition(connection: Connection, trigger: Trigger) -> Connection:
        unreached.discard((connection, trigger))
        return next_connection(connection, trigger)

    # This only measures the reach of the seeds. The oracle does not see it.
    monkeypatch.setattr(tracker, "next_connection", record_transition)
    verdicts: Counter[str] = Counter()
    for seed in range(40):
        verdicts += LivenessRun(seed).run()
    assert set(verdicts) == PROMISES
    assert not unreached


@pytest.mark.long
@pytest.mark.parametrize("first_seed", range(0, 600, 200))
def test_many_more_seeds_break_no_promise(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 200):
        LivenessRun(seed).run()
