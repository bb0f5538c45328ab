"""Isolation settings, and the cgroup limits that follow from a task's resources."""

from collections.abc import Mapping
from enum import StrEnum
from functools import lru_cache
from typing import Final

from msgspec import Struct

from trimast.agent.launcher.cgroups.interface import PERIOD_US, Bounds
from trimast.model.resources import Resources
from trimast.model.task import Limits
from trimast.model.units import MIB

OOM_SCORE_WITHOUT_REQUEST: Final = 1_000
OOM_SCORE_ABOVE_REQUEST: Final = 500
SHARES_PER_CORE: Final = 1024
SHARES_MIN: Final = 2
QUOTA_US_MIN: Final = 1_000
MEM_BYTES_MIN: Final = 32 * 1024 * 1024
"""With less memory, most programs fail before they can report the reason."""


class BoundsRules(Struct, frozen=True):
    """The settings that affect cgroup limits; see `agent/config.py`.

    Attributes:
        pids_max: The process limit, or 0 for no limit.
        enforce_cpu: True to limit tasks without a CPU limit to their request.
    """

    pids_max: int = 4_096
    enforce_cpu: bool = False


@lru_cache(64)  # Most tasks have the same resources as recent tasks.
def bounds_of(resources: Resources, limits: Limits, rules: BoundsRules) -> Bounds:
    resources = resources.amounts
    cpus_milli = resources.scalar_milli("cpus")
    requested_bytes = max(MEM_BYTES_MIN, _mib_milli_to_bytes(resources.scalar_milli("mem")))
    named = dict(limits)
    return Bounds(
        cpu_shares=max(SHARES_MIN, cpus_milli * SHARES_PER_CORE // 1000),
        cpu_quota_us=_quota_us(cpus_milli, named, rules),
        mem_bytes=_hard_bytes(requested_bytes, named),
        mem_soft_bytes=requested_bytes,
        pids_max=rules.pids_max or None,
    )


def _quota_us(cpus_milli: int, named: Mapping[str, int | None], rules: BoundsRules) -> int | None:
    default_milli = cpus_milli if rules.enforce_cpu else None
    limit_milli = named.get("cpus", default_milli)
    if limit_milli is None:
        return None
    return max(QUOTA_US_MIN, limit_milli * PERIOD_US // 1000)


def _hard_bytes(requested_bytes: int, named: Mapping[str, int | None]) -> int | None:
    if "mem" not in named:
        return requested_bytes
    limit_milli = named["mem"]
    if limit_milli is None:
        return None
    return max(requested_bytes, _mib_milli_to_bytes(limit_milli))


def _mib_milli_to_bytes(milli: int) -> int:
    return milli * MIB // 1000


class Isolation(StrEnum):
    AUTO = "auto"
    """Use cgroups if the agent is allowed to, and otherwise behave like PROCESS."""
    CGROUP = "cgroup"
    """Require cgroups. The agent does not start without them."""
    PROCESS = "process"
    """Tasks have only process groups, which limit nothing."""


class ImagePull(StrEnum):
    IF_NOT_PRESENT = "if-not-present"
    ALWAYS = "always"
    NEVER = "never"
