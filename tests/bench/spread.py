"""A median that is printed with the range of its samples."""

import statistics
from collections.abc import Iterable
from typing import Self


class Median(float):
    """The median of several rounds. `f"{median:.1f}"` gives, for example, `2.0 (1.5 to 2.2)`."""

    samples: list[float]

    def __new__(cls, samples: Iterable[float]) -> Self:
        ordered = sorted(samples)
        median = super().__new__(cls, statistics.median(ordered))
        median.samples = ordered
        return median

    def __getnewargs__(self) -> tuple[list[float]]:  # type: ignore[override]
        return (self.samples,)  # `dataclasses.asdict` copies its values.

    def __format__(self, spec: str) -> str:
        return f"{float(self):{spec}} ({self.samples[0]:{spec}} to {self.samples[-1]:{spec}})"
