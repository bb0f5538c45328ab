"""The queue: the order in which jobs with waiting instances are served."""

from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from master.allocator.dominant_share import dominant_share
from master.allocator.role_node import PAST_USAGE_SCALE
from trimast.model.ids import JobName
from trimast.model.job import JobInfo


class JobOrdering(StrEnum):
    """Which job is next among those of a role with the same priority."""

    SHARE = "share"
    """Of the client whose jobs use least, the job that uses least, then the oldest."""
    AGE = "age"
    NEED = "need"
    """The one with the smallest instances."""


_Level = tuple[int, str]
"""Priority, highest first, and client."""
_Place = tuple[int, int, JobName]
"""Share or need, log index of the submission, name."""


@dataclass(slots=True)
class JobQueue:
    """Waiting jobs of each role. A change costs O(log n).

    Attributes:
        cluster: thousandths of each resource of all agents.
    """

    ordering: JobOrdering = JobOrdering.SHARE
    cluster: dict[str, int] = field(default_factory=dict)
    _waiting: dict[str, dict[_Level, list[_Place]]] = field(default_factory=dict)
    _place_of: dict[JobName, tuple[str, _Level, _Place]] = field(default_factory=dict)
    _client_shares: dict[tuple[str, str], int] = field(default_factory=dict)
    """By role and client."""
    _past_shares: dict[tuple[str, str], int] = field(default_factory=dict)
    _job_shares: dict[JobName, int] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self._place_of)

    def __contains__(self, job: JobName) -> bool:
        return job in self._place_of

    @property
    def roles(self) -> list[str]:
        """Those with waiting jobs."""
        return list(self._waiting)

    def add(self, job: JobInfo, client: str, index: int, running: int) -> None:
        """Add a job, or move it to its new place.

        Args:
            running: how many of its instances run.
        """
        self.remove(job.name)
        level = self._level_of(job, client)
        place = (self._rank(job, running), index, job.name)
        insort(self._waiting.setdefault(job.role, {}).setdefault(level, []), place)
        self._place_of[job.name] = job.role, level, place

    def remove(self, job: JobName) -> None:
        found = self._place_of.pop(job, None)
        if found is None:
            return
        role, level, place = found
        levels = self._waiting[role]
        places = levels[level]
        del places[bisect_left(places, place)]
        if not places:
            del levels[level]
        if not levels:
            del self._waiting[role]

    def count_use(self, job: JobInfo, client: str, running: int) -> None:
        """Note how many instances of a job run, for the share of its client."""
        share = running * self._share_of_one(job)
        before = self._job_shares.pop(job.name, 0)
        if share:
            self._job_shares[job.name] = share
        key = job.role, client
        self._client_shares[key] = self._client_shares.get(key, 0) + share - before
        if not self._client_shares[key]:
            del self._client_shares[key]

    def set_past(self, past: Mapping[tuple[str, str], Mapping[str, float]]) -> None:
        """Set what clients have used lately, by role: in thousandths, as an average."""
        self._past_shares = {}
        for key, used in past.items():
            finer = ((name, round(milli * PAST_USAGE_SCALE)) for name, milli in used.items())
            self._past_shares[key] = dominant_share(finer, self.cluster) // PAST_USAGE_SCALE

    def of(self, role: str) -> Iterator[JobName]:
        """Waiting jobs of a role, the next one to serve first. Do not change the queue while
        iterating."""
        levels = self._waiting.get(role, {})

        def turn(level: _Level) -> tuple[int, int, _Place]:
            priority, client = level
            return priority, self._share_of(role, client), levels[level][0]

        for level in sorted(levels, key=turn):
            yield from (name for _, _, name in levels[level])

    def is_next(self, job: JobInfo, client: str, index: int) -> bool:
        """Whether it would be the first of its role if one instance less of it ran."""
        first = next(self.of(job.role), None)
        if first in (None, job.name):
            return True
        one = self._share_of_one(job) if self._is_fair else 0
        rank = self._job_shares.get(job.name, 0) - one if self._is_fair else self._rank(job, 0)
        place, level = (rank, index, job.name), self._level_of(job, client)
        _, other_level, other_place = self._place_of[first]
        if level == other_level:
            return place < other_place
        shares = [self._share_of(job.role, each[1]) for each in (level, other_level)]
        return (level[0], shares[0] - one, place) < (other_level[0], shares[1], other_place)

    def _level_of(self, job: JobInfo, client: str) -> _Level:
        return -job.priority, client if self._is_fair else ""

    def _share_of(self, role: str, client: str) -> int:
        key = role, client
        return self._client_shares.get(key, 0) + self._past_shares.get(key, 0)

    @property
    def _is_fair(self) -> bool:
        return self.ordering is JobOrdering.SHARE

    def _rank(self, job: JobInfo, running: int) -> int:
        match self.ordering:
            case JobOrdering.SHARE:
                return running * self._share_of_one(job)
            case JobOrdering.NEED:
                return self._share_of_one(job)
            case JobOrdering.AGE:
                return 0

    def _share_of_one(self, job: JobInfo) -> int:
        return dominant_share(job.template.resources.scalars, self.cluster)
