"""A timeline shows the attempts and failovers within its range."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.recorded_attempts import ENDED_MS, a_job_with, an_attempt
from tests.harness.registry.failovers import BEGUN
from tests.harness.steps import finish_steps
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.views.history import ClusterHistory
from trimast.master.views.jobs import timeline
from trimast.master.views.jobs.timeline import Timeline, build_timeline

FROM_MS = 1_000
TO_MS = FROM_MS + timeline.BUCKETS


def draw(
    *attempts: Attempt, agent_id: str = "", history: ClusterHistory | None = None, **changes: Any
) -> Timeline:
    """Return the timeline of a job with these attempts, and these changes to its record."""
    registry, job = a_job_with(*attempts)
    steps = build_timeline(
        registry,
        history or ClusterHistory(),
        [replace(job, **changes)],
        [],
        from_ms=FROM_MS,
        to_ms=TO_MS,
        agent_id=agent_id,
        now_ms=ENDED_MS,
    )
    return finish_steps(steps)


@pytest.mark.parametrize(
    ("at_ms", "count"), [(FROM_MS - 1, 0), (FROM_MS, 1), (TO_MS, 1), (TO_MS + 1, 0)]
)
def test_the_range_includes_both_of_its_ends(at_ms: int, count: int) -> None:
    assert draw(an_attempt(ended_at_ms=at_ms, run_ms=0)).count == count
    within = an_attempt(ended_at_ms=TO_MS)
    assert draw(within, submitted_at_ms=at_ms, ended_at_ms=at_ms).count == count
    history = ClusterHistory()
    history.failovers[BEGUN.epoch] = replace(BEGUN, began_at_ms=at_ms)
    assert len(draw(history=history).markers) == count


@pytest.mark.parametrize(("is_handover", "kind"), [(True, "handover"), (False, "failover")])
def test_a_change_of_the_leader_is_marked(is_handover: bool, kind: str) -> None:
    history = ClusterHistory()
    history.failovers[BEGUN.epoch] = replace(BEGUN, began_at_ms=TO_MS, is_handover=is_handover)
    assert draw(history=history).markers == [timeline.Marker(TO_MS, kind, BEGUN.new_leader)]


def test_one_agent_can_be_shown_alone() -> None:
    first = an_attempt(0, ended_at_ms=TO_MS)
    second = an_attempt(1, ended_at_ms=TO_MS, agent_id="a2")
    assert [lane.agent_id for lane in draw(first, second, agent_id="a2").lanes] == ["a2"]


def test_a_drained_attempt_has_not_failed() -> None:
    [lane] = draw(an_attempt(ended_at_ms=TO_MS, reason=EndReason.DRAINED)).lanes
    assert [bar.result for bar in lane.bars] == ["stopped"]


@pytest.mark.parametrize(
    ("overlap_ms", "slots"), [(timeline.OVERLAP_MS, 1), (timeline.OVERLAP_MS + 1, 2)]
)
def test_attempts_that_barely_overlap_share_a_slot(overlap_ms: int, slots: int) -> None:
    first = an_attempt(0, ended_at_ms=FROM_MS + overlap_ms, run_ms=100)
    second = an_attempt(1, ended_at_ms=FROM_MS + 100, run_ms=100)
    [lane] = draw(first, second).lanes
    assert lane.slots == slots


def test_beyond_the_limit_of_bars_failures_in_the_range_are_counted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(timeline, "BARS_MAX", 1)
    within = an_attempt(0, ended_at_ms=TO_MS, exit_code=1)
    [lane] = draw(within).lanes
    assert len(lane.bars) == 1
    [lane] = draw(within, an_attempt(1, ended_at_ms=TO_MS + 1, exit_code=1)).lanes
    assert (lane.bars, lane.failures[-1]) == ([], 1)
