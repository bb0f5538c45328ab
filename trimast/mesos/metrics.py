"""Metrics that masters and agents share in `/metrics/snapshot`, by the names of Mesos."""

import os
from collections.abc import Iterator
from typing import Final

RESOURCES: Final = ("cpus", "gpus", "mem", "disk")
_SYSTEM_STATS: Final = {
    "avg_load_1min": "system/load_1min",
    "avg_load_5min": "system/load_5min",
    "avg_load_15min": "system/load_15min",
    "cpus_total": "system/cpus_total",
    "mem_total_bytes": "system/mem_total_bytes",
    "mem_free_bytes": "system/mem_free_bytes",
}


def system_metrics() -> dict[str, float]:
    """Return the load and memory of this machine."""
    page_bytes = os.sysconf("SC_PAGE_SIZE")
    memory = [os.sysconf(name) * page_bytes for name in ("SC_PHYS_PAGES", "SC_AVPHYS_PAGES")]
    values = (*os.getloadavg(), os.cpu_count() or 1, *memory)
    return dict(zip(_SYSTEM_STATS.values(), map(float, values), strict=True))


def system_stats() -> dict[str, float]:
    """Return the system metrics as `/system/stats` names them; only loads have a fraction."""
    metrics = system_metrics()
    stats: dict[str, float] = {}
    for name, metric in _SYSTEM_STATS.items():
        if "load" in name:
            stats[name] = metrics[metric]
        else:
            stats[name] = int(metrics[metric])
    return stats


def resource_metrics(
    process: str, name: str, total: float, used: float
) -> Iterator[tuple[str, float]]:
    """Return the resource metrics for a process named "master" or "slave"."""
    yield f"{process}/{name}_total", total
    yield f"{process}/{name}_used", used
    used_fraction = used / total if total else 0.0
    yield f"{process}/{name}_percent", used_fraction
    for of in ("total", "used", "percent"):  # There are no revocable resources.
        yield f"{process}/{name}_revocable_{of}", 0.0
