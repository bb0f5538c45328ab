"""The machines on which a trace is replayed, and the shape that a job has there."""

from math import ceil
from typing import Final, NamedTuple

from trimast.model.jobs.validation import GANG_MAX

CORES_MIN: Final = 8


class Machine(NamedTuple):
    """Equal agents, each with so many cores."""

    agents: int
    cores: int

    @classmethod
    def of(cls, processors: int, cores: int | None = None) -> Machine:
        """Return enough agents. The default cores are a power of 2, and let a gang span all."""
        if cores is None:
            cores = CORES_MIN
            while cores * GANG_MAX < processors:
                cores *= 2
        return cls(ceil(processors / cores), cores)

    def shape(self, processors: int) -> tuple[int, int]:
        """Return the fewest equal instances that a job can have, and the cores of each.

        An instance of a gang has more than half of an agent, so no two share one.
        """
        instances = ceil(processors / self.cores)
        return instances, ceil(processors / instances)

    def __str__(self) -> str:
        return f"{self.agents} x {self.cores} cores"
