"""Tells the task of a job its CPUs and memory; see docs/decisions/0058-memory-and-stopping.md."""

import math
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from trimast.agent.core.limits import (
    OOM_SCORE_ABOVE_REQUEST,
    OOM_SCORE_WITHOUT_REQUEST,
    BoundsRules,
    bounds_of,
)
from trimast.model.jobs.threads import OPENMP_OVERRIDES, OPENMP_VARIABLE, THREAD_VARIABLES
from trimast.model.resources import Resources
from trimast.model.task import Limits, TaskInfo
from trimast.model.units import MIB

_UNBUFFERED: Final = ("PYTHONUNBUFFERED", "1")
"""Python would hold back its output until a buffer is full, and lose it if the task is stopped."""


class JobSize(NamedTuple):
    """What follows from the resources of a job.

    Attributes:
        limits: The job's limits, or the agent's default.
        rss_bytes: The value of RLIMIT_RSS, which only programs such as Dask read; 0 for none.
        oom_score_adj: The higher, the sooner the kernel kills the task if the machine is full.
    """

    limits: Limits = ()
    variables: tuple[tuple[str, str], ...] = ()
    rss_bytes: int = 0
    oom_score_adj: int = 0

    def apply(self, task: TaskInfo) -> TaskInfo:
        """Return the task with these limits and variables. Its own variables take precedence."""
        task_variables = task.command.environment
        added = self.variables
        if any(name == OPENMP_VARIABLE for name, _ in task_variables):
            added = tuple((name, value) for name, value in added if name not in OPENMP_OVERRIDES)
        if task.kill_grace_ms is not None:
            # torchrun would kill its workers 30 s after the stop signal.
            grace_s = math.ceil(task.kill_grace_ms / 1000)
            added += (("TORCH_ELASTIC_SHUTDOWN_TIMEOUT", str(grace_s)),)
        command = replace(task.command, environment=(_UNBUFFERED, *added, *task_variables))
        return replace(task, command=command, limits=self.limits)


NO_SIZE: Final = JobSize()


@lru_cache(64)  # Most tasks have the same resources as recent tasks.
def size_of(resources: Resources, limits: Limits, default_limit_mib: int) -> JobSize:
    """Return the size of a job's task.

    Args:
        default_limit_mib: The memory limit of a job that names no memory, or 0 for none.
    """
    request_milli = resources.amounts.scalar_milli("mem")
    limit_milli = dict(limits).get("mem", request_milli)
    if limit_milli is None:
        score = OOM_SCORE_WITHOUT_REQUEST
        limits = (("mem", default_limit_mib * 1000 or None),)
    elif limit_milli > request_milli:
        score = OOM_SCORE_ABOVE_REQUEST
    else:
        score = 0
    limit_bytes = bounds_of(resources, limits, BoundsRules()).mem_bytes or 0
    cpus = str(max(1, resources.amounts.scalar_milli("cpus") // 1000))
    variables = [("TRIMAST_CPUS", cpus), ("TRIMAST_MEMORY_MIB", str(request_milli // 1000))]
    if limit_bytes:
        variables.append(("TRIMAST_MEMORY_LIMIT_MIB", str(limit_bytes // MIB)))
    variables += [(name, cpus) for name in THREAD_VARIABLES]
    return JobSize(limits, tuple(variables), limit_bytes, score)
