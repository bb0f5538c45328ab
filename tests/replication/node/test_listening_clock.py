"""Timeouts count only time in which the replica could read messages."""

from trimast.replication.node.listening_clock import ListeningClock


class Loop:
    def __init__(self) -> None:
        self.now_s = 50.0
        self.clock = ListeningClock(lambda: self.now_s, poll_interval_s=0.1)

    def after(self, for_s: float) -> float:
        """The time of the clock `for_s` later."""
        self.now_s += for_s
        return round(self.clock(), 6)


def test_the_clock_runs_normally_while_the_event_loop_is_on_time() -> None:
    loop = Loop()
    assert [loop.after(0.1), loop.after(0.02), loop.after(0.14)] == [50.1, 50.12, 50.26]


def test_a_long_iteration_counts_as_a_short_one() -> None:
    loop = Loop()
    assert loop.after(2.0) == 50.15
    assert loop.after(0.1) == 50.25


def test_a_deadline_is_met_when_the_clock_says_so_and_not_before() -> None:
    loop = Loop()
    loop.after(2.0)
    loop.now_s = loop.clock.next_poll_s(50.2)
    assert round(loop.now_s, 6) == 52.05
    assert round(loop.clock(), 6) == 50.2


def test_the_clock_must_be_read_before_a_distant_deadline() -> None:
    loop = Loop()
    assert loop.clock.next_poll_s(60.0) == 50.1


def test_without_a_deadline_the_clock_need_not_be_read() -> None:
    assert Loop().clock.next_poll_s(float("inf")) == float("inf")
