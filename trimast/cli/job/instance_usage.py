"""Shows what running instances use, so that `trimast job show` reveals an idle GPU."""

import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Final

from trimast.jobs.api import JobApi
from trimast.model.units import format_mib
from trimast.net.client.responses import GpuUsage, InstanceRow, TaskUsage
from trimast.net.errors import ClusterError, Denied, NotFound

MEASURED_MAX: Final = 10
"""Each sample of an instance costs a request to its agent."""
TIMEOUT_S: Final = 1.0
INTERVAL_S: Final = 0.3
"""The time between two samples. It spans several of the periods in which a CPU limit applies."""


def measure_instances(
    client: JobApi, instances: Iterable[InstanceRow], sample_count: int
) -> dict[str, list[TaskUsage]]:
    """Return samples of the first running instances, by task id.

    The requests are concurrent, so all unresponsive agents together cost one timeout. Their
    instances have no samples. An instance whose usage is not available at all is left out.
    """
    impatient = JobApi(client.api.limited_to(TIMEOUT_S))

    def measure(instance: InstanceRow) -> list[TaskUsage] | None:
        samples: list[TaskUsage] = []
        try:
            while len(samples) < sample_count:
                if samples:
                    time.sleep(INTERVAL_S)
                samples.append(impatient.usage(instance))
        except NotFound, Denied:
            return None  # For example, it has just finished, or its agent has no cgroups.
        except ClusterError:
            pass
        return samples

    running = (row for row in instances if row["state"] in ("running", "unhealthy"))
    chosen = list(islice(running, MEASURED_MAX))
    with ThreadPoolExecutor(MEASURED_MAX) as threads:
        measured = zip(chosen, threads.map(measure, chosen), strict=True)
        return {row["task_id"]: samples for row, samples in measured if samples is not None}


def describe_usage(instance: InstanceRow, samples: list[TaskUsage]) -> Iterator[str]:
    """Yield a line about the CPU and the memory of an instance, and one for each GPU."""
    if not samples:
        yield "uses: unknown, because its agent has not responded in time"
        return
    first = samples[0]
    usage = samples[-1]
    cpus = usage["asked"].get("cpus", 0) / 1000
    figures = []
    if (interval_s := usage["at_s"] - first["at_s"]) > 0:
        # Without a counter in the cgroup, the agent adds up processes, and may miss one that exits.
        used_s = max(0.0, usage["cpu_s"] - first["cpu_s"])
        figures.append(f"{used_s / interval_s:.2f} CPUs now")
    if (started_at_ms := instance["started_at_ms"]) is not None:
        elapsed_s = max(1.0, usage["at_s"] - started_at_ms / 1000)
        figures.append(f"{usage['cpu_s'] / elapsed_s:.2f} of {cpus:g} CPUs on average")
    figures.append(f"memory {format_mib(usage['mem_bytes'])}")
    yield f"uses: {', '.join(figures)}"
    for number, gpu in usage.get("gpus", {}).items():
        yield f"gpu {number}: {_describe_gpu(gpu)}"


def _describe_gpu(gpu: GpuUsage) -> str:
    text = "utilization unknown" if gpu["utilization"] is None else f"{gpu['utilization']:.0%} busy"
    if gpu["memory_used_bytes"] is None or gpu["memory_bytes"] is None:
        return text
    used = format_mib(gpu["memory_used_bytes"])
    return f"{text}, memory {used} of {format_mib(gpu['memory_bytes'])}"
