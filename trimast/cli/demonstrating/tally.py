"""Reads the records that the tasks wrote: which ran, how often, and their results."""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from trimast.cli.local_cluster.failing_over import Failover


@dataclass(frozen=True, slots=True)
class Tally:
    """A summary of the ledger.

    Attributes:
        begun, ended: how often each task started and finished.
        words: the sum over all tasks.
        begun_s: the wall-clock time of each start.
    """

    begun: Counter[str]
    ended: Counter[str]
    words: int
    begun_s: list[float]

    @property
    def ran_exactly_once(self) -> int:
        return sum(times == 1 and self.ended[name] == 1 for name, times in self.begun.items())

    def next_start_s(self, failover: Failover) -> float | None:
        """Return the time from the kill until the new leader started a task, if it did."""
        begun_s = (start_s - failover.killed_ms / 1000 for start_s in self.begun_s)
        return min((start_s for start_s in begun_s if start_s > failover.commit_s), default=None)


def read_tally(ledger: Path) -> Tally:
    begun, ended, words, begun_s = Counter[str](), Counter[str](), 0, list[float]()
    lines = ledger.read_text(encoding="utf-8").splitlines() if ledger.exists() else []
    for line in lines:
        what, name, value = line.split()
        if what == "began":
            begun[name] += 1
            begun_s.append(float(value))
        else:
            ended[name] += 1
            words += int(value)
    return Tally(begun, ended, words, begun_s)
