from typing import Any

import pytest

from trimast.cli.drill.commands import nearest_rank
from trimast.model.canary import Damage, Record, judge_long, judge_short

FIRST = {0: Record(("a",), 10)}


@pytest.mark.parametrize(
    ("after", "running", "damage"),
    [
        ({0: Record(("a",), 11)}, 1, Damage()),
        ({0: Record(("a",), 10)}, 1, Damage(lost=1)),
        ({}, 1, Damage(lost=1)),
        ({0: Record(("a",), 11)}, 0, Damage(lost=1)),
        ({0: Record(("a", "b"), 20)}, 1, Damage(duplicated=1)),
        ({0: Record(("b",), 11)}, 1, Damage(restarted=1)),
    ],
)
def test_a_long_instance_must_go_on_writing_in_its_first_process(
    after: dict[int, Record], running: int, damage: Damage
) -> None:
    assert judge_long(FIRST, FIRST, after, running) == damage


def test_a_short_instance_counts_only_if_the_masters_and_its_own_record_agree() -> None:
    assert judge_short(FIRST, 1, done=1, attempts=()) == Damage()
    assert (
        judge_short({}, 1, done=1, attempts=())
        == judge_short(FIRST, 1, done=0, attempts=())
        == Damage(lost=1)
    )
    assert judge_short({0: Record(("a", "b"))}, 1, done=1, attempts=()) == Damage(duplicated=1)


@pytest.mark.parametrize(("reason", "restarted"), [("lost", 1), ("never_started", 0)])
def test_an_instance_was_restarted_only_if_its_earlier_attempt_had_started(
    reason: str, restarted: int
) -> None:
    attempts: list[Any] = [{"number": 0, "reason": each} for each in (reason, "exited")]
    assert judge_short(FIRST, 1, 1, attempts) == Damage(restarted=restarted)


def test_a_percentile_is_one_of_the_values() -> None:
    assert nearest_rank([3.0, 1.0, 2.0], 0.99) == 3.0
    assert nearest_rank(range(1, 201), 0.99) == 198
