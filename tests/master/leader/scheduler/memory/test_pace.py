"""The measurements that decide about ranges."""

from msgspec.structs import replace

from trimast.master.leader.scheduler.memory.pace import FIRST_MEMBERS, PAUSE_SUCCESSES, Pace
from trimast.model.ids import AgentId
from trimast.model.jobs.ranges import MEMBERS_MAX, RANGE_MS, MemberRun, RangeResult


def pace_after(successes: int, run_ms: int, pace: Pace | None = None) -> Pace:
    pace = pace or Pace()
    for _ in range(successes):
        pace.record_success(AgentId("a"), run_ms, cpu_ms=10)
    return pace


def result_of(members: int, run_ms: int, busy_milli: int = 1000) -> RangeResult:
    runs = tuple(MemberRun((number + 1) * run_ms, run_ms) for number in range(members))
    return RangeResult(runs, busy_milli=busy_milli)


def test_only_several_short_successes_lead_to_ranges() -> None:
    assert pace_after(4, 10).is_short
    assert not pace_after(3, 10).is_short
    assert not pace_after(100, 1_000).is_short


def test_ranges_grow_once_they_are_measured_and_shrink_at_the_end() -> None:
    pace = pace_after(4, 5)
    assert pace.count_members(10**6, 4) == FIRST_MEMBERS
    pace.record_range(16, result_of(16, 1))
    assert [pace.count_members(left, 4) for left in (10**6, 800)] == [MEMBERS_MAX, 300]


def test_idle_members_allow_more_ranges_than_there_are_cpus() -> None:
    pace = pace_after(4, 10)
    assert pace.count_ranges(4_000) == 5
    assert [pace_after(4, run_ms).count_ranges(4_000) for run_ms in (15, 400)] == [10, 17]
    pace.record_range(16, result_of(16, 50, busy_milli=250))
    assert pace.count_ranges(4_000) == 65


def test_a_slow_store_shortens_ranges() -> None:
    pace = pace_after(4, 5)
    pace.record_range(16, replace(result_of(16, 1), upload_ms=16 * 29))
    assert pace.count_members(10**6, 4) == 1.5 * RANGE_MS / 30


def test_ranges_that_end_early_pause_for_longer_each_time() -> None:
    pace = pace_after(4, 10)
    for pause in (PAUSE_SUCCESSES, 2 * PAUSE_SUCCESSES):
        for _ in range(9):
            pace.record_range(16, result_of(1, 10))
        assert not pace_after(pause - 1, 10, pace).is_short
        assert pace_after(1, 10, pace).is_short
