"""The tree of nodes in which Mesos clients look for the leading master."""

from collections.abc import Mapping
from typing import Final

from msgspec import Struct, field

GROUP: Final = "/mesos"


class Nodes(Struct, frozen=True):
    """The node tree, which is the same on all masters that know the same leader.

    Attributes:
        epoch: The leader's epoch, which serves as ZooKeeper's transaction id (zxid).
        data: The content of each node, by path.
    """

    epoch: int = 0
    data: Mapping[str, bytes] = field(default_factory=lambda: {"/": b"", GROUP: b""})

    def children(self, path: str) -> list[str]:
        """Return the names of a node's children."""
        parent = path.rstrip("/") + "/"
        names = (node.removeprefix(parent) for node in self.data if node.startswith(parent))
        return [name for name in names if name and "/" not in name]

    def changed_at(self, path: str) -> int:
        """Return the epoch in which the node or its children last changed."""
        if path == "/":
            return 0
        return self.epoch


def nodes_for(epoch: int, leader: bytes) -> Nodes:
    """Return the tree for a leader, given its MasterInfo as JSON."""
    sequence = epoch % 2**31  # ZooKeeper's sequence numbers have 32 bits; epochs may have more.
    return Nodes(epoch, {**Nodes().data, f"{GROUP}/json.info_{sequence:010d}": leader})
