"""Results of one load: throughput and latencies."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from tests.bench.spread import Median


@dataclass(frozen=True, slots=True)
class Measured:
    """The throughput and latencies under one load.

    Attributes:
        rate: commits per second.
        failed: writes that were not committed. No other figure includes them.
    """

    outstanding: int
    rate: float
    p50_ms: float
    p99_ms: float
    failed: int = 0


def measured(
    outstanding: int, latencies_s: Sequence[float], seconds: float, failed: int = 0
) -> Measured:
    if not latencies_s:
        return Measured(outstanding, 0.0, float("nan"), float("nan"), failed)
    rate = len(latencies_s) / seconds
    return Measured(
        outstanding,
        round(rate, 1),
        round(percentile(latencies_s, 50) * 1000, 3),
        round(percentile(latencies_s, 99) * 1000, 3),
        failed,
    )


def percentile(values: Sequence[float], percent: float) -> float:
    """By nearest rank, so the result is always one of the values."""
    ordered = sorted(values)
    return ordered[max(0, math.ceil(len(ordered) * percent / 100) - 1)]


def median_of(rounds: Sequence[Measured]) -> Measured:
    """The median of each figure over several runs."""
    return Measured(
        rounds[0].outstanding,
        Median(each.rate for each in rounds),
        Median(each.p50_ms for each in rounds),
        Median(each.p99_ms for each in rounds),
        sum(each.failed for each in rounds),
    )
