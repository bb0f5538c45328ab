"""Exponential backoff for retries."""

from random import Random


def retry_delay_ms(attempt: int, random: Random, *, first_ms: int, max_ms: int) -> int:
    """Return an exponential backoff from `first_ms` up to `max_ms`, minus up to 50% jitter.

    The jitter spreads out the reconnects of the many clients of a restarted master.

    Args:
        attempt: 0 for the first retry.
    """
    ceiling_ms = min(max_ms, first_ms << min(attempt, 32))
    return ceiling_ms - random.randrange(ceiling_ms // 2 + 1)
