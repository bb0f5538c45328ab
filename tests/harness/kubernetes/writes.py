"""Measures for how long a user cannot write to the cluster."""

import time
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from typing import Final

from trimast.jobs import NeverStarts, submit

_INTERVAL_S: Final = 0.1


@contextmanager
def measure_write_gaps() -> Iterator[list[float]]:
    """Write continuously, and collect the seconds between acknowledgements. No write may fail."""
    # Scaling a service that fits on no agent costs an entry in the log, and no process.
    warnings.simplefilter("ignore", NeverStarts)
    service = submit("true", service=True, cpus=64)
    gaps_s: list[float] = []
    is_done = Event()

    def write() -> None:
        previous_s = time.monotonic()
        while not is_done.wait(_INTERVAL_S):
            service.scale(2 + len(gaps_s) % 2)
            now_s = time.monotonic()
            gaps_s.append(now_s - previous_s)
            previous_s = now_s

    with ThreadPoolExecutor(1) as executor:
        writer = executor.submit(write)
        try:
            yield gaps_s
        finally:
            is_done.set()
        writer.result()
    service.cancel()
