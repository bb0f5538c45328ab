"""Drives a core: passes events to it, performs the effects that it returns, keeps its deadline."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Protocol, TypeVar

from trimast.process.fatal import abort_after_failure

EffectT = TypeVar("EffectT")
_EventContra = TypeVar("_EventContra", contravariant=True)


class Core(Protocol[_EventContra, EffectT]):
    def handle(self, event: _EventContra, now_ms: int) -> list[EffectT]: ...

    def next_deadline_ms(self) -> int | None:
        """Return the next deadline, which must be after the last `now_ms` to avoid a busy loop."""


class CoreRunner[EventT, EffectT]:
    """Passes events to one core, one at a time, and performs its effects in order.

    There is no queue: `submit` returns after the core has handled the event. A sender therefore
    cannot run ahead of the core, and a replicated command is handled in the event loop iteration
    that applies it. See docs/decisions/0001-no-inbox.md.

    If the core or an effect raises, the core's state may be inconsistent, so the runner drops all
    further events.

    Args:
        core: Must not block, and must not raise for invalid input from clients.
        perform: Starts one effect and returns at once; results come back as events.
        now_ms: Returns monotonic milliseconds.
        deadline_passed: The event to submit when a deadline passes.
        failed: Called once, with the event that made the core raise. By default, it exits the
            process.
    """

    def __init__(
        self,
        core: Core[EventT, EffectT],
        *,
        perform: Callable[[EffectT], None],
        now_ms: Callable[[], int],
        deadline_passed: EventT,
        failed: Callable[[EventT, Exception], None] = abort_after_failure,
    ) -> None:
        self._core = core
        self._perform = perform
        self._now_ms = now_ms
        self._deadline_passed = deadline_passed
        self._failed = failed
        self._has_failed = False
        self._waiting: deque[EventT] = deque()
        self._is_handling = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms: int | None = None

    def submit(self, event: EventT) -> None:
        """Handle `event` now, or right after the current one."""
        if self._has_failed:
            return
        self._waiting.append(event)
        if self._is_handling:
            return
        self._is_handling = True
        try:
            while self._waiting:
                event = self._waiting.popleft()
                for effect in self._core.handle(event, self._now_ms()):
                    self._perform(effect)
            self._set_timer()
        except Exception as error:
            self._has_failed = True
            self.stop()
            self._failed(event, error)
        finally:
            self._is_handling = False

    def start(self) -> None:
        """Schedule the core's first deadline."""
        self._set_timer()

    def stop(self) -> None:
        """Cancel the deadline until the next event."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._timer_ms = None

    def _set_timer(self) -> None:
        deadline_ms = self._core.next_deadline_ms()
        if deadline_ms == self._timer_ms:
            return
        self.stop()
        if deadline_ms is None:
            return
        self._timer_ms = deadline_ms
        delay_s = max(0, deadline_ms - self._now_ms()) / 1000
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._timer_ms = None
        self.submit(self._deadline_passed)
