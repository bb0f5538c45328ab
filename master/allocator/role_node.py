"""Nodes of the role tree, with the used and guaranteed resources of each subtree."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from master.registry.records import WEIGHT_MILLI, Participant

Place = tuple[int, int, "RoleNode"]
"""A node's sort key: weighted share, age and the node itself. Ages are unique."""
Amounts = dict[str, int]
"""Amounts in thousandths, by resource name."""
PAST_USAGE_SCALE: Final = 1_000_000
"""Past usage is counted in this fraction of a thousandth, because it is averaged over a week."""


@dataclass(slots=True, eq=False)
class RoleNode:
    """The root, a role, the group of a role's participants, or a single participant.

    Attributes:
        key: The node's name among its siblings, or "" for the group of a role's participants.
        used: The resources that the subtree uses.
        idle: Unused resources that are reserved for the role or its sub-roles.
        past: The average recent usage, scaled by `PAST_USAGE_SCALE`. It affects only the order.
        kept: The unused part of its guarantee, and at least the sum of its children's.
        kept_below: The sum of `kept` over its children.
        waiting: The children that want resources, in allocation order.
        place: Its entry in the parent's `waiting`, or None if the subtree wants no resources.
    """

    parent: "RoleNode | None"
    key: str | Participant
    weight_milli: int = WEIGHT_MILLI
    limit: Mapping[str, int] = field(default_factory=dict)
    guarantee: Mapping[str, int] = field(default_factory=dict)
    used: Amounts = field(default_factory=dict)
    idle: Amounts = field(default_factory=dict)
    past: Amounts = field(default_factory=dict)
    kept: Amounts = field(default_factory=dict)
    kept_below: Amounts = field(default_factory=dict)
    children: dict[str | Participant, "RoleNode"] = field(default_factory=dict)
    waiting: list[Place] = field(default_factory=list)
    place: Place | None = None

    @property
    def is_empty(self) -> bool:
        return self.place is None and not (
            self.children or self.idle or self.past or any(self.used.values())
        )


def quota_usage(node: RoleNode, name: str) -> int:
    """Return the amount of a resource that counts against the node's quota."""
    return node.used.get(name, 0) + node.idle.get(name, 0)


def child_of(node: RoleNode, key: str) -> RoleNode:
    child = node.children.get(key)
    if child is None:
        child = node.children[key] = RoleNode(node, key)
    return child


def path_to_root(node: RoleNode | None) -> Iterator[RoleNode]:
    while node is not None:
        yield node
        node = node.parent


def leaves_of(root: RoleNode) -> Iterator[Participant]:
    """Yield the waiting participants in order, lazily: usually only the first is needed."""
    path = [iter(root.waiting)]
    while path:
        for _, _, node in path[-1]:
            if node.waiting:
                path.append(iter(node.waiting))
                break
            assert isinstance(node.key, Participant)
            yield node.key
        else:
            path.pop()


def places_above(leaf: RoleNode) -> list[tuple[int, int]]:
    """Return the sort keys from the root to the leaf, which compare in the order of the tree."""
    return [node.place[:2] for node in path_to_root(leaf) if node.place is not None][::-1]


def diff_amounts(after: Amounts, before: Amounts) -> list[tuple[str, int]]:
    """Return the difference of each amount."""
    names = after | before
    return [(name, after.get(name, 0) - before.get(name, 0)) for name in names]


def add_to(amounts: Amounts, changes: Iterable[tuple[str, int]]) -> None:
    for name, milli in changes:
        left = amounts.get(name, 0) + milli
        if left:
            amounts[name] = left
        else:
            amounts.pop(name, None)
