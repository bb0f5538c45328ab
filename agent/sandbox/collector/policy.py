"""Chooses the sandboxes to delete. It reads no clock and no disk."""

import heapq
from collections.abc import Callable, Iterable, Iterator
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
        surplus = sum(len(group.sandboxes) for group in groups) - self.limits.kept_max
        victims: Victims = {}
        ordered = _in_fair_order(groups, lambda group: len(group.sandboxes), lambda _: 1)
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

    def choose_for_disk(self, free: Size, *, is_full: bool) -> Victims:
        """Return a batch of the sandboxes to delete for lack of space.

        Args:
            is_full: Whether the agent has stopped accepting tasks.
        """
        for unit, shortage in enumerate(self.find_shortage(free)):
            if shortage and (victims := self._choose_in_unit(unit, shortage, free[unit], is_full)):
                return victims
        return {}

    def _choose_in_unit(self, unit: int, shortage: int, free: int, is_full: bool) -> Victims:
        reserve = self.limits.reserve[unit]
        stored = [group for group in self.groups.values() if group.key.is_stored]
        others = [group for group in self.groups.values() if not group.key.is_stored]
        urgent = 0
        if is_full:
            urgent = _target(free, self.size[unit], reserve) - free
        spared = reserve // SPARED_SHARE
        victims: Victims = {}
        freed = 0
        for groups, wanted, floor, reason in (
            (stored, shortage, 0, Reason.DISK),
            ([group for group in others if not group.is_running], shortage, spared, Reason.DISK),
            ([group for group in others if group.is_running], urgent, spared, Reason.DISK_FULL),
        ):
            for sandbox in _in_fair_order(
                groups, lambda group: group.size[unit], lambda record: record.size[unit], floor
            ):
                if freed >= wanted or len(victims) == BATCH_MAX:
                    break
                victims[sandbox] = reason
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


def _in_fair_order(
    groups: Iterable[Group],
    cost_of_group: Callable[[Group], int],
    cost: Callable[[SandboxRecord], int],
    floor: int = 0,
) -> Iterator[SandboxRecord]:
    """Yield the oldest sandbox of the user who holds the most, until all hold `floor` or less.

    Among the sandboxes of a user, those whose results are in a store come first.
    """
    by_owner: dict[str, list[Group]] = {}
    for group in groups:
        by_owner.setdefault(group.key.owner, []).append(group)
    heap = [(-sum(map(cost_of_group, owned)), owner) for owner, owned in by_owner.items()]
    heapq.heapify(heap)
    queues = {
        owner: heapq.merge(
            *(g.sandboxes for g in owned), key=lambda s: (not s.is_stored, s.since_ms)
        )
        for owner, owned in by_owner.items()
    }
    while heap and -heap[0][0] > floor:
        negative, owner = heapq.heappop(heap)
        if (sandbox := next(queues[owner], None)) is not None:
            yield sandbox
            heapq.heappush(heap, (negative + cost(sandbox), owner))
