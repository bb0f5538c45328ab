"""Orders the jobs that have waiting instances, and groups them into classes."""

from bisect import bisect_left, insort
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum, auto
from heapq import heappop, heappush
from typing import NamedTuple

import msgspec

from trimast.master.leader.allocator.role_tree import PAST_USAGE_SCALE
from trimast.master.leader.allocator.shares import dominant_share
from trimast.master.leader.scheduler.memory.need_tree import END, IsMet, Key, Node
from trimast.master.leader.scheduler.memory.needs import Need
from trimast.master.leader.scheduler.memory.user_usage import JobUse, UserUsage, has_shrunk
from trimast.master.registry.collections import drop_key
from trimast.master.registry.jobs.cohorts import Band, Cohort
from trimast.model.ids import JobName
from trimast.model.jobs.info import JobInfo
from trimast.model.resources import NOTHING, Resources


class QueuePolicy(StrEnum):
    """The policy that orders jobs with the same role and priority."""

    SHARE = "share"
    """The user with the smallest share first, then that user's smallest job, then the oldest."""
    AGE = "age"
    NEED = "need"
    """The job with the smallest instances first."""


class Profile(NamedTuple):
    """All that decides whether a job of some role can start.

    Attributes:
        identity: The job's cohort, or its name if no other job is like it.
    """

    need: Need
    identity: Cohort | JobName


class Section(IntEnum):
    """One of the trees of a role. All have the same order."""

    QUEUED = auto()
    UNSCHEDULABLE = auto()
    UNREAD = auto()


class _LaneId(NamedTuple):
    """Identifies the classes that move together when the share of their user changes."""

    role: str
    user: str
    priority: int
    section: Section


class JobClass(Node, eq=False, kw_only=True):
    """Jobs of one user with the same profile. If the first cannot start, none can.

    Attributes:
        rank: The share or need of each job, by the `QueuePolicy`.
        members: The log index of each job's submission and its name, in ascending order.
    """

    lane_id: _LaneId
    profile: Profile
    rank: int = 0
    members: list[tuple[int, JobName]] = msgspec.field(default_factory=list)

    @property
    def head(self) -> JobName:
        _, name = self.members[0]
        return name


class Bookmark(JobClass, eq=False, kw_only=True):
    """Stands for the unread jobs of a band. It precedes them all, and needs no more than any."""

    band: Band


