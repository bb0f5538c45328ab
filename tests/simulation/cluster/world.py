"""Simulated time, and channels with random delays that keep their order. One seed a run."""

import heapq
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random


@dataclass(slots=True)
class World:
    """Runs scheduled calls in order of time, then of scheduling. One seed gives one run."""

    random: Random
    now_ms: int = 1_000
    check: Callable[[], None] = lambda: None
    _due: list[tuple[int, int, Callable[[], None]]] = field(default_factory=list)
    _scheduled: int = 0

    def after(self, delay_ms: int, action: Callable[[], None]) -> None:
        self._scheduled += 1
        heapq.heappush(self._due, (self.now_ms + delay_ms, self._scheduled, action))

    def run_until(self, end_ms: int) -> None:
        while self._due and self._due[0][0] <= end_ms:
            self.now_ms, _, action = heapq.heappop(self._due)
            action()
            self.check()
        self.now_ms = end_ms


@dataclass(slots=True)
class Pipe:
    """One direction of a connection: in order, with random delays. Delivers nothing once cut.

    Attributes:
        delay_ms: longest delay of a single message.
    """

    world: World
    deliver: Callable[[bytes], None]
    delay_ms: int = 40
    is_cut: bool = False
    _last_ms: int = 0

    def send(self, data: bytes) -> None:
        due_ms = self.world.now_ms + self.world.random.randint(0, self.delay_ms)
        self._last_ms = max(self._last_ms, due_ms)
        self.world.after(self._last_ms - self.world.now_ms, lambda: self._arrive(data))

    def _arrive(self, data: bytes) -> None:
        if not self.is_cut:
            self.deliver(data)


@dataclass(slots=True)
class Gate:
    """A part that can hang. While the gate is closed, its actions wait in their order."""

    is_closed: bool = False
    waiting: deque[Callable[[], None]] = field(default_factory=deque)

    def admit(self, action: Callable[[], None]) -> None:
        if self.is_closed:
            self.waiting.append(action)
        else:
            action()

    def close(self) -> None:
        self.is_closed = True

    def open(self) -> None:
        while self.waiting:
            self.waiting.popleft()()
        self.is_closed = False
