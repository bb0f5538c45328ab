"""An ordered tree in which a search skips every subtree whose smallest needs are not met.

It is a B-tree that is augmented with lower bounds (Cormen et al., "Introduction to Algorithms",
chapters 14 and 18). Nodes are removed when they are empty, and never merged (Sen and Tarjan,
"Deletion Without Rebalancing in Multiway Search Trees", 2014).
"""

from bisect import bisect_right
from collections.abc import Callable
from itertools import chain
from math import inf
from operator import attrgetter
from typing import Any, Final

from msgspec import Struct, field

from trimast.master.leader.scheduler.memory.needs import Need, find_bounds

CHILDREN_MAX: Final = 12

Key = tuple[Any, ...]
END: Final[Key] = (inf,)
"""Sorts after every other key."""
IsMet = Callable[[Need, str], bool]
"""Returns whether a need is met for a user, or for some user if that is empty."""
_KEY: Final = attrgetter("key")
_BOUNDS: Final = attrgetter("bounds")


class Node(Struct, eq=False):
    """A tree, a part of one, or a leaf. A whole tree can be an item of another tree.

    Invariants:
        - `children` is sorted by key, and `key` is `prefix` followed by the first child's key.
        - For each leaf below the node, one of `bounds` is within the leaf's need.
        - An item does not change while it is in a tree.

    Attributes:
        prefix: Precedes all keys below the node. Changing it moves them all in the outer tree.
        height: The number of levels between the node and the items of its tree.
        revision: Grows with each change below the node, which makes searches examine it again.
        is_loose: Whether `bounds` may be lower than the remaining children require.
        user: The owner of all jobs below the node, where the queue keeps users apart.
    """

    key: Key = END
    bounds: tuple[Need, ...] = ()
    children: list[Node] = field(default_factory=list)
    prefix: Key = ()
    height: int = 0
    revision: int = 0
    is_loose: bool = False
    user: str = ""

    def insert(self, item: Node) -> int:
        """Add an item with a unique key below this root. Return about how many needs were read."""
        work = self._insert(item)
        if len(self.children) > CHILDREN_MAX:
            self.children = self._split()
            self.height += 1
        return work

    def move(self, item: Node, prefix: Key) -> int:
        """Give an item another prefix. Return the same as `insert`."""
        if self._move_among_siblings(item, prefix, prefix + item.children[0].key):
            return 1
        self.remove(item)
        item.prefix = prefix
        item.update_key()
        return self.insert(item)

    def remove(self, item: Node) -> None:
        at = bisect_right(self.children, item.key, key=_KEY) - 1
        child = self.children[at]
        if child is not item:
            child.remove(item)
        if child is item or not child.children:
            del self.children[at]
        if not self.children:
            self.height = 0
            self.bounds = ()
        elif len(self.children) == 1:
            self.bounds = self.children[0].bounds
        # Lower bounds stay valid. The first search that they mislead raises them.
        self.is_loose = True
        self.update_key()

    def update_key(self) -> None:
        self.revision += 1
        self.key = self.prefix + self.children[0].key if self.children else END

    def tighten(self) -> None:
        self.bounds = find_bounds(chain.from_iterable(map(_BOUNDS, self.children)))
        self.is_loose = False

    def _move_among_siblings(self, item: Node, prefix: Key, key: Key) -> bool:
        """Move an item if it can keep its parent, which changes no bounds. Return False if not."""
        children = self.children
        if self.height:
            at = bisect_right(children, item.key, key=_KEY) - 1
            is_too_low = at > 0 and key < children[at].key and key < children[at - 1]._last_key()
            is_too_high = at + 1 < len(children) and key > children[at + 1].key
            if (
                is_too_low
                or is_too_high
                or not children[at]._move_among_siblings(item, prefix, key)
            ):
                return False
        else:
            item.prefix = prefix
            item.update_key()
            children.sort(key=_KEY)
        self.update_key()
        return True

    def _last_key(self) -> Key:
        last = self.children[-1]
        return last._last_key() if self.height else last.key

    def _insert(self, item: Node) -> int:
        work = len(item.bounds)
        at = bisect_right(self.children, item.key, key=_KEY)
        if self.height:
            at = max(0, at - 1)
            child = self.children[at]
            work += child._insert(item)
            if len(child.children) > CHILDREN_MAX:
                self.children[at : at + 1] = child._split()
        else:
            self.children.insert(at, item)
        if not self.bounds:
            self.bounds = item.bounds
        elif not all(map(self._is_bounded, item.bounds)):
            work += 2 * len(self.bounds)
            self.bounds = find_bounds(self.bounds + item.bounds)
            self.is_loose = True
        self.update_key()
        return work

    def _is_bounded(self, need: Need) -> bool:
        return need in self.bounds or any(bound.is_within(need) for bound in self.bounds)

    def _split(self) -> list[Node]:
        middle = len(self.children) // 2
        parts = self.children[:middle], self.children[middle:]
        halves = [Node(part[0].key, children=part, height=self.height) for part in parts]
        for half in halves:
            half.tighten()
        return halves


class TreeSearch(Struct):
    """A search for the first leaf whose need is met. The tree may change between its steps.

    There is no cursor, which a new or moved leaf could get behind. Each step begins at the root,
    and follows the lowest key that has not been ruled out.

    Attributes:
        visited: The number of nodes that the steps have read, as a measure of their cost.
    """

    visited: int = 0
    _progress: dict[Node, tuple[int, Key]] = field(default_factory=dict)
    """For a revision of a node, the key before which all of its leaves are ruled out."""

    def next_key(self, node: Node) -> Key:
        """Return a key before which all leaves are ruled out, which is `END` if none is left."""
        revision, key = self._progress.get(node, (None, END))
        return key if revision == node.revision else node.key

    def rule_out(self, node: Node) -> None:
        self._progress[node] = node.revision, END

    def step(self, node: Node, is_met: IsMet, user: str = "") -> Node | None:
        """Return the first remaining leaf if its need is met. Otherwise, advance the search."""
        user = node.user or user
        if not any(is_met(need, user) for need in node.bounds):
            self.rule_out(node)
            return None
        if not node.children:
            return node
        self.visited += len(node.children)
        keys = list(map(self.next_key, node.children))
        lowest = min(keys)
        # If the node has promised a lower key, the first leaf may be below another node.
        if node.prefix + lowest == self.next_key(node):
            at = keys.index(lowest)
            child = node.children[at]
            bounds = child.bounds
            if leaf := self.step(child, is_met, user):
                return leaf
            node.is_loose |= child.bounds != bounds
            keys[at] = self.next_key(child)
            lowest = min(keys)
        if lowest != END:
            self._progress[node] = node.revision, node.prefix + lowest
            return None
        self.rule_out(node)
        if node.is_loose:
            self.visited += len(node.children) * len(node.bounds) ** 2
            node.tighten()
        return None
