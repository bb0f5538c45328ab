"""Scarce resources, such as GPUs and licenses: all that are not part of every machine."""

from functools import lru_cache
from typing import Final

from trimast.model.resources import Resources

_COMMON: Final = frozenset(("cpus", "mem", "disk"))


@lru_cache(maxsize=4096)
def scarce_names(resources: Resources) -> frozenset[str]:
    """Return the names of the scarce resources among these, whether reserved or not."""
    return frozenset(name for name, _ in resources.amounts.scalars) - _COMMON


def count_unneeded(needed: Resources, total: Resources) -> int:
    """Return how many kinds of scarce resources an agent has that an instance does not need."""
    return len(scarce_names(total) - scarce_names(needed))


def measure_stranding(needed: Resources, total: Resources, free: Resources) -> int:
    """Return how many thousandths of scarce resources an instance would strand on an agent.

    A free GPU is stranded to the extent that its share of the agent's CPU or memory is in use.
    The result is negative for an instance that makes use of a stranded GPU.
    Source: Verma et al., "Large-scale cluster management at Google with Borg", 2015, section 3.2.
    """
    scarce = scarce_names(total)
    totals = dict(total.scalars)
    left = dict(free.scalars)
    before = _sum_stranded(scarce, totals, left)
    for name, milli in needed.scalars:
        left[name] -= milli
    return round(_sum_stranded(scarce, totals, left) - before)


def _sum_stranded(scarce: frozenset[str], total: dict[str, int], free: dict[str, int]) -> float:
    usable_share = min(free.get(name, 0) / total.get(name, 1) for name in ("cpus", "mem"))
    return sum(
        max(0, milli - usable_share * total.get(name, 0))
        for name, milli in free.items()
        if name in scarce
    )
