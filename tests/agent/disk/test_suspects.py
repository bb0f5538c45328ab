"""Hidden files delay the cleanup only briefly, and passing a descriptor stops no task."""

from collections.abc import Iterable
from typing import Final

from hypothesis import given
from hypothesis import strategies as st

from trimast.agent.disk.shares import Account
from trimast.agent.disk.suspects import GRACE_MS, Suspects
from trimast.agent.sandbox.contents import Size

RESERVE: Final = Size(100, 10)
STEP_MS: Final = 100
GRACE_STEPS: Final = GRACE_MS // STEP_MS


def is_stopped(
    sightings: Iterable[bool],
    *,
    free: Size = RESERVE,
    is_short: bool = True,
    is_blocked: bool = False,
    other_bytes: int = 500,
) -> bool:
    suspects = Suspects(RESERVE)
    for step, is_seen in enumerate(sightings):
        accounts = {
            "mal": Account(hidden_max=Size(1_000 if is_seen else 0)),
            "bob": Account(finished=Size(other_bytes)),
        }
        suspects.review(accounts, free, step * STEP_MS, is_short=is_short, is_blocked=is_blocked)
        if suspects.overdue:
            return True
    return False


@given(st.integers(2, 200))
def test_pauses_do_not_renew_the_grace_period(pause_steps: int) -> None:
    cycle = [True] * (2 * pause_steps) + [False] * pause_steps
    assert is_stopped(cycle * GRACE_STEPS)


@given(st.lists(st.integers(1, GRACE_STEPS)))
def test_occasional_backlogs_of_descriptors_stop_nobody(lengths: list[int]) -> None:
    assert not is_stopped(seen for steps in lengths for seen in [True] * steps + [False] * steps)


def test_nobody_is_stopped_while_hidden_files_do_no_harm() -> None:
    always = [True] * (2 * GRACE_STEPS)
    assert not is_stopped(always, is_short=False)
    assert not is_stopped(always, free=Size(1_000, 10))
    assert not is_stopped(always, other_bytes=2_000)
    assert is_stopped(always, other_bytes=2_000, is_blocked=True)
