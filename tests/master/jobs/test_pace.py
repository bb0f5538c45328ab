"""The speed at which the instances of a job follow each other."""

import pytest

from master.jobs.pace import INITIAL_PREFETCH_DEPTH, PREFETCH_DEPTH_MAX, Pace

MANY = 1_000


@pytest.mark.parametrize(
    ("running", "left", "length"), [(2, 98, INITIAL_PREFETCH_DEPTH), (2, 6, 0), (99, MANY, 0)]
)
def test_before_the_pace_is_known_few_instances_wait(running: int, left: int, length: int) -> None:
    assert Pace(0).prefetch_depth(running, left) == length


def test_the_line_holds_the_work_of_a_fraction_of_a_second() -> None:
    pace = Pace(0)
    pace.note_ended(2, running=2, now_ms=100)
    assert pace.each_ms == 100
    assert pace.prefetch_depth(2, MANY) == 4


def test_the_last_instances_are_shared_out_evenly() -> None:
    pace = Pace(0)
    pace.note_ended(2, running=2, now_ms=100)
    assert pace.prefetch_depth(2, 5) == 2


def test_very_short_instances_do_not_fill_the_agent() -> None:
    pace = Pace(0)
    pace.note_ended(100, running=2, now_ms=100)
    assert pace.prefetch_depth(2, MANY) == PREFETCH_DEPTH_MAX


def test_nothing_waits_behind_long_instances() -> None:
    pace = Pace(0)
    pace.note_ended(1, running=1, now_ms=1_500)
    assert pace.prefetch_depth(1, MANY) == 0


def test_the_pace_follows_the_job() -> None:
    pace = Pace(0)
    pace.note_ended(1, running=2, now_ms=1_000)
    pace.note_ended(1, running=2, now_ms=1_050)
    assert pace.each_ms == 2_000, "one end is too few for a new estimate"
    pace.note_ended(1, running=2, now_ms=1_100)
    assert pace.each_ms == 100
