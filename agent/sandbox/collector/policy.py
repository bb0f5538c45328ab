"""Chooses the sandboxes to delete. It reads no clock and no disk."""

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import islice
from typing import Final, NamedTuple

from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import SandboxRecord
from trimast.model.ids import JobName
from trimast.model.jobs.info import JOBS, InstanceId

BATCH_MAX: Final = 1_000
"""The number of sandboxes that are deleted together."""
READ_GRACE_MS: Final = 20_000
"""How long the results of a job that has just finished are exempt from `kept_max`."""
SPARED_SHARE: Final = 16
"""A full disk costs a user nothing who holds less than the reserve divided by this."""
GROWTH_SHARE: Final = 4
"""During a shortage, any user may add results of the reserve divided by this."""
_NEVER_MS: Final = -(1 << 62)


class Reason(StrEnum):
    """Why a sandbox is deleted."""

    AGE = "age"
    COUNT = "count"
    DISK = "disk"
    DISK_FULL = "disk_full"
    """Its job has not finished, but nothing else could be deleted."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits for the sandboxes of terminated tasks.

    Attributes:
        headroom: The fraction to keep free of the space that is free or held by these sandboxes.
        reserve: The agent accepts no tasks with less room than this, until it has twice as much.
    """

    kept_max: int
    age_max_ms: int
    headroom: float = 0.0
    reserve: Size = field(default_factory=Size)


class GroupKey(NamedTuple):
    """The owner and job of sandboxes, and whether a store has their results. Frameworks are ""."""

    owner: str
    job: JobName
    is_stored: bool


@dataclass(slots=True, eq=False)
class Group:
    """Sandboxes that have the same value, except for their age.

    Attributes:
        sandboxes: An ordered set, oldest first.
        size: The total size of those that were measured.
        fence: The highest fence among them.
        is_running: Whether the job or one that reads it is unfinished, as far as the agent knows.
        asked_ms: When the leader last said whether it is.
        seen_running_ms: When the leader last said that it is.
    """

    key: GroupKey
    sandboxes: dict[SandboxRecord, None] = field(default_factory=dict)
    size: Size = field(default_factory=Size)
    fence: int = 0
    is_running: bool = False
    asked_ms: int = _NEVER_MS
    seen_running_ms: int = _NEVER_MS


Victims = dict[SandboxRecord, Reason]


