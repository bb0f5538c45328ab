"""The core's timers. Setting a timer again replaces its earlier time."""

import heapq
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct, field

from trimast.model.ids import ExecutorKey, TaskKey


class TimerKind(StrEnum):
    MASTER_TIMEOUT = "silence"
    RESEND = "resend"
    KILL = "kill"
    STOP = "stop"
    EXIT_HOLD = "exit_hold"
    STARTING = "starting"
    HELD_REPORTS = "held_reports"
    DEFERRED = "deferred"
    COMPLETION = "completion"
    CUT = "cut"
    HEALTH_CHECK = "health_check"
    CHECK = "check"
    EXECUTOR_SUBSCRIPTION = "executor_silent"
    EXECUTOR_KILL = "executor_kill"
    EXECUTOR_IDLE = "executor_idle"
    EXECUTOR_SHRINK = "executor_shrink"


class Timer(NamedTuple):
    kind: TimerKind
    key: TaskKey | ExecutorKey | None = None


class Timers(Struct):
    """A heap of deadlines. Replaced and cancelled entries are removed lazily."""

    _due_ms: dict[Timer, int] = field(default_factory=dict)
    _heap: list[tuple[int, int, Timer]] = field(default_factory=list)
    _pushed: int = 0

    def set(self, timer: Timer, at_ms: int) -> None:
        """Set a timer, replacing its previous deadline."""
        if self._due_ms.get(timer) == at_ms:
            return
        self._due_ms[timer] = at_ms
        self._pushed += 1
        # The counter breaks ties in the order of insertion, so timers are never compared.
        heapq.heappush(self._heap, (at_ms, self._pushed, timer))

    def is_set(self, timer: Timer) -> bool:
        return timer in self._due_ms

    def cancel(self, timer: Timer) -> None:
        self._due_ms.pop(timer, None)

    def next_ms(self) -> int | None:
        self._drop_stale()
        if not self._heap:
            return None
        return self._heap[0][0]

    def pop_due(self, now_ms: int) -> list[Timer]:
        """Remove and return the timers that are due, earliest first."""
        due: list[Timer] = []
        while (next_ms := self.next_ms()) is not None and next_ms <= now_ms:
            timer = heapq.heappop(self._heap)[2]
            del self._due_ms[timer]
            due.append(timer)
        return due

    def _drop_stale(self) -> None:
        while self._heap and self._due_ms.get(self._heap[0][2]) != self._heap[0][0]:
            heapq.heappop(self._heap)
