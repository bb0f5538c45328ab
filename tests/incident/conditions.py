"""Polls for conditions, slowly enough to leave the CPU to the cluster."""

import time
from collections.abc import Callable
from typing import Final

TIMEOUT_S: Final = 120.0
POLL_S: Final = 0.5


def wait_until[T](check: Callable[[], T], what: str, details: Callable[[], object] = str) -> T:
    """Return the first true result of `check`, or fail with the description and the details."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while not (result := check()):
        assert time.monotonic() < deadline_s, f"timed out waiting until {what}: {details()}"
        time.sleep(POLL_S)
    return result
