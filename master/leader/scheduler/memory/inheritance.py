"""Tracks the jobs that a new leader has yet to read from the registry."""

import heapq
from collections import deque
from collections.abc import Container
from operator import itemgetter
from typing import NamedTuple

from msgspec import Struct, field

from trimast.master.registry.jobs.census import JobCensus
from trimast.master.registry.jobs.cohorts import Band, Cohort
from trimast.model.ids import JobName


class _Line(NamedTuple):
    """A cohort, and a heap of the log indexes and names of its members. The first is its head."""

    cohort: Cohort
    members: list[tuple[int, JobName]]


class Inheritance(Struct):
    """The unread jobs.

    Invariants:
        - Once `allows_starts`, each unread job that could start is behind the bookmark of its band
          in the queue, or behind a head: an older job of its cohort that has been read and waits.
        - An entry is only a hint. The job may have changed, or may have been read for an event.

    Attributes:
        individuals: The jobs to read before anything starts, oldest first.
        cohorts: The cohorts whose head must be read before anything starts.
        bands: The bands that must get a bookmark before anything starts.
        unopened: The cohorts behind each bookmark, with the log index of their head, oldest last.
        remainder: The jobs to read afterwards, oldest first.
    """

    individuals: deque[JobName] = field(default_factory=deque)
    cohorts: deque[Cohort] = field(default_factory=deque)
    bands: deque[Band] = field(default_factory=deque)
    unopened: dict[Band, list[tuple[int, Cohort]]] = field(default_factory=dict)
    remainder: deque[JobName] = field(default_factory=deque)
    _line_behind: dict[JobName, _Line] = field(default_factory=dict)

    @property
    def allows_starts(self) -> bool:
        return not (self.individuals or self.cohorts or self.bands)

    @property
    def is_order_known(self) -> bool:
        """Whether all heads have been read, so that the queue has no bookmarks."""
        return self.allows_starts and not self.unopened

    @property
    def is_complete(self) -> bool:
        return self.is_order_known and not self.remainder

    def open_band(self, census: JobCensus, band: Band) -> None:
        """List the cohorts of a band in `unopened`, without a line of Python for each."""
        cohorts = census.cohorts.get(band, {})
        head_indexes = map(min, map(dict.values, cohorts.values()))
        entries = zip(head_indexes, cohorts, strict=True)
        self.unopened[band] = sorted(entries, key=itemgetter(0), reverse=True)

    def open_cohort(
        self, census: JobCensus, cohort: Cohort, starting: Container[JobName]
    ) -> JobName | None:
        """Return the head of a cohort, or None if it has become empty."""
        indexes = census.members_of(cohort)
        if len(indexes) == 1:
            return next(iter(indexes))  # It needs no successor.
        members = list(zip(indexes.values(), indexes, strict=True))
        heapq.heapify(members)
        return self._choose_head(census, _Line(cohort, members), starting)

    def replace_head(
        self, census: JobCensus, name: JobName, starting: Container[JobName]
    ) -> JobName | None:
        """Return the job to read next if this one has ceased to be a head, and otherwise None.

        Args:
            starting: The jobs with a proposed start, which the registry does not know yet.
        """
        line = self._line_behind.get(name)
        if line is None or _is_headed(census, line, starting):
            return None
        del self._line_behind[name]
        return self._choose_head(census, line, starting)

    def forget_heads(self) -> None:
        self._line_behind.clear()

    def _choose_head(
        self, census: JobCensus, line: _Line, starting: Container[JobName]
    ) -> JobName | None:
        while line.members and not _is_headed(census, line, starting):
            heapq.heappop(line.members)
        if not line.members:
            return None
        _, name = line.members[0]
        if abandoned := self._line_behind.get(name):
            # The job has moved between cohorts, and has not been requeued yet.
            self.cohorts.append(abandoned.cohort)
        self._line_behind[name] = line
        return name


def _is_headed(census: JobCensus, line: _Line, starting: Container[JobName]) -> bool:
    """Return whether the first member of a line still waits in its cohort."""
    index, name = line.members[0]
    return census.members_of(line.cohort).get(name) == index and name not in starting
