from hypothesis import given
from hypothesis import strategies as st

from tests.harness.agent.one_agent import KEY, OTHER
from trimast.agent.core.timers import Timer, TimerKind, Timers

A, B = Timer(TimerKind.RESEND, KEY), Timer(TimerKind.RESEND, OTHER)


def test_due_timers_are_returned_once_and_earliest_first() -> None:
    timers = Timers()
    timers.set(A, 20)
    timers.set(B, 10)
    assert timers.next_ms() == 10
    assert timers.pop_due(9) == []
    assert timers.pop_due(20) == [B, A]
    assert (timers.pop_due(20), timers.next_ms()) == ([], None)


def test_setting_a_timer_again_replaces_its_time() -> None:
    timers = Timers()
    timers.set(A, 10)
    timers.set(A, 30)
    assert timers.pop_due(29) == []
    assert timers.pop_due(30) == [A]


def test_a_cancelled_timer_is_never_due() -> None:
    timers = Timers()
    timers.set(A, 10)
    timers.cancel(A)
    assert (timers.next_ms(), timers.is_set(A)) == (None, False)


@given(st.lists(st.tuples(st.sampled_from([A, B]), st.none() | st.integers(0, 9))))
def test_timers_behave_like_a_dictionary_of_times(
    steps: list[tuple[Timer, int | None]],
) -> None:
    timers, plain = Timers(), dict[Timer, int]()
    for timer, at_ms in steps:
        if at_ms is None:
            timers.cancel(timer)
            plain.pop(timer, None)
        else:
            timers.set(timer, at_ms)
            plain[timer] = at_ms
        assert timers.next_ms() == min(plain.values(), default=None)
    assert sorted(timers.pop_due(5)) == sorted(a for a, at_ms in plain.items() if at_ms <= 5)