class FinishedSandboxes:
    """The sandboxes of terminated tasks. No choice takes longer than the number of groups."""

    def __init__(self, limits: Limits) -> None:
        self.limits: Final = limits
        self.groups: Final[dict[GroupKey, Group]] = {}
        self.group_of: Final[dict[SandboxRecord, Group]] = {}
        self.size = Size()
        self._before_shortage: dict[str, Size] | None = None

    def add(self, sandbox: SandboxRecord) -> None:
        is_job = sandbox.key.framework_id == JOBS
        job = JobName("")
        if is_job:
            job = InstanceId.parse(sandbox.key.task_id).job
        key = GroupKey(sandbox.owner, job, sandbox.is_stored)
        group = self.groups.get(key) or self.groups.setdefault(key, Group(key))
        group.sandboxes[sandbox] = None
        group.fence = max(group.fence, sandbox.fence)
        if is_job and not group.is_running:
            group.is_running = True
            group.asked_ms = _NEVER_MS
        self.group_of[sandbox] = group

    def resize(self, sandbox: SandboxRecord, size: Size) -> None:
        change = size.plus(sandbox.size, -1)
        sandbox.size = size
        group = self.group_of[sandbox]
        group.size = group.size.plus(change)
        self.size = self.size.plus(change)

    def remove(self, sandbox: SandboxRecord) -> None:
        self.resize(sandbox, Size())
        group = self.group_of.pop(sandbox)
        del group.sandboxes[sandbox]
        if not group.sandboxes:
            del self.groups[group.key]

    def list_sizes(self) -> dict[str, Size]:
        """Return the size of each user's sandboxes, as far as they were measured."""
        sizes: dict[str, Size] = {}
        for key, group in self.groups.items():
            sizes[key.owner] = sizes.get(key.owner, Size()).plus(group.size)
        return sizes

    def end_shortage(self) -> None:
        self._before_shortage = None

    def has_expired(self, now_ms: int) -> bool:
        oldest = next(iter(self.group_of), None)
        return oldest is not None and now_ms - oldest.since_ms > self.limits.age_max_ms

    def choose_expired(self, now_ms: int) -> Victims:
        """Return a batch of the sandboxes that are too old."""

        def expired() -> Iterator[SandboxRecord]:
            for group in self._finished():
                for sandbox in group.sandboxes:
                    if now_ms - sandbox.since_ms <= self.limits.age_max_ms:
                        break
                    yield sandbox

        return dict.fromkeys(islice(expired(), BATCH_MAX), Reason.AGE)

    def choose_surplus(self, now_ms: int) -> Victims:
        """Return a batch of the sandboxes above `kept_max`.

        Those of running jobs do not count. Otherwise a large job would push out all other results.
        """
        groups = self._finished()
        counts = Counter[str]()
        for group in groups:
            counts[group.key.owner] += len(group.sandboxes)
        surplus = counts.total() - self.limits.kept_max
        victims: Victims = {}
        ordered = _in_fair_order(groups, counts, lambda _: 1)
        for sandbox in islice(ordered, max(0, min(surplus, BATCH_MAX))):
            group = self.group_of[sandbox]
            age_ms = now_ms - max(sandbox.since_ms, group.seen_running_ms)
            if group.key.job and 0 <= age_ms < READ_GRACE_MS:
                break
            victims[sandbox] = Reason.COUNT
        return victims

    def find_shortage(self, free: Size) -> Size:
        """Return how much should be deleted; all sandboxes must have been measured.

        The headroom is a fraction of what sandboxes can use, so it does not matter how much of the
        disk other programs fill.
        """
        wanted = (
            max(int(self.limits.headroom * (left + held)), _target(left, held, reserve)) - left
            for left, held, reserve in zip(free, self.size, self.limits.reserve, strict=True)
        )
        return Size(*(max(0, amount) for amount in wanted))

    def choose_for_disk(
        self, free: Size, unfinished: Mapping[str, Size], *, is_full: bool
    ) -> Victims:
        """Return a batch of the sandboxes to delete for lack of space.

        Args:
            unfinished: All that each user holds besides these sandboxes.
            is_full: Whether the agent has stopped accepting tasks.
        """
        if self._before_shortage is None:
            self._before_shortage = self.list_sizes()
        for unit, shortage in enumerate(self.find_shortage(free)):
            if not shortage:
                continue
            urgent = 0
            if is_full:
                urgent = (
                    _target(free[unit], self.size[unit], self.limits.reserve[unit]) - free[unit]
                )
            candidates = self._list_candidates(unit, free[unit], unfinished, is_urgent=urgent > 0)
            if victims := self._take(candidates, unit, shortage, urgent):
                return victims
        return {}

    def _list_candidates(
        self, unit: int, free: int, unfinished: Mapping[str, Size], *, is_urgent: bool
    ) -> Iterator[SandboxRecord]:
        """Yield the sandboxes that may go, in order. A sandbox may appear twice."""

        def cost(sandbox: SandboxRecord) -> int:
            return sandbox.size[unit]

        stored = [group for group in self.groups.values() if group.key.is_stored]
        others = [group for group in self.groups.values() if not group.key.is_stored]
        yield from _in_fair_order(stored, _sum_by_owner(stored, unit), cost)

        reserve = self.limits.reserve[unit]
        results = _sum_by_owner(others, unit)
        deletable = [
            group
            for group in others
            if results[group.key.owner] > reserve // SPARED_SHARE
            and (is_urgent or not group.is_running)
        ]
        totals = results + Counter({user: size[unit] for user, size in unfinished.items()})
        yield from _in_fair_order(deletable, totals, cost, reserve // SPARED_SHARE)

        # The largest user has nothing to delete. The others keep what they had, but one who has
        # since taken more than is left replaces their own results. Else the disk would stay full.
        assert self._before_shortage is not None
        allowance = max(free, reserve // GROWTH_SHARE)
        for user, amount in results.items():
            growth = amount - self._before_shortage.get(user, Size())[unit]
            if growth > allowance:
                yield from _in_fair_order(deletable, {user: growth}, cost, allowance)

    def _take(
        self, candidates: Iterable[SandboxRecord], unit: int, shortage: int, urgent: int
    ) -> Victims:
        """Take enough to end the shortage, but from running jobs only the `urgent` amount."""
        victims: Victims = {}
        freed = 0
        for sandbox in candidates:
            is_needed = self.group_of[sandbox].is_running and not sandbox.is_stored
            wanted = urgent if is_needed else shortage
            if freed >= wanted or len(victims) == BATCH_MAX:
                break
            if sandbox not in victims:
                victims[sandbox] = Reason.DISK_FULL if is_needed else Reason.DISK
                freed += sandbox.size[unit]
        # The last one may be large enough to make the deletion of older, small ones pointless.
        for sandbox in sorted(victims, key=lambda record: record.size[unit]):
            if not sandbox.is_stored and freed - sandbox.size[unit] >= shortage:
                freed -= sandbox.size[unit]
                del victims[sandbox]
        return victims

    def _finished(self) -> list[Group]:
        return [group for group in self.groups.values() if not group.is_running]


def _target(free: int, held: int, reserve: int) -> int:
    """Return the room with which the agent accepts tasks, or 0 if deleting cannot provide it."""
    if free + held >= 2 * reserve:
        return 2 * reserve
    return 0


def _sum_by_owner(groups: Iterable[Group], unit: int) -> Counter[str]:
    amounts = Counter[str]()
    for group in groups:
        amounts[group.key.owner] += group.size[unit]
    return amounts


def _in_fair_order(
    groups: Iterable[Group],
    held: Mapping[str, int],
    cost: Callable[[SandboxRecord], int],
    floor: int = 0,
) -> Iterator[SandboxRecord]:
    """Yield the least valuable sandbox of the user who holds the most, until that is `floor`.

    This ends early if that user has no sandbox left, since nobody pays for one who holds more.
    """
    by_owner: dict[str, list[Group]] = {}
    for group in groups:
        by_owner.setdefault(group.key.owner, []).append(group)
    queues = {owner: _by_value(by_owner.get(owner, [])) for owner in held}
    heap = [(-amount, owner) for owner, amount in held.items()]
    heapq.heapify(heap)
    while heap and -heap[0][0] > floor:
        negative, owner = heapq.heappop(heap)
        sandbox = next(queues[owner], None)
        if sandbox is None:
            return
        yield sandbox
        heapq.heappush(heap, (negative + cost(sandbox), owner))


def _by_value(groups: list[Group]) -> Iterator[SandboxRecord]:
    """Yield stored sandboxes, those of finished jobs, and then the rest, each oldest first."""
    stored = [group for group in groups if group.key.is_stored]
    finished = [group for group in groups if not group.key.is_stored and not group.is_running]
    running = [group for group in groups if not group.key.is_stored and group.is_running]
    for tier in (stored, finished, running):
        yield from heapq.merge(*(group.sandboxes for group in tier), key=lambda s: s.since_ms)
