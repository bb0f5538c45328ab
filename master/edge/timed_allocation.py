"""Measures the event loop iterations in which the leader allocates free resources."""

from collections.abc import Callable
from time import perf_counter

from master.leader.dispatch import Leader
from master.leader.effects import LeaderEffect
from master.leader.events import DeadlinePassed, LeaderEvent


class TimedAllocation:
    """A wrapper that times the leader's core, which has no clock of its own.

    Args:
        observe: Receives the duration in seconds of each iteration that runs an allocation.
    """

    def __init__(self, leader: Leader, observe: Callable[[float], None]) -> None:
        self._leader = leader
        self._observe = observe
        self.next_deadline_ms = leader.next_deadline_ms

    def handle(self, event: LeaderEvent, now_ms: int) -> list[LeaderEffect]:
        if not isinstance(event, DeadlinePassed):
            return self._leader.handle(event, now_ms)
        runs, started_s = self._leader.state.allocation_runs, perf_counter()
        effects = self._leader.handle(event, now_ms)
        if self._leader.state.allocation_runs != runs:
            self._observe(perf_counter() - started_s)
        return effects
