"""Decides who exceeds their share of the disk, and what to stop. It reads no clock and no disk.

Shares are max-min fair (Bertsekas and Gallager, "Data Networks", section 6.5.2): what one user
leaves is available to the others, so nobody exceeds a share while the disk has room.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from types import MappingProxyType
from typing import Final

from trimast.agent.disk.hidden_files import HiddenFiles
from trimast.agent.sandbox.collector.capacity import NOBODY
from trimast.agent.sandbox.contents import Size, sum_sizes
from trimast.model.ids import LaunchId
from trimast.model.units import format_mib

BYTES: Final = 0
FILES: Final = 1
"""`BYTES` and `FILES` are indexes into a `Size`."""
MARGIN_FRACTION: Final = 0.02
"""How much of a shared disk is still free when shares apply, since stopping a writer takes time."""

# These are multiples of the agent's reserve.
_MARGIN_MAX: Final = 16
_SHARE_MIN: Final = 1 / 4
_USER_GROWTH_MAX: Final = 1 / 16
_TASK_GROWTH_MAX: Final = 1 / 64


@dataclass(frozen=True, slots=True)
class TaskUse:
    """The disk use of a task or an executor that has not exited.

    Attributes:
        private: What can be freed once it has exited.
        growth: How much all that it can write to has grown since the last `DiskAccounts.settle`.
        requested_bytes: The `disk` that it has requested, or 0.
        hidden: How it may hold deleted files that `private` lacks, if at all.
    """

    private: Size
    growth: Size
    is_measured: bool = True
    requested_bytes: int = 0
    hidden: HiddenFiles | None = None

    @property
    def is_within_request(self) -> bool:
        used_bytes = max(self.private.bytes, self.growth.bytes)
        return self.is_measured and 0 < used_bytes <= self.requested_bytes


@dataclass(slots=True)
class Account:
    """All that one user keeps on the disk.

    Attributes:
        pinned: What the agent cannot delete, such as volumes and the files of running tasks.
        cached: What the agent can delete without a loss.
        finished: The sandboxes of terminated tasks.
        is_measured: False if a part is unknown. `pinned` then includes the most that it can be.
        deferred: What is not charged to `NOBODY` now, but may be later, as for a second user.
        duplicated: By how much links, clones and moved files inflate the sum. It can be negative.
        has_quota: Whether the kernel counts for this user, so that `pinned` has their hidden files.
        hidden_max: The most that their hidden files can be otherwise. It is in no total.
        lacks_baseline: Whether `hidden_max` includes all data of other programs, however old.
        late_max: The most that they can have written since they were measured. It is in no total.
    """

    pinned: Size = field(default_factory=Size)
    cached: Size = field(default_factory=Size)
    finished: Size = field(default_factory=Size)
    tasks: dict[LaunchId, TaskUse] = field(default_factory=dict)
    is_measured: bool = True
    deferred: Size = field(default_factory=Size)
    duplicated: Size = field(default_factory=Size)
    has_quota: bool = False
    hidden_max: Size = field(default_factory=Size)
    lacks_baseline: bool = False
    late_max: Size = field(default_factory=Size)

    @property
    def apparent(self) -> Size:
        """The sum of all measurements."""
        return self.pinned.plus(self.cached).plus(self.finished)

    @property
    def total(self) -> Size:
        return self.apparent.minus(self.duplicated)

    @property
    def pinned_max(self) -> Size:
        """The most space that the pinned files occupy. Their sum can count a block many times."""
        return self.pinned.at_most(self.total)

    def list_hiding_tasks(self) -> frozenset[LaunchId]:
        return frozenset(launch for launch, task in self.tasks.items() if task.hidden)


class Stage(Enum):
    STOPPING = auto()
    """Some tasks of the user have yet to exit. Nothing starts."""
    CLEANUP = auto()
    """Only tasks that can clean a volume up start."""
    BARRED = auto()
    """The user has kept writing. Nothing runs."""


@dataclass(frozen=True, slots=True)
class Restriction:
    """The consequences for a user who exceeds their share.

    Attributes:
        reason: A message for the user, with the remedy.
        stopped_at: The user's pinned size when `Stage.STOPPING` first ended, or None before that.
        is_excused: Whether nothing shows that the user is at fault, so that no retry is used.
    """

    stage: Stage
    reason: str
    to_stop: frozenset[LaunchId]
    stopped_at: Size | None
    is_excused: bool = False


def find_share(amounts: Collection[int], shortage: int) -> int:
    """Return the highest limit for all amounts that frees `shortage`, or 0 if none does."""
    available = sum(amounts) - shortage
    remaining_count = len(amounts)
    for amount in sorted(amounts):
        if amount * remaining_count > available:
            return max(0, available // remaining_count)
        available -= amount
        remaining_count -= 1
    return max(amounts, default=0)


class SharePolicy:
    """The users who exceed their share.

    Args:
        reserve: The room below which the agent accepts no tasks. With none, there are no shares.

    Attributes:
        restrictions: By user. It is replaced as a whole, so any thread may read it.
        short_units: The units for which shares applied at the last review.
    """

    def __init__(self, reserve: Size) -> None:
        self._reserve = reserve
        self._margin = reserve
        self._totals_with_room: Mapping[str, Size] = {}
        self.restrictions: Mapping[str, Restriction] = {}
        self.short_units: set[int] = set()

    def is_tight(self, free: Size, *, is_full: bool = False) -> bool:
        """Return whether the disk is so full that shares apply. See `review` for `is_full`."""
        return is_full or free.bytes < self._margin.bytes or free.files < self._margin.files

    def is_significant(self, change: Size) -> bool:
        """Return whether a change of the free room can change a decision."""
        return self._exceeds(Size(abs(change.bytes), abs(change.files)), _TASK_GROWTH_MAX)

    def review(
        self,
        accounts: Mapping[str, Account],
        free: Size,
        *,
        is_full: bool = False,
        used: Size | None = None,
        recovering: Collection[str] = (),
        suspected: Mapping[str, Size] = MappingProxyType({}),
        hiding: Collection[str] = (),
    ) -> None:
        """Update `restrictions` from new measurements.

        Args:
            is_full: Whether the agent has stopped accepting tasks. It needs twice the reserve to
                resume without a delay, so shares apply up to there.
            used: How much of the whole disk is in use. With clones, the accounts can exceed that.
            recovering: The users who may also hold all that is deferred for `NOBODY`.
            suspected: See `Suspects.sizes`. Nobody is stopped in place of these users.
            hiding: The users whose hidden files count as over their share.
        """
        held = sum_sizes(account.total for account in accounts.values())
        if used is not None:
            held = held.at_most(used)
        highest = {user: account.total for user, account in accounts.items()}
        for user in recovering:
            highest[user] = highest.get(user, Size()).plus(accounts[NOBODY].deferred)
        with_unseen = dict(highest)
        for user, account in accounts.items():
            unseen = account.late_max.at_least(suspected.get(user, Size()))
            with_unseen[user] = highest[user].plus(unseen)
        is_shared = len(highest.keys() - {NOBODY}) > 1
        restrictions: dict[str, Restriction] = {}
        margins: list[int] = []
        self.short_units = set()
        for unit in (BYTES, FILES):
            reserve = self._reserve[unit]
            amounts = [size[unit] for size in highest.values()]
            margin = reserve
            if is_shared:
                wanted = int(MARGIN_FRACTION * (free[unit] + held[unit]))
                margin = max(reserve, min(wanted, _MARGIN_MAX * reserve))
            margins.append(margin)
            # A restriction ends only a whole reserve above the margin, so that it does not flap.
            shortage = margin + reserve - free[unit]
            share = max(find_share(amounts, shortage), int(_SHARE_MIN * reserve))
            is_short = free[unit] < margin or (is_full and free[unit] < 2 * reserve)
            if is_short or (self.restrictions and shortage > 0):
                self.short_units.add(unit)
            for user, account in accounts.items():
                if user == NOBODY or user in restrictions or account.pinned_max[unit] <= share:
                    continue
                # On a small disk, the shortage alone would put nearly everybody over the share.
                is_among_largest = 2 * account.total[unit] > max(amounts)
                # It may yet turn out that another user has taken the space.
                possible = [size[unit] for size in (with_unseen | {user: highest[user]}).values()]
                is_certain = account.pinned_max[unit] > find_share(possible, shortage)
                if user in self.restrictions or (is_among_largest and is_short and is_certain):
                    restrictions[user] = self._restrict(user, account, unit, share, is_shared)
        for user in hiding:
            restrictions[user] = _stop_hiding(user, accounts[user], restrictions.get(user))
        self._margin = Size(*margins)
        self.restrictions = restrictions
        if not self.is_tight(free):
            # Otherwise a deferred amount would look like growth once it is charged.
            self._totals_with_room = {
                user: account.total.plus(account.deferred) for user, account in accounts.items()
            }

    def find_victims(
        self, accounts: Mapping[str, Account], unit: int, outdated: Collection[str]
    ) -> set[str]:
        """Return the users who lack room because another user has exhausted a unit.

        Args:
            outdated: The users whose measurement has not finished in time, or lacks hidden files.
        """
        growth = {
            user: account.total[unit] - self._totals_with_room.get(user, Size())[unit]
            for user, account in accounts.items()
        }
        fastest = max(growth, key=growth.__getitem__, default=NOBODY)
        fillers = {fastest}
        if fastest == NOBODY:
            fillers = set(outdated) - {NOBODY}
        victims: set[str] = set()
        if fillers:
            victims = accounts.keys() - fillers
        if self.restrictions:
            # Whoever takes the last of the reserve is not the reason why nothing else is left.
            within_share = accounts.keys() - self.restrictions.keys()
            victims |= {user for user in within_share if growth[user] <= self._reserve[unit] // 2}
        return victims

    def _restrict(
        self, user: str, account: Account, unit: int, share: int, is_shared: bool
    ) -> Restriction:
        previous = self.restrictions.get(user)
        stopped_at = None if previous is None else previous.stopped_at
        reason = _describe_excess(user, account, unit, share)
        if stopped_at is not None:
            growth = account.pinned.plus(stopped_at, -1)
            if self._exceeds(growth, _USER_GROWTH_MAX):
                return Restriction(Stage.BARRED, reason, frozenset(account.tasks), stopped_at)
        excess = 0
        if is_shared:
            excess = account.pinned_max[unit] - share
        # Stopping the other tasks may be enough. A request says nothing about inodes.
        beyond_request = {
            launch: task
            for launch, task in account.tasks.items()
            if unit == FILES or not task.is_within_request
        }
        to_stop = self._choose_tasks(beyond_request, unit, excess)
        if not to_stop:
            to_stop = self._choose_tasks(account.tasks, unit, excess)
        if not to_stop and account.has_quota:
            to_stop = set(account.list_hiding_tasks())
        if to_stop:
            return Restriction(Stage.STOPPING, reason, frozenset(to_stop), stopped_at)
        return Restriction(Stage.CLEANUP, reason, frozenset(), stopped_at or account.pinned)

    def _choose_tasks(
        self, tasks: Mapping[LaunchId, TaskUse], unit: int, excess: int
    ) -> set[LaunchId]:
        """Return the tasks that write, and the largest others that must exit to free `excess`."""
        writers = {
            launch
            for launch, task in tasks.items()
            if not task.is_measured or self._exceeds(task.growth, _TASK_GROWTH_MAX)
        }
        sizes = {launch: task.private[unit] for launch, task in tasks.items()}
        excess -= sum(sizes[launch] for launch in writers)
        holders: set[LaunchId] = set()
        for launch in sorted(sizes, key=sizes.__getitem__, reverse=True):
            is_large = sizes[launch] > _USER_GROWTH_MAX * self._reserve[unit]
            if excess > 0 and is_large and launch not in writers:
                holders.add(launch)
                excess -= sizes[launch]
        return writers | holders

    def _exceeds(self, size: Size, factor: float) -> bool:
        return any(size[unit] > factor * self._reserve[unit] for unit in (BYTES, FILES))


def _stop_hiding(user: str, account: Account, restriction: Restriction | None) -> Restriction:
    """Return a user's restriction, if any, extended to their tasks with hidden files."""
    to_stop = account.list_hiding_tasks()
    if restriction is not None:
        return replace(restriction, to_stop=restriction.to_stop | to_stop)
    if account.lacks_baseline:
        reason = (
            f"The agent's disk is nearly full, and {user} has open files that cannot be measured"
            " and date from before the agent's upgrade or restart"
        )
        return Restriction(Stage.STOPPING, reason, to_stop, stopped_at=None, is_excused=True)
    remedies = sorted({task.hidden for task in account.tasks.values() if task.hidden})
    reason = (
        f"The agent's disk is nearly full, and {user} has open files that cannot be measured, which"
        f" count as over their share; {'; '.join(remedies)}"
    )
    return Restriction(Stage.STOPPING, reason, to_stop, stopped_at=None)


def _describe_excess(user: str, account: Account, unit: int, share: int) -> str:
    if not account.is_measured:
        amount = "some files cannot be measured"
    elif unit == BYTES:
        amount = f"{format_mib(account.total.bytes)} of {format_mib(share)}"
    else:
        amount = f"{account.total.files} of {share} files"
    return (
        f"The agent's disk is nearly full, and {user} exceeds their share of it ({amount});"
        " write less, or free a volume there: trimast volume list"
    )
