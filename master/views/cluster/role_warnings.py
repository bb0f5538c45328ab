"""Detects role settings that are probably mistakes and must be forced.

The leader itself checks limits against current usage.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping

from trimast.master.registry.cluster.roles import SetRoles
from trimast.master.registry.records import RoleRecord
from trimast.master.registry.state import RegistryState
from trimast.model.framework import ancestor_roles
from trimast.model.resources import Resources, total_scalars


def validate_names(registry: RegistryState, command: SetRoles) -> str | None:
    """Return an error if a limit names a resource that no agent has, or None."""
    limits = [change.limit for change in command.changes if change.limit is not None]
    limits += [rule.bounds.amounts for rule in command.rules]
    known = [name for name, _ in _total_of_agents(registry).scalars]
    unknown = [amount.name for limit in limits for amount in limit.each if amount.name not in known]
    if command.is_forced or not known or not unknown:
        return None
    return f"no agent has {unknown[0]}, only {', '.join(known)}"


def validate_guarantees(registry: RegistryState, command: SetRoles) -> str | None:
    """Return an error if the guarantees add up to more than the cluster has, or None."""
    if command.is_forced or not any(c.guarantee and c.guarantee.each for c in command.changes):
        return None
    total = _total_of_agents(registry)
    guaranteed = _guaranteed(command.applied_to(registry.roles))
    if total.covers(guaranteed):
        return None
    return f"the guarantees of all roles add up to {guaranteed}, but the agents have only {total}"


def _total_of_agents(registry: RegistryState) -> Resources:
    agents = registry.agents.values()
    return total_scalars(a.info.resources for a in agents if a.is_reachable)


def _guaranteed(roles: Mapping[str, RoleRecord]) -> Resources:
    """Return the total of all guarantees. A role's guarantee includes its descendants'."""
    below: defaultdict[str, Counter[str]] = defaultdict(Counter)
    names = {role for name in roles for role in (name, *ancestor_roles(name))}
    # Children come before their parents, and the top-level roles add up under "".
    for name in sorted(names, key=lambda name: name.count("/"), reverse=True):
        guarantee: Counter[str] = Counter()
        if name in roles:
            guarantee = Counter(
                {amount.name: amount.milli for amount in roles[name].guarantee.each}
            )
        # The union of two counters has the larger amount of each resource.
        effective = below[name] | guarantee
        parent = name.rpartition("/")[0]
        below[parent] += effective
    return Resources(tuple(sorted(below[""].items())))
