"""A set of sandboxes whose totals take no longer to read than the number of their owners."""

from collections import Counter
from collections.abc import Iterator, MutableSet
from typing import Final

from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import SandboxRecord


class SandboxSet(MutableSet[SandboxRecord]):
    """An ordered set, in which each sandbox has the size with which it was added.

    Attributes:
        counts, sizes: The totals of each user who has a sandbox in the set.
    """

    def __init__(self) -> None:
        self._members: dict[SandboxRecord, Size] = {}
        self.counts: Final = Counter[str]()
        self.sizes: Final[dict[str, Size]] = {}

    def __contains__(self, sandbox: object) -> bool:
        return sandbox in self._members

    def __iter__(self) -> Iterator[SandboxRecord]:
        return iter(self._members)

    def __len__(self) -> int:
        return len(self._members)

    def add(self, sandbox: SandboxRecord) -> None:
        if sandbox not in self._members:
            self._members[sandbox] = sandbox.size
            self.counts[sandbox.owner] += 1
            self.sizes[sandbox.owner] = self.sizes.get(sandbox.owner, Size()).plus(sandbox.size)

    def discard(self, sandbox: SandboxRecord) -> None:
        if sandbox not in self._members:
            return
        owner = sandbox.owner
        self.sizes[owner] = self.sizes[owner].minus(self._members.pop(sandbox))
        self.counts[owner] -= 1
        if not self.counts[owner]:
            del self.counts[owner]
            del self.sizes[owner]
