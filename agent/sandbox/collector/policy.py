"""Chooses the sandboxes to delete. It reads no clock and no disk."""

import heapq
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import islice
from typing import Final, NamedTuple

from trimast.agent.sandbox.collector.growth import ShortageTracker
from trimast.agent.sandbox.collector.sandbox_set import SandboxSet
from trimast.agent.sandbox.contents import Size, sum_by_user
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
        reserve: The agent accepts no tasks with less room than this.
    """

    kept_max: int
    age_max_ms: int
    headroom: float = 0.0
    reserve: Size = field(default_factory=Size)

    @property
    def resume_room(self) -> Size:
        """The room with which a full agent accepts tasks again at once."""
        return self.reserve.plus(self.reserve)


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


class _Need(NamedTuple):
    """How much to delete.

    Attributes:
        unit: An index into `Size`.
        urgent: The part of the amount for which unfinished jobs may lose results.
    """

    unit: int
    amount: int
    urgent: int

    def measure(self, sandbox: SandboxRecord) -> int:
        return sandbox.size[self.unit]

    def at_most(self, other: "_Need") -> "_Need":
        return _Need(self.unit, min(self.amount, other.amount), min(self.urgent, other.urgent))


class FinishedSandboxes:
    """The sandboxes of terminated tasks. No choice takes longer than the number of groups.

    Args:
        measure_shared: Returns how much of a sandbox may remain in use after its deletion.

    Attributes:
        unmeasured: Like those of running tasks, these sandboxes are not deleted for space.
        unwritten: The result of `ExternalBlocks.measure_finished`. It needs no headroom.
    """

    def __init__(
        self, limits: Limits, measure_shared: Callable[[SandboxRecord], Size] = lambda _: Size()
    ) -> None:
        self._measure_shared = measure_shared
        self.limits: Final = limits
        self.groups: Final[dict[GroupKey, Group]] = {}
        self.group_of: Final[dict[SandboxRecord, Group]] = {}
        self.unmeasured: Final = SandboxSet()
        self.size = Size()
        self._sizes_by_owner: dict[str, Size] | None = None
        """The result of `list_sizes`, until a sandbox changes."""
        self.unwritten = Size()
        self._excess = Size()
        self._unfinished = Size()
        self._partial: dict[SandboxRecord, None] = {}
        self._slack = Size(*(reserve // GROWTH_SHARE for reserve in limits.reserve))
        self._is_full_alone = False
        self.shortage: Final = ShortageTracker(self._slack, self.find_shortage)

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
        self._sizes_by_owner = None
        if sandbox.has_partial_files:
            self._partial[sandbox] = None

    def resize(self, sandbox: SandboxRecord, size: Size) -> None:
        change = size.plus(sandbox.size, -1)
        sandbox.size = size
        group = self.group_of[sandbox]
        group.size = group.size.plus(change)
        self.size = self.size.plus(change)
        self._sizes_by_owner = None
        self.shortage.record_resize(sandbox, change)

    def remove(self, sandbox: SandboxRecord) -> None:
        self.resize(sandbox, Size())
        self._partial.pop(sandbox, None)
        self.unmeasured.discard(sandbox)
        group = self.group_of.pop(sandbox)
        del group.sandboxes[sandbox]
        if not group.sandboxes:
            del self.groups[group.key]

    def list_sizes(self) -> dict[str, Size]:
        """Return the size of each user's sandboxes, as far as they were measured."""
        if self._sizes_by_owner is None:
            sizes = ((key.owner, group.size) for key, group in self.groups.items())
            self._sizes_by_owner = sum_by_user(sizes)
        return dict(self._sizes_by_owner)

    def record_excess(self, excess: Size, total: Size) -> None:
        """Record by how much shared blocks inflate a total that includes these sandboxes."""
        self._excess = excess
        self._unfinished = total.minus(self.size)

    def end_shortage(self) -> None:
        self.shortage.end()
        self._is_full_alone = False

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
        """Return how much should be deleted. It can be more once all sandboxes are measured.

        The headroom is a fraction of what sandboxes can use, so it does not matter how much of the
        disk other programs fill.
        """
        occupied = self._estimate_occupied(Size())
        target = Size(*map(_target, free, occupied, self.limits.resume_room))
        return self._find_headroom(free, running=Size()).at_least(target).minus(free)

    def is_pressing(self, free: Size) -> bool:
        """Return whether a shortage has gone more than half of the way to a full agent."""
        return any(self.find_shortage(free).minus(free.minus(self.limits.reserve)))

    def has_room(self, free: Size, running: Size) -> bool:
        """Return whether nothing is short, and the files of running tasks could stay as results."""
        headroom = self._find_headroom(free, running)
        return not any(headroom.at_least(self.limits.resume_room).minus(free))

    def choose_for_disk(
        self, free: Size, unfinished: Mapping[str, Size], foreign: Size, *, is_full: bool
    ) -> Victims:
        """Return a batch of the sandboxes to delete for lack of space, after `shortage.record`.

        Args:
            unfinished: All that each user holds besides these sandboxes, less what counts twice.
            foreign: What other programs have added since the disk last had room.
            is_full: Whether the agent has stopped accepting tasks.
        """
        # The largest users give up only what would also be missing without the other programs.
        free_alone = free.plus(foreign)
        # The agent's own logs are foreign data too, and must not keep it just below its reserve.
        lacks_reserve = any(self.limits.reserve.minus(free.plus(foreign.minus(self._slack))))
        self._is_full_alone = is_full and (self._is_full_alone or lacks_reserve)
        for unit, shortage in enumerate(self.find_shortage(free)):
            if not shortage:
                continue
            need = self._find_need(unit, free, is_full=is_full)
            own_need = self._find_need(unit, free_alone, is_full=self._is_full_alone)
            own_need = own_need.at_most(need)  # More would not end the shortage.
            victims = self._choose_stored_and_largest(need, own_need, unfinished)
            if not victims:
                self._take(victims, self._list_replaced(need, own_need, unfinished), need)
            if victims:
                return victims
        return self._choose_partial(free) if is_full else {}

    def choose_of_largest(
        self, free: Size, unfinished: Mapping[str, Size], foreign: Size
    ) -> Victims:
        """Like `choose_for_disk`, but without allowances, and without loss for unfinished jobs."""
        for unit, shortage in enumerate(self.find_shortage(free)):
            need = _Need(unit, shortage, urgent=0)
            own_need = self._find_need(unit, free.plus(foreign), is_full=False).at_most(need)
            victims = self._choose_stored_and_largest(need, own_need, unfinished)
            if victims:
                return victims
        return {}

    def _choose_stored_and_largest(
        self, need: _Need, own_need: _Need, unfinished: Mapping[str, Size]
    ) -> Victims:
        victims: Victims = {}
        self._take(victims, self._list_stored(need), need)
        self._take(victims, self._list_of_largest(own_need, unfinished), own_need)
        return victims

    def _find_headroom(self, free: Size, running: Size) -> Size:
        written = self.size.minus(self.unwritten).plus(running)
        usable = free.plus(written.at_most(self._estimate_occupied(running)))
        return Size(*(int(self.limits.headroom * amount) for amount in usable))

    def _estimate_occupied(self, running: Size) -> Size:
        """Return the most that deleting these sandboxes and those of running tasks could free."""
        elsewhere = self._unfinished.minus(running)
        # The excess is negative if a hard link counts with only a part of its file.
        excess = self._excess.minus(elsewhere).at_most(self._excess)
        return self.size.plus(running).minus(excess)

    def _choose_partial(self, free: Size) -> Victims:
        """Return the largest sandbox with partial files, if that helps a full agent.

        Its attempt has not succeeded. Without this step, two agents whose tasks have filled a
        shared disk would each wait for the other to free space.
        """
        for unit, slack in enumerate(self._slack):
            need = self._find_need(unit, free, is_full=True)
            largest = max(self._partial, key=need.measure, default=None)
            if largest and need.urgent > 0 and need.measure(largest) > slack:
                return {largest: Reason.DISK}
        return {}

    def _find_need(self, unit: int, free: Size, *, is_full: bool) -> _Need:
        urgent = 0
        if is_full:
            held = self._estimate_occupied(Size())[unit]
            urgent = _target(free[unit], held, self.limits.resume_room[unit]) - free[unit]
        return _Need(unit, self.find_shortage(free)[unit], urgent)

    def _list_stored(self, need: _Need) -> Iterator[SandboxRecord]:
        stored = [group for group in self.groups.values() if group.key.is_stored]
        held = _sum_by_owner(stored, need.unit)
        return _in_fair_order(stored, held, need.measure, skipped=self.unmeasured)

    def _list_of_largest(
        self, need: _Need, unfinished: Mapping[str, Size]
    ) -> Iterator[SandboxRecord]:
        def measure_freed(sandbox: SandboxRecord) -> int:
            return sandbox.size.minus(self._measure_shared(sandbox))[need.unit]

        totals, deletable = self._find_holdings(need, unfinished)
        if totals:
            # Otherwise, losing a few small results would shift the cost of their growth to others.
            [(largest, _)] = totals.most_common(1)
            totals[largest] += self.shortage.measure_lead(largest)[need.unit]
        spared = self.limits.reserve[need.unit] // SPARED_SHARE
        return _in_fair_order(deletable, totals, measure_freed, spared, skipped=self.unmeasured)

    def _list_replaced(
        self, need: _Need, own_need: _Need, unfinished: Mapping[str, Size]
    ) -> Iterator[SandboxRecord]:
        """Yield the oldest results of those who have added too much during the shortage."""
        use = self.shortage.latest
        # The next round may find the missing space in a task that has just been stopped.
        if self.shortage.limits is None or use.released[need.unit] >= need.amount:
            return
        totals, deletable = self._find_holdings(own_need, unfinished)
        for user, excess in self.shortage.limits.list_excess(need.unit, need.urgent).items():
            others = (size[need.unit] for other, size in use.stoppable.items() if other != user)
            # If users have caused the shortage, a larger one is stopped before a smaller one pays.
            awaits_shares = own_need.amount > 0 and max(others, default=0) > totals[user]
            if not awaits_shares:
                yield from _in_fair_order(deletable, {user: excess}, need.measure)

    def _find_holdings(
        self, need: _Need, unfinished: Mapping[str, Size]
    ) -> tuple[Counter[str], list[Group]]:
        """Return all that each user holds except stored results, and the results that may go."""
        groups = [group for group in self.groups.values() if not group.key.is_stored]
        results = _sum_by_owner(groups, need.unit)
        spared = self.limits.reserve[need.unit] // SPARED_SHARE
        deletable = [
            group
            for group in groups
            if results[group.key.owner] > spared and (need.urgent > 0 or not group.is_running)
        ]
        others = Counter({user: size[need.unit] for user, size in unfinished.items()})
        return results + others, deletable

    def _take(self, victims: Victims, candidates: Iterable[SandboxRecord], need: _Need) -> None:
        """Add candidates to the victims until these meet the need."""
        freed = sum(map(need.measure, victims))
        for sandbox in candidates:
            is_needed = self.group_of[sandbox].is_running and not sandbox.is_stored
            wanted = need.urgent if is_needed else need.amount
            if freed >= wanted or len(victims) == BATCH_MAX:
                break
            if sandbox not in victims:
                victims[sandbox] = Reason.DISK_FULL if is_needed else Reason.DISK
                freed += need.measure(sandbox)
        # The last one may be large enough to make the deletion of older, small ones pointless.
        for sandbox in sorted(victims, key=need.measure):
            if not sandbox.is_stored and freed - need.measure(sandbox) >= need.amount:
                freed -= need.measure(sandbox)
                del victims[sandbox]

    def _finished(self) -> list[Group]:
        return [group for group in self.groups.values() if not group.is_running]


def _target(free: int, held: int, resume_room: int) -> int:
    """Return the room with which the agent accepts tasks, or 0 if deleting cannot provide it."""
    if free + held >= resume_room:
        return resume_room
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
    *,
    skipped: Container[SandboxRecord] = (),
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
        sandbox = next((sandbox for sandbox in queues[owner] if sandbox not in skipped), None)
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
