"""Computes dominant shares, and the resources that a quota allows."""

from collections.abc import Iterable, Mapping
from typing import Final

from trimast.model.gpu_shares import GPU_MILLI
from trimast.model.resources import NOTHING, Resources

WHOLE_CLUSTER: Final = 1 << 40
"""The share of a framework that holds all of some resource."""


def dominant_share(held: Iterable[tuple[str, int]], cluster: Mapping[str, int]) -> int:
    """Return the largest fraction held of any resource, from 0 to `WHOLE_CLUSTER`.

    It is an integer because frameworks are constantly sorted by it, and comparing fractions is ten
    times slower. Resources that the cluster does not have are ignored.
    Source: Ghodsi et al., "Dominant Resource Fairness", NSDI 2011, section 4.

    Args:
        held, cluster: Amounts in thousandths, by resource name.
    """
    share = 0
    for name, milli in held:
        total = cluster.get(name)
        if total:
            share = max(share, milli * WHOLE_CLUSTER // total)
    return share


_NEEDED = ("cpus", "mem")
"""No task can run without these resources."""


def within(resources: Resources, allowed: Mapping[str, int]) -> Resources:
    """Return the part of `resources` that may be offered.

    Reserved resources and ports are never capped.

    Args:
        allowed: The result of `RoleTree.allowed`.

    Returns:
        The same object if all of it is allowed, or nothing if no task could run on the rest.
    """
    scalars = resources.scalars
    if all(milli <= allowed.get(name, milli) for name, milli in scalars):
        return resources
    is_reserved = any("(" in name for name, _ in scalars)
    if not is_reserved and any(allowed.get(name, 1) <= 0 for name in _NEEDED):
        return NOTHING
    cut = {name: min(milli, allowed.get(name, milli)) for name, milli in scalars}
    if "gpus" in cut:  # The shares of jobs can leave a fraction of a limit, which no task can use.
        cut["gpus"] -= cut["gpus"] % GPU_MILLI
    return Resources.of(cut, dict(resources.ranges), dict(resources.sets))


def times_within(needed: Resources, allowed: Mapping[str, int], limit: int) -> int:
    """Return how many instances may start, up to `limit`, if each one takes `needed`."""
    for name, milli in needed.amounts.scalars:
        if name in allowed:
            limit = min(limit, allowed[name] // milli)
    return limit
