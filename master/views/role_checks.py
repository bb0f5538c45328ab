"""Finds settings of roles that are probably mistakes, so that operators have to force them.

The leader itself checks limits against what is used.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping

from master.registry.records import AgentState, RoleRecord
from master.registry.roles import SetRoles
from master.registry.state import RegistryState
from trimast.model.framework import ancestor_roles
from trimast.model.resources import Resources, total_scalars


def fault_of_names(registry: RegistryState, command: SetRoles) -> str | None:
    """A limit for something that no agent has, probably misspelled; None if there is none."""
    limits = [change.limit for change in command.changes if change.limit is not None]
    known = [name for name, _ in _total_of_agents(registry).scalars]
    strange = [one.name for limit in limits for one in limit.each if one.name not in known]
    if command.is_forced or not known or not strange:
        return None
    return f"no agent has {strange[0]}, only {', '.join(known)}"


def fault_of_guarantees(registry: RegistryState, command: SetRoles) -> str | None:
    """Guarantees that are more than the cluster has, all together; None if there are none."""
    if command.is_forced or not any(c.guarantee and c.guarantee.each for c in command.changes):
        return None
    total = _total_of_agents(registry)
    kept = _guaranteed(command.applied_to(registry.roles))
    if total.covers(kept):
        return None
    return f"the guarantees of all roles are {kept} together, and the agents have {total}"


def _total_of_agents(registry: RegistryState) -> Resources:
    agents = registry.agents.values()
    return total_scalars(a.info.resources for a in agents if a.state is AgentState.ACTIVE)


def _guaranteed(roles: Mapping[str, RoleRecord]) -> Resources:
    """What a role is sure to get includes what those below it are."""
    below: defaultdict[str, Counter[str]] = defaultdict(Counter)
    names = {each for name in roles for each in (name, *ancestor_roles(name))}
    for name in sorted(names, key=lambda name: name.count("/"), reverse=True):
        own = roles[name].guarantee.each if name in roles else ()
        more = below[name] | Counter({one.name: one.milli for one in own})
        below[name.rpartition("/")[0]] += more
    return Resources(tuple(sorted(below[""].items())))
