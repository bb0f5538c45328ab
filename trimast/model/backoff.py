"""Exponential backoff for retries."""

from random import Random
from typing import Final

_DOUBLINGS_MAX: Final = 32
"""Keeps the shifted integer small, however many attempts have failed."""


def exponential_delay_ms(attempt: int, *, first_ms: int, max_ms: int) -> int:
    """Return `first_ms`, doubled for each attempt, up to `max_ms`.

    The registry computes replicated state from the result, so it must be the same in every release.

    Args:
        attempt: 0 for the first retry.

    Raises:
        ValueError: `attempt` is negative.
    """
    return min(max_ms, first_ms << min(attempt, _DOUBLINGS_MAX))


def retry_delay_ms(attempt: int, random: Random, *, first_ms: int, max_ms: int) -> int:
    """Return an exponential backoff from `first_ms` up to `max_ms`, minus up to 50% jitter.

    The jitter spreads out the reconnects of the many clients of a restarted master.

    Args:
        attempt: 0 for the first retry.
    """
    ceiling_ms = exponential_delay_ms(attempt, first_ms=first_ms, max_ms=max_ms)
    return ceiling_ms - random.randrange(ceiling_ms // 2 + 1)
