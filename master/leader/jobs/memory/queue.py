"""Orders the jobs that have waiting instances."""

from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from trimast.master.leader.allocator.role_tree import PAST_USAGE_SCALE
from trimast.master.leader.allocator.shares import dominant_share
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo


class QueuePolicy(StrEnum):
    """The policy that orders jobs with the same role and priority."""

    SHARE = "share"
    """The user with the smallest share first, then that user's smallest job, then the oldest."""
    AGE = "age"
    NEED = "need"
    """The job with the smallest instances first."""


_Level = tuple[int, str]
"""The negated priority and the user."""
_Position = tuple[int, int, JobName]
"""The share or need, the log index of the submission, and the job name."""


@dataclass(slots=True)
class JobQueue:
    """The waiting jobs of each role. A change costs O(log n).

    Invariants:
        - A queued job has one position, in one sorted list. No list and no role is empty.
        - A user's current share is the sum of the shares of that user's jobs, queued or not.

    Attributes:
        cluster: The total of each resource over all agents, in thousandths.
    """

    ordering: QueuePolicy = QueuePolicy.SHARE
    cluster: dict[str, int] = field(default_factory=dict)
    _waiting: dict[str, dict[_Level, list[_Position]]] = field(default_factory=dict)
    _position_of: dict[JobName, tuple[str, _Level, _Position]] = field(default_factory=dict)
    _user_shares: dict[tuple[str, str], int] = field(default_factory=dict)
    """The current shares, by role and user."""
    _past_shares: dict[tuple[str, str], int] = field(default_factory=dict)
    _job_shares: dict[JobName, int] = field(default_factory=dict)
    _user_of: dict[JobName, tuple[str, str]] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self._position_of)

    def __contains__(self, job: JobName) -> bool:
        return job in self._position_of

    @property
    def roles(self) -> list[str]:
        """The roles that have waiting jobs."""
        return list(self._waiting)

    def has_role(self, role: str) -> bool:
        return role in self._waiting

    def role_of(self, job: JobName) -> str | None:
        """Return the role in which a job is queued, or None if it is not."""
        found = self._position_of.get(job)
        if found is None:
            return None
        role, _, _ = found
        return role

    def add(self, job: JobInfo, user: str, index: int, running: int) -> None:
        """Add a job with `running` running instances, or update its position."""
        self.remove(job.name)
        level = self._level_of(job, user)
        place = (self._rank(job, running), index, job.name)
        insort(self._waiting.setdefault(job.policy.role, {}).setdefault(level, []), place)
        self._position_of[job.name] = job.policy.role, level, place

    def remove(self, job: JobName) -> None:
        found = self._position_of.pop(job, None)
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

    def count_use(self, job: JobInfo, user: str, running: int) -> None:
        """Update the user's share with the number of running instances of a job."""
        self.forget_use(job.name)
        if share := running * self._share_of_one(job):
            key = job.policy.role, user
            self._user_of[job.name] = key
            self._job_shares[job.name] = share
            self._user_shares[key] = self._user_shares.get(key, 0) + share

    def forget_use(self, job: JobName) -> None:
        """Remove a job's instances from the share of its user."""
        key = self._user_of.pop(job, None)
        if key is not None:
            self._user_shares[key] -= self._job_shares.pop(job)
            if not self._user_shares[key]:
                del self._user_shares[key]

    def set_past(self, past: Mapping[tuple[str, str], Mapping[str, float]]) -> None:
        """Set the average past usage in thousandths, by role and user."""
        self._past_shares = {}
        for key, used in past.items():
            finer = ((name, round(milli * PAST_USAGE_SCALE)) for name, milli in used.items())
            self._past_shares[key] = dominant_share(finer, self.cluster) // PAST_USAGE_SCALE

    def of(self, role: str) -> Iterator[JobName]:
        """Yield the waiting jobs of a role in order. Do not change the queue while iterating."""
        levels = self._waiting.get(role, {})

        def sort_key(level: _Level) -> tuple[int, int, _Position]:
            priority, user = level
            return priority, self._share_of(role, user), levels[level][0]

        for level in sorted(levels, key=sort_key):
            yield from (name for _, _, name in levels[level])

    def is_next(self, job: JobInfo, user: str, index: int) -> bool:
        """Return whether the job would be first in its role with one running instance fewer."""
        first = next(self.of(job.policy.role), None)
        if first in (None, job.name):
            return True
        if self._is_fair:
            freed_share = self._share_of_one(job)
            rank = self._job_shares.get(job.name, 0) - freed_share
        else:
            freed_share = 0
            rank = self._rank(job, 0)
        place = (rank, index, job.name)
        level = self._level_of(job, user)
        _, rival_level, rival_place = self._position_of[first]
        if level == rival_level:
            return place < rival_place
        priority, level_user = level
        rival_priority, rival_user = rival_level
        share = self._share_of(job.policy.role, level_user) - freed_share
        rival_share = self._share_of(job.policy.role, rival_user)
        return (priority, share, place) < (rival_priority, rival_share, rival_place)

    def _level_of(self, job: JobInfo, user: str) -> _Level:
        if self._is_fair:
            return -job.policy.priority, user
        return -job.policy.priority, ""  # The other policies do not tell users apart.

    def _share_of(self, role: str, user: str) -> int:
        key = role, user
        return self._user_shares.get(key, 0) + self._past_shares.get(key, 0)

    @property
    def _is_fair(self) -> bool:
        return self.ordering is QueuePolicy.SHARE

    def _rank(self, job: JobInfo, running: int) -> int:
        match self.ordering:
            case QueuePolicy.SHARE:
                return running * self._share_of_one(job)
            case QueuePolicy.NEED:
                return self._share_of_one(job)
            case QueuePolicy.AGE:
                return 0

    def _share_of_one(self, job: JobInfo) -> int:
        return dominant_share(job.run.template.resources.scalars, self.cluster)
