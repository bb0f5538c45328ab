"""Caps resources at what a role's quota limit and other roles' guarantees allow."""

from collections.abc import Mapping

from trimast.model.resources import NOTHING, Resources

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
    return Resources.of(cut, dict(resources.ranges), dict(resources.sets))


def times_within(one: Resources, allowed: Mapping[str, int], most: int) -> int:
    """Return how many instances that each need `one` may start, up to `most`."""
    for name, milli in one.amounts.scalars:
        if name in allowed:
            most = min(most, allowed[name] // milli)
    return most
