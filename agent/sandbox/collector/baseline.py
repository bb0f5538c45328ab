"""A reading of a disk that had room, with which the readings of a shortage are compared."""

from collections.abc import Collection
from dataclasses import dataclass, field, replace
from functools import reduce
from typing import Final

from trimast.agent.sandbox.collector.shared_blocks import Clones
from trimast.agent.sandbox.contents import Size

FOREIGN_SHARE_MAX: Final = 0.25
"""Users have filled a disk if their new data explains all but this part of the room that it had."""


@dataclass(slots=True)
class Baseline:
    """The capacity at one reading, with later corrections. The fields are a storage format.

    Attributes:
        error: The highest sampling error of the capacity since then.
        explained_bytes: The part of `SharedBlocks.measure_unfreed` that causes no loss.
        doubt: The data that users may or may not have held at the time of the reading.
        ceiling: The capacity up to which that data counts; see `CapacityCeiling`.
        foreign_clones: The part of the capacity that is shared with files outside the accounts.
    """

    capacity: Size = field(default_factory=Size)
    error: Size = field(default_factory=Size)
    free_bytes: int = 0
    clones: Clones = field(default_factory=Clones)
    explained_bytes: int = 0
    doubt: Size = field(default_factory=Size)
    ceiling: Size = field(default_factory=Size)
    foreign_clones: Size = field(default_factory=Size)

    @property
    def size(self) -> Size:
        """The capacity with the benefit of the doubt, which spares results."""
        bounded = self.capacity.plus(self.doubt).at_most(self.ceiling.plus(self.foreign_clones))
        return bounded.at_least(self.capacity)

    def distrust(self, amount: Size) -> None:
        """Move a part of the capacity into doubt."""
        self.add_doubt(amount.at_most(self.capacity))
        self.capacity = self.capacity.minus(amount)

    def add_doubt(self, amount: Size) -> None:
        self.doubt = self.doubt.plus(amount)

    def lower(self, amount: Size) -> None:
        self.doubt = self.doubt.minus(amount.minus(self.capacity))
        self.capacity = self.capacity.minus(amount)
        self.ceiling = self.ceiling.minus(amount)

    def copy_for_restart(self) -> "Baseline":
        """Return a copy for a new process, which cannot tell which counted files were missing."""
        return replace(self, capacity=Size(), doubt=self.doubt.plus(self.capacity))

    def discount_clones(self, capacity: Size, unfreed_bytes: int, *, is_full: bool) -> None:
        """Lower the capacity of a full disk if deleted clones can explain most of its loss."""
        lost_bytes = self.size.minus(capacity).bytes
        self.explained_bytes = max(self.explained_bytes, unfreed_bytes - lost_bytes)
        doubtful_bytes = max(0, unfreed_bytes - self.explained_bytes)
        if is_full and lost_bytes - doubtful_bytes <= FOREIGN_SHARE_MAX * self.free_bytes:
            self.lower(Size(doubtful_bytes))
            self.explained_bytes += doubtful_bytes


def summarize(baselines: Collection[Baseline]) -> Baseline:
    """Return one baseline that stands for several."""
    highest = max(baselines, key=lambda baseline: baseline.size, default=Baseline())
    capacity = reduce(Size.at_least, (baseline.size for baseline in baselines), Size())
    return replace(highest, capacity=capacity, doubt=Size())
