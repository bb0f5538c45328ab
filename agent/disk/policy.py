"""Decides what to delete, which task to stop, and whose tasks to refuse.

It has no clock, no disk, and no memory of earlier rounds. Sizes are estimates, so the caller acts,
measures, and asks again. See docs/decisions/0161-three-thresholds-for-the-disk.md.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from enum import Enum, IntEnum, StrEnum, auto
from itertools import islice, takewhile
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec import Struct

from trimast.agent.sandbox.contents import Size, sum_sizes

BYTES: Final = 0
INODES: Final = 1
"""The indexes into a `Size`. Both units follow the same rules."""
STOP_FRACTION: Final = 0.05
ROOM_BYTES_MAX: Final = 1000 * 1024**3
"""A larger disk needs no larger margins, since its tasks write no faster."""
HORIZON_S: Final = 120
"""A task is stopped only if its growth would fill the disk within this time."""
SPARED_PARTS: Final = 16
"""A user keeps results that together are smaller than the reserve divided by this."""
BATCH_MAX: Final = 1_000
"""The most deletions of one round."""
_NOTHING: Final = Size()


class Kind(IntEnum):
    """The kind of a file group. The kinds up to `RESULT` are deleted for space, in this order."""

    INPUT = auto()
    SCRATCH = auto()
    CACHE = auto()
    STORED = auto()
    """Packs that no reader needs, since a result store has their files."""
    RESULT = auto()
    """Other packs, or a finished sandbox."""
    TASK = auto()
    """The files of a task or an executor that has not been released."""
    PINNED = auto()
    """A volume, a checkpoint, or other files that cannot be deleted now."""
    TRASH = auto()
    """Files whose deletion has begun."""


class Reason(StrEnum):
    """Why a sandbox is deleted."""

    AGE = "age"
    COUNT = "count"
    DISK = "disk"
    DISK_FULL = "disk_full"
    """It is a failed attempt of an unfinished job, but nothing else could be deleted."""
    YIELD = "yield"
    """It is a second copy, which the leader must let go first."""


class FileGroup(NamedTuple):
    """Files of one user that are kept or deleted together.

    Attributes:
        key: Identifies the files to the caller.
        size: What they take on the disk of the work directory.
        growth: What a task adds per second, also to the shared trees that are charged to it.
        shared_growth: The growth of its volumes and its user's cache, if charged to another task.
        grown: What a task has added since the disk last had room, also to those trees.
        age_ms: The time since a sandbox was released.
        used_bytes: What counts toward the limit of a task, on any disk.
        is_needed: Whether the job of a sandbox, or one that reads its results, is unfinished.
        is_unfetched: Whether it has results that the leader has not released. They are never
            deleted for space.
        is_recent: Whether that job has only just finished, so that its owner is about to read it.
        is_spare: Whether it is a second copy, which the leader may let go.
    """

    key: Hashable
    owner: str
    kind: Kind
    size: Size
    growth: Size = Size()
    age_ms: int = 0
    used_bytes: int = 0
    limit_bytes: int | None = None
    is_needed: bool = False
    is_recent: bool = False
    shared_growth: Size = Size()
    is_unfetched: bool = False
    grown: Size = Size()
    is_spare: bool = False


class Limits(Struct, frozen=True):
    """The settings, and the size of the disk.

    Attributes:
        kept_max, age_max_ms: The limits for the sandboxes of finished jobs and tasks.
        counts_unfetched, ages_unfetched: Whether those limits also apply to unfetched results.
        headroom: The fraction of the room that deletions keep free.
        reserve: The agent accepts no tasks with less free space. With 0, it stops none for space.
        capacity: The size of the disk. Clones can make the sum of the groups larger.
    """

    kept_max: int
    age_max_ms: int
    headroom: float
    reserve: Size
    capacity: Size
    counts_unfetched: bool = False
    ages_unfetched: bool = False


class Delete(NamedTuple):
    """Delete a group. Of a cache or of second copies, only `amount` has to go."""

    group: FileGroup
    reason: Reason
    amount: Size


class StopCause(Enum):
    OWN_LIMIT = auto()
    FASTEST = auto()
    """It would soon fill the disk."""
    GROWN_MOST = auto()
    """The disk is full, although no single task was fast."""


class Stop(NamedTuple):
    group: FileGroup
    cause: StopCause


class Refuse(NamedTuple):
    """Start no tasks of a user, who has `total` on the disk."""

    user: str
    total: Size


Action = Delete | Stop | Refuse


class Thresholds(NamedTuple):
    """The free space in one unit below which the agent deletes, stops a task, and is full."""

    delete: int
    stop: int
    reserve: int

    @property
    def refuse(self) -> int:
        """Refusals begin before stops, so that the running instances of a job can finish."""
        return (self.delete + self.stop) // 2 if self.stop else 0

    @property
    def copy(self) -> int:
        """Second copies yield before refusals begin."""
        return (self.delete + self.refuse) // 2


def decide(
    free: Size, groups: Sequence[FileGroup], limits: Limits, lost: Size = _NOTHING
) -> list[Action]:
    """Return the actions of one round. A refusal lasts until the next round.

    Args:
        lost: How much the free space has shrunk since the disk last had room, apart from the growth
            of the tasks that were stopped for it.
    """
    deletions = _choose_expired(groups, limits)
    thresholds = find_thresholds(free, groups, limits)
    trash = sum_sizes(group.size for group in groups if group.kind is Kind.TRASH)
    for unit in (BYTES, INODES):
        expected = free[unit] + trash[unit] + _sum_freed(deletions, unit)
        if expected < thresholds[unit].delete:
            deleted = {deletion.group for deletion in deletions}
            remaining = [group for group in groups if group not in deleted]
            deletions += _choose_for_space(remaining, unit, expected, thresholds[unit])
            expected = free[unit] + trash[unit] + _sum_freed(deletions, unit)
            deletions += _choose_spares(groups, deletions, unit, thresholds[unit].copy - expected)

    actions: list[Action] = [
        Stop(group, StopCause.OWN_LIMIT) for group in groups if _is_over_limit(group)
    ]
    for unit in (BYTES, INODES):
        # The trash does not count here, because a slow deletion must not let a task fill the disk.
        left = free[unit] + _sum_freed(deletions, unit)
        is_full = left + trash[unit] < thresholds[unit].reserve
        left = max(left, thresholds[unit].reserve)  # Otherwise any byte would count on a full disk.
        is_stopping = any(isinstance(action, Stop) for action in actions)
        if left < thresholds[unit].stop and not is_stopping:
            stops = _choose_tasks(groups, unit, left, thresholds[unit])
            if is_full and not stops:
                stops = _choose_last_resort(groups, unit, max(lost[unit], thresholds[unit].reserve))
            actions += stops
        # A new task can wait until the leader has let copies go, which may take seconds.
        yields = [deletion for deletion in deletions if deletion.reason is Reason.YIELD]
        promised = _sum_freed(yields, unit)
        if left - promised + trash[unit] < thresholds[unit].refuse:
            actions += _choose_user(groups, unit, left)
    return [*actions, *deletions[:BATCH_MAX]]


def find_thresholds(free: Size, groups: Sequence[FileGroup], limits: Limits) -> list[Thresholds]:
    """Return the thresholds of each unit.

    They are fractions of the *room*, which is the free space plus all groups. So a disk that other
    programs have filled to 90 % still works.
    """
    thresholds: list[Thresholds] = []
    rooms = free.plus(sum_sizes(map(attrgetter("size"), groups)))
    for unit, reserve in enumerate(limits.reserve):
        room = min(rooms[unit], limits.capacity[unit], ROOM_BYTES_MAX)
        delete = max(int(limits.headroom * room), 4 * reserve)
        stop = 0
        if reserve:
            stop = max(int(min(STOP_FRACTION, limits.headroom / 2) * room), 2 * reserve)
        thresholds.append(Thresholds(delete, stop, reserve))
    return thresholds


def is_short(free: Size, groups: Sequence[FileGroup], limits: Limits) -> bool:
    """Return whether the free space is below the first threshold."""
    thresholds = find_thresholds(free, groups, limits)
    return any(free[unit] < thresholds[unit].delete for unit in (BYTES, INODES))


def find_copy_floor(free: Size, groups: Sequence[FileGroup], limits: Limits) -> Size:
    """Return the free space that copies must leave, so that no task is refused for their sake.

    That is the first threshold, apart from what can be deleted to get back to it.
    """
    deletable = (group for group in groups if group.kind <= Kind.RESULT)
    sizes = (group.size for group in deletable if not (group.is_unfetched or group.is_needed))
    spare = sum_sizes(sizes)
    thresholds = find_thresholds(free, groups, limits)
    floors = (
        max(unit.copy, unit.delete - more) for unit, more in zip(thresholds, spare, strict=True)
    )
    return Size(*floors)


def has_surplus(groups: Sequence[FileGroup], limits: Limits) -> bool:
    """Return whether a sandbox would expire if all jobs were finished and fetched."""
    ages_ms = [group.age_ms for group in groups if _is_sandbox(group)]
    return len(ages_ms) > limits.kept_max or max(ages_ms, default=0) > limits.age_max_ms


def _choose_expired(groups: Sequence[FileGroup], limits: Limits) -> list[Delete]:
    """Return the sandboxes that are too old or too many.

    Those of unfinished jobs do not count. Otherwise a large job would push out all other results.
    """
    deletions: list[Delete] = []
    kept: list[FileGroup] = []
    for group in groups:
        if not _is_sandbox(group) or group.is_needed:
            continue
        if group.age_ms > limits.age_max_ms and (limits.ages_unfetched or not group.is_unfetched):
            deletions.append(Delete(group, Reason.AGE, group.size))
        elif limits.counts_unfetched or not group.is_unfetched:
            kept.append(group)
    if len(kept) > limits.kept_max:
        ordered = _in_fair_order(kept, Counter(group.owner for group in kept), lambda _group: 1)
        surplus = islice(ordered, len(kept) - limits.kept_max)
        readable = takewhile(lambda group: not group.is_recent, surplus)
        deletions += (Delete(group, Reason.COUNT, group.size) for group in readable)
    return deletions


def _choose_for_space(
    groups: Sequence[FileGroup], unit: int, free: int, thresholds: Thresholds
) -> list[Delete]:
    """Return what can be fetched or computed again, and then released files of the largest user."""
    totals = _sum_by_owner(groups, unit)
    garbage = [group for group in groups if group.kind < Kind.RESULT]
    garbage.sort(key=lambda group: (group.kind, -totals[group.owner], -group.age_ms))
    deletions: list[Delete] = []
    for group in garbage:
        if free >= thresholds.delete:
            return deletions
        amount = group.size
        if group.kind is Kind.CACHE and unit == BYTES:
            amount = Size(min(group.size.bytes, thresholds.delete - free), 0)
        deletions.append(Delete(group, Reason.DISK, amount))
        free += amount[unit]
    return deletions + _choose_results(groups, unit, free, thresholds)


def _choose_results(
    groups: Sequence[FileGroup], unit: int, free: int, thresholds: Thresholds
) -> list[Delete]:
    is_full = free < thresholds.reserve
    groups = [group for group in groups if not group.is_unfetched]
    results = [
        group for group in groups if group.kind is Kind.RESULT and (is_full or not group.is_needed)
    ]
    held = _sum_by_owner(results, unit)
    results = [group for group in results if held[group.owner] > thresholds.reserve // SPARED_PARTS]
    totals = _sum_by_owner(filter(_is_lasting, groups), unit)
    chosen: list[FileGroup] = []
    for group in _in_fair_order(results, totals, lambda group: group.size[unit]):
        # An unfinished job loses only as much as the agent needs to accept tasks again.
        target = 2 * thresholds.reserve if group.is_needed else thresholds.delete
        if free >= target:
            break
        chosen.append(group)
        free += group.size[unit]
    deletions: list[Delete] = []
    # The last one may be large enough to make the deletion of older, small ones pointless.
    for group in sorted(chosen, key=lambda group: group.size[unit]):
        if free - group.size[unit] >= thresholds.delete:
            free -= group.size[unit]
        else:
            reason = Reason.DISK_FULL if group.is_needed else Reason.DISK
            deletions.append(Delete(group, reason, group.size))
    return deletions


def _choose_spares(
    groups: Sequence[FileGroup], deletions: Sequence[Delete], unit: int, lacking: int
) -> list[Delete]:
    """Return second copies that free this much, the largest first."""
    deleted = {deletion.group.key for deletion in deletions}
    spares = [group for group in groups if group.is_spare and group.key not in deleted]
    chosen: list[Delete] = []
    for group in sorted(spares, key=lambda group: -group.size[unit]):
        if lacking <= 0:
            break
        part = min(group.size[unit], lacking)
        amount = Size(part, 0) if unit == BYTES else Size(0, part)
        chosen.append(Delete(group, Reason.YIELD, amount))
        lacking -= part
    return chosen


def _choose_tasks(
    groups: Sequence[FileGroup], unit: int, left: int, thresholds: Thresholds
) -> list[Stop]:
    """Return the task that grows fastest, unless it is too slow to be the danger.

    If half of the margin is gone, one at a time is too slow. Then all suspects of that user go.
    """
    tasks = [group for group in groups if group.kind is Kind.TASK]
    fastest = max(tasks, key=lambda group: group.growth[unit], default=None)
    if fastest is None or fastest.growth[unit] * HORIZON_S < left:
        return []
    if left > thresholds.stop // 2:
        return [Stop(fastest, StopCause.FASTEST)]
    return [
        Stop(group, StopCause.FASTEST)
        for group in tasks
        if group.owner == fastest.owner
        and (group.growth[unit] + group.shared_growth[unit]) * HORIZON_S >= left
    ]


def _choose_last_resort(groups: Sequence[FileGroup], unit: int, lost: int) -> list[Stop]:
    """Return the task that has grown most, unless tasks explain less than half of what is lost."""
    tasks = [group for group in groups if group.kind is Kind.TASK]
    if 2 * sum(group.grown[unit] for group in tasks) < lost:
        return []
    return [Stop(max(tasks, key=lambda group: group.grown[unit]), StopCause.GROWN_MOST)]


def _choose_user(groups: Sequence[FileGroup], unit: int, left: int) -> list[Refuse]:
    """Return the largest user, unless they hold so little that another program is the cause."""
    lasting = list(filter(_is_lasting, groups))
    return [
        Refuse(user, sum_sizes(group.size for group in lasting if group.owner == user))
        for user, total in _sum_by_owner(lasting, unit).most_common(1)
        if total > left
    ]


def _in_fair_order(
    groups: Iterable[FileGroup], totals: Mapping[str, int], cost: Callable[[FileGroup], int]
) -> Iterator[FileGroup]:
    """Yield the oldest group of the user with the largest total, with the needed groups last.

    This ends early if that user has no group left, since nobody pays for one who holds more.
    """
    stacks: dict[str, list[FileGroup]] = {owner: [] for owner in totals}
    for group in sorted(groups, key=lambda group: (group.is_needed, -group.age_ms))[::-1]:
        stacks[group.owner].append(group)
    heap = [(-total, owner) for owner, total in totals.items()]
    heapq.heapify(heap)
    while heap:
        negated_total, owner = heapq.heappop(heap)
        if not stacks[owner]:
            return
        group = stacks[owner].pop()
        yield group
        heapq.heappush(heap, (negated_total + cost(group), owner))


def _is_sandbox(group: FileGroup) -> bool:
    return group.kind in (Kind.STORED, Kind.RESULT)


def _is_lasting(group: FileGroup) -> bool:
    return group.kind in (Kind.RESULT, Kind.TASK, Kind.PINNED)


def _is_over_limit(group: FileGroup) -> bool:
    return group.limit_bytes is not None and group.used_bytes > group.limit_bytes


def _sum_by_owner(groups: Iterable[FileGroup], unit: int) -> Counter[str]:
    totals = Counter[str]()
    for group in groups:
        totals[group.owner] += group.size[unit]
    return totals


def _sum_freed(deletions: Iterable[Delete], unit: int) -> int:
    return sum(deletion.amount[unit] for deletion in deletions)
