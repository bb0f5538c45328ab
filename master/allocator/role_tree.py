"""Keeps roles, and those who use resources in them, in the order in which they are served.

At each node of the tree, the child with the smallest dominant share divided by its weight comes
first. The frameworks and jobs of a role compete as one more child of it, with weight 1, beside its
sub-roles. Source: Mesos' hierarchical allocation, and Bhattacharya et al., "Hierarchical Scheduling
for Diverse Datacenter Workloads", SoCC 2013.
"""

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from master.allocator.role_node import (
    PAST,
    Amounts,
    RoleNode,
    add_to,
    changes_to,
    child_of,
    has,
    leaves_of,
    places_above,
    upwards,
)
from master.registry.records import WEIGHT_MILLI, Participant, RoleRecord
from trimast.model.framework import ancestor_roles
from trimast.model.job import JOBS
from trimast.model.resources import NOTHING, Resources

_WHOLE: Final = 1 << 60
"""Share of all of a resource."""


@dataclass(slots=True)
class RoleTree:
    """
    A change costs O(log n) in the number of children of each node from the participant upwards.

    Attributes:
        cluster: thousandths of each resource of all agents together.
        roles: what operators have set. Call `set_up` after a change.
        wanting: who wants resources; changed by `add` and `remove`.
    """

    cluster: Amounts = field(default_factory=dict)
    roles: Mapping[str, RoleRecord] = field(default_factory=dict)
    wanting: dict[Participant, None] = field(default_factory=dict)
    _root: RoleNode = field(default_factory=lambda: RoleNode(None, ""))
    _leaves: dict[Participant, RoleNode] = field(default_factory=dict)
    _guaranteed: frozenset[str] = frozenset()
    """Resources of which some role has a guarantee."""
    _has_limits: bool = False
    _with_past: set[str] = field(default_factory=set)
    _factors: Amounts = field(default_factory=dict)
    """Shares by thousandth of each resource, since divisions take longer."""
    _cluster_changed: bool = False
    _places_given: int = 0

    def __post_init__(self) -> None:
        self.set_up(self.roles)

    def __len__(self) -> int:
        """Number of participants that want resources."""
        return len(self.wanting)

    def __contains__(self, participant: Participant) -> bool:
        return participant in self.wanting

    def least_served(self) -> Iterator[Participant]:
        """All who want resources, in their order. Do not change the tree while iterating."""
        self._refresh()
        return leaves_of(self._root)

    def in_order(self, participants: Iterable[Participant]) -> list[Participant]:
        """Some of those who want resources, in their order."""
        self._refresh()
        return sorted(participants, key=lambda each: places_above(self._leaves[each]))

    def add(self, participant: Participant) -> None:
        """Note that it wants resources."""
        if participant not in self.wanting:
            self.wanting[participant] = None
            self._join(self._leaf(participant))

    def remove(self, participant: Participant) -> None:
        """It wants no more resources. What it uses still counts."""
        if participant in self.wanting:
            del self.wanting[participant]
            self._leave(self._leaves[participant])
            self._forget(self._leaves[participant])

    def set_used(self, participant: Participant, used: Resources) -> None:
        leaf = self._leaf(participant)
        self._use(leaf, changes_to(dict(used.amounts.scalars), leaf.used))
        self._forget(leaf)

    def give(self, participant: Participant, more: Resources) -> None:
        """Add resources to those that it uses."""
        self._use(self._leaves[participant], more.amounts.scalars)

    def set_idle(self, role: str, idle: Resources) -> None:
        """Set what is reserved for exactly this role, and not used."""
        node = self._group(role)
        changes = changes_to(dict(idle.amounts.scalars), node.idle)
        for each in upwards(node):
            add_to(each.idle, changes)
            self._keep(each)
        self._forget(node)

    def set_past(self, past: Mapping[str, Mapping[str, float]]) -> None:
        """Set what was used lately in each role, in thousandths, as an average over that time."""
        for role in self._with_past - past.keys():
            self._change_past(role, {})
        for role, amounts in past.items():
            self._change_past(role, {name: round(milli * PAST) for name, milli in amounts.items()})
        self._with_past = set(past)
        self._cluster_changed = True

    def _change_past(self, role: str, past: Amounts) -> None:
        node = self._group(role)
        changes = changes_to(past, node.past)
        for each in upwards(node):
            add_to(each.past, changes)
        self._forget(node)

    def resize_cluster(self, before: Resources = NOTHING, after: Resources = NOTHING) -> None:
        """Replace an agent's resources `before` by `after`. This changes all shares."""
        for name, milli in before.amounts.scalars:
            self.cluster[name] -= milli
        for name, milli in after.amounts.scalars:
            self.cluster[name] = self.cluster.get(name, 0) + milli
        self._cluster_changed = True

    def set_up(self, names: Iterable[str]) -> None:
        """Follow the changed settings of these roles."""
        limits = (role.limit for role in self.roles.values())
        self._has_limits = any(limit.each for limit in limits)
        guaranteed = {one.name for role in self.roles.values() for one in role.guarantee.each}
        self._guaranteed |= guaranteed  # Those without a guarantee now are not kept any more.
        for name in names:
            node = self._role(name)
            self._set_up(node, name)
            for each in upwards(node):
                self._keep(each)
            self._forget(node)
        self._guaranteed = frozenset(guaranteed)
        self._cluster_changed = True

    def allowed(self, participant: Participant) -> Amounts:
        """How much more it may use now, by the limits of its roles and the guarantees of others.

        Returns:
            thousandths; a resource that is absent is not limited.
        """
        if not (self._has_limits or self._guaranteed):
            return {}
        node = self._leaf(participant)
        allowed = self._not_kept_for_others(node)
        for each in upwards(node):
            for name, most in each.limit.items():
                left = max(0, most - has(each, name))
                allowed[name] = min(left, allowed.get(name, left))
        self._forget(node)
        return allowed

    def limits_against(
        self, role: str, more: Resources
    ) -> Iterator[tuple[RoleRecord, str, int, int]]:
        """The limits that do not allow so much more: role, name of the resource, how much of it is
        used, and how much may be."""
        for name in (role, *ancestor_roles(role)):
            record = self.roles.get(name)
            if record is None:
                continue
            node = self._role(name)
            for one in record.limit.each:
                used, asked = has(node, one.name), more.amounts.scalar_milli(one.name)
                if asked and used + asked > one.milli:
                    yield record, one.name, used, one.milli

    def used(self, role: str, name: str) -> int:
        """Thousandths of a resource that the role and those below it use or have reserved."""
        return has(self._role(role), name)

    def is_exceeded(self, role: str) -> bool:
        """Whether a role uses more than its limit."""
        node = self._role(role)
        return any(has(node, name) > most for name, most in node.limit.items())

    def times_owed(self, role: str, one: Resources, most: int) -> int:
        """How many times `one` is missing in what this role, or one above it, is guaranteed."""
        times = 0
        for node in upwards(self._role(role)):
            missing = [
                max(0, node.guarantee[name] - has(node, name)) // milli
                for name, milli in one.amounts.scalars
                if name in node.guarantee
            ]
            if missing:
                times = max(times, min(most, *missing))
        return times

    def can_spare(self, role: str, less: Resources, other: str) -> bool:
        """Whether a role, and those above it, keep their guarantees without so much of what they
        use, if it goes to another role."""
        shared = set(upwards(self._role(other)))
        return all(
            has(node, name) - milli >= node.guarantee.get(name, 0)
            for node in upwards(self._role(role))
            if node not in shared
            for name, milli in less.amounts.scalars
        )

    def _not_kept_for_others(self, leaf: RoleNode) -> Amounts:
        """What is free without the guarantees of others. A role below its own guarantee may use as
        much as is missing, even if there is too little for all. Jobs can be stopped later, so they
        borrow what is kept for roles that want nothing."""
        root, allowed = self._root, Amounts()
        is_job = isinstance(leaf.key, Participant) and leaf.key.framework_id == JOBS
        lent = [each for each in root.children.values() if each.place is None] if is_job else []
        for name in self._guaranteed:
            for_others = -sum(each.kept.get(name, 0) for each in lent)
            for node in upwards(leaf):
                if node.parent is not None:
                    for_others += node.parent.kept_below.get(name, 0) - node.kept.get(name, 0)
            free = self.cluster.get(name, 0) - has(root, name)
            allowed[name] = max(0, max(free, root.kept_below.get(name, 0)) - for_others)
        return allowed

    def _use(self, leaf: RoleNode, changes: Collection[tuple[str, int]]) -> None:
        """Most of the time of an allocation is spent here."""
        node: RoleNode | None = leaf
        while node is not None:
            used, place, parent = node.used, node.place, node.parent
            for name, milli in changes:
                used[name] = used.get(name, 0) + milli
            if self._guaranteed:
                self._keep(node)
            # The order of a single child does not matter.
            if place is not None and parent is not None and len(parent.waiting) > 1:
                share = self._share(node)
                if share != place[0]:
                    waiting = parent.waiting
                    del waiting[0 if waiting[0] is place else bisect_left(waiting, place)]
                    # Of equal shares, the one that was served last comes last. Otherwise the newest
                    # of many roles would never have a turn.
                    self._places_given += 1
                    node.place = (share, self._places_given if share > place[0] else place[1], node)
                    insort(waiting, node.place)
            node = parent

    def _keep(self, node: RoleNode) -> None:
        """Adapt what is kept for a role to what it uses."""
        for name in self._guaranteed:
            owed = node.guarantee.get(name, 0) - has(node, name)
            kept = max(0, owed, node.kept_below.get(name, 0))
            change = kept - node.kept.get(name, 0)
            if change:
                add_to(node.kept, [(name, change)])
                if node.parent is not None:
                    add_to(node.parent.kept_below, [(name, change)])

    def _join(self, node: RoleNode) -> None:
        """Enter a node, and those above it, into the lists of those who wait."""
        parent = node.parent
        if node.place is not None or parent is None:
            return
        if len(parent.waiting) == 1:  # It was not moved while it was alone.
            [(_, age, other)] = parent.waiting
            other.place = parent.waiting[0] = (self._share(other), age, other)
        self._places_given += 1
        node.place = (self._share(node), self._places_given, node)
        insort(parent.waiting, node.place)
        self._join(parent)

    def _leave(self, node: RoleNode) -> None:
        parent, place = node.parent, node.place
        if parent is None or place is None or node.waiting:
            return
        del parent.waiting[bisect_left(parent.waiting, place)]
        node.place = None
        self._leave(parent)

    def _share(self, node: RoleNode) -> int:
        share = 0
        factors = self._factors
        for name, milli in node.used.items():
            part = milli * factors.get(name, 0)
            if part > share:
                share = part
        if node.past:
            share += max(milli * factors.get(name, 0) // PAST for name, milli in node.past.items())
        return share * WEIGHT_MILLI // node.weight_milli

    def _refresh(self) -> None:
        if self._cluster_changed:
            self._cluster_changed = False
            self._factors = {name: _WHOLE // total for name, total in self.cluster.items() if total}
            self._sort_again(self._root)

    def _sort_again(self, parent: RoleNode) -> None:
        for _, age, node in parent.waiting:
            node.place = (self._share(node), age, node)
            self._sort_again(node)
        parent.waiting = sorted(node.place for _, _, node in parent.waiting if node.place)

    def _leaf(self, participant: Participant) -> RoleNode:
        leaf = self._leaves.get(participant)
        if leaf is None:
            group = self._group(participant.role)
            leaf = self._leaves[participant] = group.children[participant] = RoleNode(
                group, participant
            )
        return leaf

    def _group(self, role: str) -> RoleNode:
        """The node of the participants of a role."""
        return child_of(self._role(role), "")

    def _role(self, name: str) -> RoleNode:
        node, path = self._root, ""
        for part in name.split("/"):
            path = f"{path}/{part}" if path else part
            is_new = part not in node.children
            node = child_of(node, part)
            if is_new and path in self.roles:
                self._set_up(node, path)
        return node

    def _set_up(self, node: RoleNode, name: str) -> None:
        role = self.roles.get(name, RoleRecord(name))
        node.weight_milli = role.weight_milli
        node.limit = {one.name: one.milli for one in role.limit.each}
        node.guarantee = {one.name: one.milli for one in role.guarantee.each}

    def _forget(self, node: RoleNode) -> None:
        """Drop nodes without any meaning. Those with limits or guarantees stay."""
        while node.parent is not None and node.is_useless and not (node.limit or node.guarantee):
            del node.parent.children[node.key]
            if isinstance(node.key, Participant):
                del self._leaves[node.key]
            node = node.parent
