"""Dominant resource fairness: the fraction of the cluster that a framework holds, as an integer."""

from collections.abc import Iterable, Mapping
from typing import Final

WHOLE_CLUSTER: Final = 1 << 40
"""The share of a framework that holds all of some resource."""


def dominant_share(held: Iterable[tuple[str, int]], cluster: Mapping[str, int]) -> int:
    """Return the largest fraction held of any resource, from 0 to `WHOLE_CLUSTER`.

    It is an integer because frameworks are constantly sorted by it, and comparing fractions is ten
    times slower. Resources that the cluster does not have are ignored.
    Source: Ghodsi et al., "Dominant Resource Fairness", NSDI 2011, section 4.

    Args:
        held, cluster: thousandths by the name of the resource.
    """
    share = 0
    for name, milli in held:
        total = cluster.get(name)
        if total:
            share = max(share, milli * WHOLE_CLUSTER // total)
    return share
