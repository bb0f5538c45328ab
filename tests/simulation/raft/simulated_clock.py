"""Runs pysyncobj with a simulated clock."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from trimast.replication.pinned import syncobj


class _NoPoller:
    def poll(self, timeout: float) -> None:
        pass


@contextmanager
def simulated_clock(now_s: Callable[[], float]) -> Iterator[None]:
    """Also hides its log messages."""
    clock, poller = syncobj.monotonicTime, syncobj.createPoller
    syncobj.monotonicTime = now_s
    syncobj.createPoller = lambda kind: _NoPoller()
    complaints = logging.getLogger("pysyncobj")
    was_propagating, complaints.propagate = complaints.propagate, False
    try:
        yield
    finally:
        syncobj.monotonicTime, syncobj.createPoller = clock, poller
        complaints.propagate = was_propagating
