"""The passes over the queue of a role."""

import pytest

from trimast.master.leader.jobs.memory.rounds import SKIPPED_AGAIN_MAX, Rounds
from trimast.model.ids import JobName


@pytest.mark.parametrize(
    ("skipped", "goes_on"), [(SKIPPED_AGAIN_MAX, False), (SKIPPED_AGAIN_MAX + 1, True)]
)
def test_a_wakeup_restarts_only_a_short_round(skipped: int, goes_on: bool) -> None:
    rounds = Rounds(over_quota={"team": {}})
    current = rounds.resume("team", 0)
    current.skipped = {JobName(f"job{number}") for number in range(skipped)}
    rounds.wake("team")
    assert (rounds.resume("team", 1) is current) == goes_on
    assert current.is_outdated == goes_on
    assert not rounds.over_quota


def test_a_forgotten_role_leaves_nothing() -> None:
    rounds = Rounds(over_quota={"team": {}})
    rounds.resume("team", 0)
    rounds.forget("team")
    assert rounds == Rounds()
