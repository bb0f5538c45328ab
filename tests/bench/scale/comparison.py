"""Condenses the results of the failover benchmark, and compares those of two builds."""

from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, Final

FIGURES: Final = (
    "leader_s",
    "schedulable_s",
    "reported_s",
    "agents_back_s",
    "vanished_s",
    "leader_cpu_s",
    "leader_peak_mib",
    "idle_masters_cpu_s",
    "idle_softirq_s",
)


def medians_of(results: Sequence[Mapping[str, Any]]) -> dict[str, float]:
    medians = {}
    for name in FIGURES:
        values = [result[name] for result in results if result.get(name) is not None]
        if values:
            medians[name] = round(median(values), 3)
    return medians


def ratios_of(measured: Mapping[str, float], other: Mapping[str, float]) -> dict[str, float]:
    return {name: round(measured[name] / other[name], 3) for name in measured if other.get(name)}
