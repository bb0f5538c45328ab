"""Bounds what unfinished walks and deletions can still change. It reads no clock and no disk.

Users choose how long those take, so the cleanup does not wait for them. Meanwhile, it deletes only
what has to go whatever they find. See docs/decisions/0156-cleanup-beside-large-trees.md.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from trimast.agent.sandbox.contents import Size, sum_sizes


@dataclass(frozen=True, slots=True)
class Uncertainty:
    """How far the accounts and the free room may be from their final values.

    Attributes:
        overstated: For each user with unfinished work, the most by which their total is too high.
        unexplained: The new data that is in no account. Any of these users may hold all of it.
        deleting: The part of that which is known to become free.
        evicting: The size of the caches, while an eviction is unfinished.
    """

    overstated: Mapping[str, Size] = field(default_factory=dict)
    unexplained: Size = field(default_factory=Size)
    deleting: Size = field(default_factory=Size)
    evicting: Size = field(default_factory=Size)

    @property
    def unaccounted(self) -> Size:
        """The most that users hold outside their accounts."""
        return self.unexplained.at_least(self.deleting)

    @property
    def total(self) -> Size:
        """The most that is in doubt. If it counts as free, nobody loses a result because of it."""
        return sum_sizes([*self.overstated.values(), self.unaccounted, self.evicting])

    def subtract_overstated(self, held: Mapping[str, Size]) -> dict[str, Size]:
        """Return the amounts of users without what is in doubt. They can be negative."""
        return {
            user: held.get(user, Size()).plus(self.overstated.get(user, Size()), -1)
            for user in {*held, *self.overstated}
        }

    def measure_contested(self, totals: Mapping[str, Size], shortage: Size) -> Size:
        """Return the part of `total` that can change who has to give up results for a shortage."""
        return Size(
            *(self._measure_contested(totals, unit, amount) for unit, amount in enumerate(shortage))
        )

    def _measure_contested(self, totals: Mapping[str, Size], unit: int, shortage: int) -> int:
        unknown = self.unexplained.minus(self.deleting)[unit]
        lowest = {user: size[unit] for user, size in self.subtract_overstated(totals).items()}
        highest = dict(lowest)
        for user, overstated in self.overstated.items():
            highest[user] += overstated[unit] + unknown
        contested: list[int] = []
        for user, overstated in self.overstated.items():
            others = lowest.keys() - {user}
            held_above = sum(max(0, lowest[other] - highest[user]) for other in others)
            pays_nothing = held_above >= shortage
            pays_all = all(lowest[user] - shortage >= highest[other] for other in others)
            if not pays_nothing and not pays_all:
                contested.append(overstated[unit])
        if not contested:
            return 0
        return sum(contested) + unknown