@dataclass(slots=True)
class JobQueue:
    """The waiting jobs of each role, by priority, their user's share, their rank, and their age.

    A role has a tree of lanes, and a lane is a tree of classes, so a change costs O(log n).
    Unschedulable jobs are ordered likewise in a second tree, and the bookmarks of a new leader in
    a third. Neither count as queued.

    Invariants:
        - A job is in one class. No class, lane or tree is empty.
        - A user's usage is the sum over that user's jobs, queued or not.

    Attributes:
        cluster: The totals to which shares refer, in thousandths; see `rescale`.
        work: The number of needs that changes have read, to bound batches of changes.
    """

    ordering: QueuePolicy = QueuePolicy.SHARE
    cluster: dict[str, int] = field(default_factory=dict)
    work: int = field(default=0, compare=False)
    usage: UserUsage = field(default_factory=UserUsage)
    _trees: dict[tuple[str, Section], Node] = field(default_factory=dict)
    """The trees, by role and section."""
    _lanes: dict[tuple[str, str], dict[_LaneId, Node]] = field(default_factory=dict)
    """The lanes, by role and user."""
    _classes: dict[tuple[_LaneId, Profile], JobClass] = field(default_factory=dict)
    _entries: dict[JobName, tuple[JobClass, int]] = field(default_factory=dict)
    """The class and the log index of each job."""
    _bookmarks: dict[Band, Bookmark] = field(default_factory=dict)
    _queued: int = 0
    _past_shares: dict[tuple[str, str], int] = field(default_factory=dict)
    _unmoved: dict[tuple[str, str], None] | None = None
    """The roles and users whose share has changed within `batch_moves`, or None outside of it."""

    def __len__(self) -> int:
        return self._queued

    def __contains__(self, job: JobName) -> bool:
        return self.role_of(job) is not None

    @property
    def roles(self) -> list[str]:
        """The roles that have queued jobs or bookmarks."""
        roles = (role for role, section in self._trees if section is not Section.UNSCHEDULABLE)
        return list(dict.fromkeys(roles))

    @property
    def classes(self) -> Collection[JobClass]:
        """The classes of all roles, including the unschedulable ones, oldest first."""
        return self._classes.values()

    def has_role(self, role: str) -> bool:
        return (role, Section.QUEUED) in self._trees or (role, Section.UNREAD) in self._trees

    def tree_of(self, role: str, section: Section = Section.QUEUED) -> Node:
        """Return a tree whose leaves are the role's classes."""
        return self._trees.get((role, section)) or Node()

    def role_of(self, job: JobName) -> str | None:
        """Return the role in which a job is queued, or None if it is not."""
        if job not in self._entries:
            return None
        job_class, _ = self._entries[job]
        return job_class.lane_id.role if job_class.lane_id.section is Section.QUEUED else None

    def key_of(self, job: JobName) -> Key:
        """Return the position of a waiting job in the tree of its role."""
        job_class, index = self._entries[job]
        lane_id = job_class.lane_id
        lane = self._lanes[lane_id.role, lane_id.user][lane_id]
        return *lane.prefix, job_class.rank, index, job

    def add(
        self,
        job: JobInfo,
        user: str,
        index: int,
        running: int,
        profile: Profile | None = None,
        *,
        is_schedulable: bool = True,
    ) -> None:
        """Add a job with `running` running instances, or update its position.

        Args:
            profile: What the job shares with its class, or None for a class of its own.
        """
        profile = profile or Profile(Need.of(job), job.name)
        section = Section.QUEUED if is_schedulable else Section.UNSCHEDULABLE
        lane_id = _LaneId(job.policy.role, self._lane_user(user), job.policy.priority, section)
        job_class = self._classes.get((lane_id, profile))
        if job_class is None or self._entries.get(job.name) != (job_class, index):
            self.remove(job.name)
            job_class = self._classes.get((lane_id, profile))
            if job_class is None:
                job_class = JobClass(bounds=(profile.need,), lane_id=lane_id, profile=profile)
                self._classes[lane_id, profile] = job_class
            insort(job_class.members, (index, job.name))
            self._entries[job.name] = job_class, index
            self._queued += is_schedulable
        if job_class.head == job.name:
            job_class.rank = self._rank(job, running)
            self._move_class(job_class)

    def remove(self, job: JobName) -> None:
        if job not in self._entries:
            return
        job_class, index = self._entries.pop(job)
        self._queued -= job_class.lane_id.section is Section.QUEUED
        at = bisect_left(job_class.members, (index, job))
        del job_class.members[at]
        if at == 0:
            self._move_class(job_class)
        if not job_class.members:
            del self._classes[job_class.lane_id, job_class.profile]

    def set_bookmark(self, band: Band, index: int) -> None:
        """Put the bookmark of a band before the jobs that were submitted at this log index."""
        bookmark = self._bookmarks.get(band)
        name = JobName(f" {band}")  # It is unique, and sorts before the name of any job.
        if bookmark is None:
            need = Need(Resources.of({"cpus": band.cpus_milli_min}), is_service=False)
            lane_id = _LaneId(band.role, self._lane_user(band.owner), band.priority, Section.UNREAD)
            bookmark = Bookmark(
                bounds=(need,), lane_id=lane_id, profile=Profile(need, name), band=band
            )
            self._bookmarks[band] = bookmark
        bookmark.members = [(index, name)]
        self._move_class(bookmark)

    def remove_bookmark(self, band: Band) -> None:
        if bookmark := self._bookmarks.pop(band, None):
            bookmark.members.clear()
            self._move_class(bookmark)

    def count_use(self, job: JobName, use: JobUse | None) -> bool:
        """Update the shares with the use of a job. Return whether its payer may now use less."""
        if use == self.usage.uses.get(job):
            return False
        before = self.usage.replace(job, use)
        if self.ordering is QueuePolicy.SHARE:
            payers: list[tuple[str, str]] = []
            for changed in (before, use):
                if changed is not None:
                    payers += [(role, changed.owner) for role, _ in changed.held]
            for role, owner in dict.fromkeys(payers):
                self._move_user(role, owner)
        return before is not None and has_shrunk(before, use)

    @contextmanager
    def batch_moves(self) -> Iterator[None]:
        """Move each user only once, at the end. A move visits every priority of that user."""
        unmoved: dict[tuple[str, str], None] = {}
        self._unmoved = unmoved
        try:
            yield
        finally:
            self._unmoved = None
            for role, user in unmoved:
                self._move_user(role, user)

    def set_past(self, past: Mapping[tuple[str, str], Mapping[str, float]]) -> None:
        """Set the average past usage in thousandths, by role and user."""
        before = self._past_shares
        self._past_shares = {}
        for key, used in past.items():
            finer = ((name, round(milli * PAST_USAGE_SCALE)) for name, milli in used.items())
            self._past_shares[key] = dominant_share(finer, self.cluster) // PAST_USAGE_SCALE
        for role, user in before | self._past_shares:
            self._move_user(role, user)

    def rescale(self, cluster: Mapping[str, int]) -> list[JobName]:
        """Let shares refer to other totals. Return the jobs to add again to restore the order."""
        self.cluster = dict(cluster)
        if self.ordering is QueuePolicy.NEED:
            return [job_class.head for job_class in self.classes]
        names = sorted(self.usage.uses.keys() & self._entries.keys())
        for key in sorted(self.usage.by_owner.keys() & self._lanes.keys()):
            for lane_id, lane in self._lanes[key].items():
                if lane_id.section is Section.UNREAD:
                    self._move_lane(lane_id, lane, self._share_of(*key))  # It has no job to add.
                else:
                    names.append(lane.key[-1])
        return names

    def of(self, role: str, is_met: IsMet | None = None) -> Iterator[JobName]:
        """Yield the queued jobs of a role in order. Do not change the queue while iterating.

        Args:
            is_met: Leaves out the jobs of a user if it is false for their need.
        """
        tree = self.tree_of(role)
        # An entry has a unique key, the prefix above a node, the node, a position in a class, and
        # the user.
        heap: list[tuple[Key, Key, Node, int, str]] = [(tree.key, (), tree, 0, "")]
        while heap:
            key, prefix, node, at, user = heappop(heap)
            user = node.user or user
            if is_met is not None and not any(is_met(need, user) for need in node.bounds):
                continue
            prefix += node.prefix
            for child in node.children:
                heappush(heap, (prefix + child.key, prefix, child, 0, user))
            if isinstance(node, JobClass):
                yield key[-1]
                at += 1
                if at < len(node.members):
                    key = (*prefix, node.rank, *node.members[at])
                    heappush(heap, (key, prefix, node, at, user))

    def is_next(self, job: JobInfo, user: str, index: int) -> bool:
        """Return whether the job would be first in its role with one running instance fewer."""
        role = job.policy.role
        first = self.tree_of(role).key
        if first == END or first[-1] == job.name:
            return True
        use = self.usage.uses.get(job.name)
        running = use.instances if use else 0
        rival, _ = self._entries[first[-1]]
        user = self._lane_user(user)
        # The exit would lower the share of a rival of the same user too.
        freed = NOTHING if rival.lane_id.user == user else job.run.template.resources
        share = self._share_of(role, user, freed)
        return (-job.policy.priority, share, self._rank(job, running - 1), index, job.name) < first

    def _move_class(self, job_class: JobClass) -> None:
        """Put a class where its first job belongs, or drop it if it has none."""
        lane_id = job_class.lane_id
        lanes = self._lanes.setdefault((lane_id.role, lane_id.user), {})
        tree = self._trees.setdefault((lane_id.role, lane_id.section), Node())
        lane = lanes.setdefault(lane_id, Node(user=lane_id.user))
        if lane.children:
            tree.remove(lane)
        if job_class.key != END:
            lane.remove(job_class)
        if job_class.members:
            job_class.key = job_class.rank, *job_class.members[0]
            job_class.revision += 1
            self.work += lane.insert(job_class)
        if lane.children:
            lane.prefix = -lane_id.priority, self._share_of(lane_id.role, lane_id.user)
            lane.update_key()
            self.work += tree.insert(lane)
            return
        drop_key(self._lanes, (lane_id.role, lane_id.user), lane_id)
        if not tree.children:
            del self._trees[lane_id.role, lane_id.section]

    def _move_user(self, role: str, user: str) -> None:
        """Put the lanes of a user where the user's share belongs."""
        if self._unmoved is not None:
            self._unmoved[role, user] = None
            return
        share = self._share_of(role, user)
        for lane_id, lane in self._lanes.get((role, user), {}).items():
            self._move_lane(lane_id, lane, share)

    def _move_lane(self, lane_id: _LaneId, lane: Node, share: int) -> None:
        prefix = -lane_id.priority, share
        if prefix != lane.prefix:
            self.work += self._trees[lane_id.role, lane_id.section].move(lane, prefix)

    def _lane_user(self, user: str) -> str:
        if self.ordering is QueuePolicy.SHARE:
            return user
        return ""  # The other policies do not tell users apart.

    def _share_of(self, role: str, user: str, freed: Resources = NOTHING) -> int:
        usage = self.usage.by_owner.get((role, user))
        share = self._past_shares.get((role, user), 0)
        if usage is None or self.ordering is not QueuePolicy.SHARE:
            return share
        held = ((name, milli - freed.scalar_milli(name)) for name, milli in usage.items())
        return share + dominant_share(held, self.cluster)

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
