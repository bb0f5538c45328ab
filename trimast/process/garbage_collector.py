"""Keeps pauses of Python's garbage collector short in a process with millions of objects.

A full collection visits every object that can be part of a cycle, and blocks the event loop for
seconds with a million tasks. The registry has no cycles, so reference counting frees its objects.
Therefore full collections run often, and the objects that survive are frozen (`gc.freeze`): the
next collection visits only newer ones.

A frozen object that becomes part of a garbage cycle later is not freed. This is rare: it concerns
requests that were being handled during a collection. When many more objects are frozen than the
process is known to need, a full collection visits everything again, at a moment when a pause does
no harm.
"""

import gc
from collections.abc import Callable
from typing import Final

_FREEZE_COUNT_MIN: Final = 2_000_000
"""Number of objects below which it is cheaper to keep garbage than to visit everything."""
_COUNTED_EVERY: Final = 4_096
_NEW_OBJECTS_MAX: Final = 700
"""New objects before a collection of the young generation. The command line,
which may have started this process, allows many more."""
_BATCH: Final = 3
"""Collections of the middle generation before a full one, which then takes milliseconds for some
20,000 objects. Python's default waits until a quarter of all objects are new."""


class _GcCallback:
    def __init__(
        self,
        *,
        soon: Callable[[Callable[[], int]], object],
        in_use: Callable[[], int],
        may_take_long: Callable[[], bool],
        freeze_count_min: int,
        counted_every: int,
    ) -> None:
        self._counted_every = counted_every
        self._collections = 0
        self._soon = soon
        self._in_use = in_use
        self._may_take_long = may_take_long
        self._freeze_count_min = freeze_count_min
        self._is_scheduled = False

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if phase != "stop":
            return
        if info["generation"] == 2:
            self._freeze()
        elif gc.get_count()[2] >= _BATCH:
            self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._soon(self._collect)

    def _collect(self) -> int:
        self._is_scheduled = False
        return gc.collect()

    def _freeze(self) -> None:
        gc.freeze()
        self._collections += 1
        if self._collections >= self._counted_every and self._may_take_long():
            # Counting visits all of them: 0.1 s for ten million objects.
            self._collections = 0
            if gc.get_freeze_count() > self._freeze_count_min + 2 * self._in_use():
                # The next collection visits everything and freezes the survivors again. It runs
                # now, since this process may lead later and could not afford the pause then.
                gc.unfreeze()
                self._schedule()


def enable_incremental_gc(
    *,
    soon: Callable[[Callable[[], int]], object],
    in_use: Callable[[], int] = lambda: 0,
    may_take_long: Callable[[], bool] = lambda: True,
    freeze_count_min: int = _FREEZE_COUNT_MIN,
    counted_every: int = _COUNTED_EVERY,
) -> Callable[[], None]:
    """Enable incremental collection for the process, and return a function that disables it.

    Args:
        soon: Schedules a callback; must be thread-safe.
        in_use: Returns the estimated number of live objects.
        may_take_long: Returns whether a pause of seconds is acceptable now.
        freeze_count_min: Frozen objects are never visited again while there are fewer than this.
        counted_every: The number of collections after which frozen objects are counted.
    """
    callback = _GcCallback(
        soon=soon,
        in_use=in_use,
        may_take_long=may_take_long,
        freeze_count_min=freeze_count_min,
        counted_every=counted_every,
    )
    # Objects from the start, such as a loaded snapshot, are frozen without a collection. That
    # would take seconds, just when the cluster may need this process as leader.
    gc.freeze()
    gc.callbacks.append(callback)
    thresholds = gc.get_threshold()
    gc.set_threshold(_NEW_OBJECTS_MAX)

    def end() -> None:
        gc.set_threshold(*thresholds)
        gc.callbacks.remove(callback)
        gc.unfreeze()

    return end
