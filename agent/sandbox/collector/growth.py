"""Limits what a user adds while the disk is short of space. It reads no clock and no disk.

Beside a larger user or program whose files cannot be deleted, new results would fill the disk, and
it would stay full. So a user may take half of the room that they find, and then replaces their own
results. An allowance never shrinks, since others would then decide what that user loses.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, field
from functools import reduce
from types import MappingProxyType
from typing import NamedTuple

from trimast.agent.sandbox.contents import Size, sum_by_user, sum_sizes
from trimast.agent.sandbox.sandboxes import SandboxRecord


class SandboxUse(NamedTuple):
    """The free room, and the sandboxes of each user's terminated and running tasks.

    Attributes:
        occupied: All that each user holds, with shared and moved files counted once, if known.
        foreign: The part of that which is shared only with the files of other programs.
        in_doubt: The users whose sizes may be wrong, so that they say nothing about growth.
        added_max: All that users have added to their trees since the disk had room, if known.
        released: The estimated size of the sandboxes whose tasks have only just terminated.
        stoppable: See `AccountSum`.
    """

    free: Size
    results: Mapping[str, Size]
    running: Mapping[str, Size]
    occupied: Mapping[str, Size] = MappingProxyType({})
    foreign: Mapping[str, Size] = MappingProxyType({})
    in_doubt: Container[str] = ()
    added_max: Size | None = None
    released: Size = Size()
    stoppable: Mapping[str, Size] = MappingProxyType({})

    def list_totals(self) -> dict[str, Size]:
        return sum_by_user([*self.results.items(), *self.running.items()])

    def measure_taken(self, name: str, earlier: "SandboxUse") -> Size:
        """Return the space that a user has taken since an earlier reading."""
        gained = self.occupied[name].minus(earlier.occupied.get(name, Size()))
        foreign = self.foreign.get(name, Size()).minus(earlier.foreign.get(name, Size()))
        # If a backup has cloned the user's results instead, replacing those would free nothing.
        return gained.minus(foreign)

    def predict_free(self, earlier: "SandboxUse") -> Size:
        """Return what would be free if only sandboxes had changed since an earlier reading."""
        room = earlier.free.plus(sum_sizes(earlier.list_totals().values()))
        return room.minus(sum_sizes(self.list_totals().values()))


@dataclass(slots=True)
class _PartialUse:
    """A reading, and the unmeasured sandboxes that it lacks.

    Attributes:
        outdated: The slow sandboxes of running tasks, with their sizes in the reading.
        unseen: The most that those have held beyond these sizes.
    """

    use: SandboxUse
    missing: set[SandboxRecord]
    outdated: dict[SandboxRecord, Size] = field(default_factory=dict)
    unseen: Size = field(default_factory=Size)

    def correct(self, sandbox: SandboxRecord, size: Size) -> Size:
        """Add and return what the reading may have lacked of a sandbox that it has as running."""
        if sandbox not in self.outdated:
            return Size()
        lacking = size.minus(self.outdated.pop(sandbox)).at_most(self.unseen)
        running = sum_by_user([*self.use.running.items(), (sandbox.owner, lacking)])
        self.use = self.use._replace(running=running)
        return lacking

    def complete(self, sandbox: SandboxRecord, size: Size) -> bool:
        """Add the size of a sandbox, and return True, if the reading has lacked it."""
        if sandbox not in self.missing:
            return False
        self.missing.remove(sandbox)
        results = sum_by_user([*self.use.results.items(), (sandbox.owner, size)])
        self.use = self.use._replace(results=results)
        return True


@dataclass(slots=True)
class _User:
    """One user during a shortage.

    Attributes:
        room: What would have been free at the last reading without their growth.
        growth: By how much both their results and all of their sandboxes have grown.
    """

    room: Size
    results_before: Size = field(default_factory=Size)
    total_before: Size = field(default_factory=Size)
    growth: Size = field(default_factory=Size)
    allowance: Size = field(default_factory=Size)


class GrowthLimits:
    """The allowances of users during one shortage.

    Args:
        before: The reading from which growth is counted.
        slack: What any user may add. It also follows their growth, as far as there is room.
    """

    def __init__(self, before: SandboxUse, slack: Size) -> None:
        self._last_free = before.free
        self._before = before
        self._slack = slack
        self._users = {
            name: _User(before.free, before.results.get(name, Size()), total)
            for name, total in before.list_totals().items()
        }

    def exempt(self, name: str, size: Size) -> None:
        """Count a result that was measured late among those from before the shortage."""
        self.exempt_running(name, size)
        user = self._users[name]
        user.results_before = user.results_before.plus(size)

    def exempt_running(self, name: str, size: Size) -> None:
        """Like `exempt`, but for files of a task that was running when the shortage began."""
        user = self._users.setdefault(name, _User(self._last_free))
        user.total_before = user.total_before.plus(size)

    def update(self, use: SandboxUse) -> None:
        """Record a reading. The files of a running task get their allowance as they are written."""
        totals = use.list_totals()
        for name in totals:
            self._users.setdefault(name, _User(self._last_free))
        for name, user in self._users.items():
            if name in use.in_doubt:
                user.growth = Size()
                continue
            added = totals.get(name, Size()).minus(user.total_before)
            if name in use.occupied:  # Moving or cloning files adds nothing.
                added = added.at_most(use.measure_taken(name, self._before))
            room = use.free.plus(added)
            # Since the last reading, the user may have written before others took the space.
            half = Size(*(amount // 2 for amount in room.at_least(user.room)))
            granted = added.plus(self._slack).at_most(half)
            user.allowance = user.allowance.at_least(granted).at_least(self._slack)
            user.room = room
            user.growth = use.results.get(name, Size()).minus(user.results_before).at_most(added)
            if use.added_max is not None:
                user.growth = user.growth.at_most(use.added_max)
        self._last_free = use.free

    def list_excess(self, unit: int, urgent: int) -> dict[str, int]:
        """Return how much each user must give up who has exceeded their allowance.

        Args:
            unit: An index into `Size`.
            urgent: What a full agent lacks. For that, these users keep no more than is free.
        """
        excess: dict[str, int] = {}
        for name, user in self._users.items():
            beyond_allowance = user.growth[unit] - user.allowance[unit]
            beyond_free = user.growth[unit] - max(self._last_free[unit], self._slack[unit])
            if beyond_allowance > 0:
                excess[name] = max(beyond_allowance, min(urgent, beyond_free))
        return excess


class ShortageTracker:
    """Chooses the reading from which growth is counted, and keeps the limits during a shortage.

    Args:
        slack: See `GrowthLimits`.
        find_shortage: Returns how much is missing with this much free room.

    Attributes:
        limits: None while the disk is not short of space.
        latest: The reading that was last passed to `record`.
    """

    def __init__(self, slack: Size, find_shortage: Callable[[Size], Size]) -> None:
        self._slack = slack
        self._find_shortage = find_shortage
        self._last_room: _PartialUse | None = None
        self._start: _PartialUse | None = None
        """The reading from which growth is counted, unless that is the last one with room."""
        self._exempt: set[SandboxRecord] = set()
        self.limits: GrowthLimits | None = None
        self.latest = SandboxUse(Size(), {}, {})

    def record_room(
        self,
        use: SandboxUse,
        unmeasured: Iterable[SandboxRecord],
        outdated: Mapping[SandboxRecord, Size],
        unseen: Size,
    ) -> None:
        """Record a reading, unless it shows a shortage. See `_PartialUse` for the arguments."""
        if not any(self._find_shortage(use.free)):
            self._last_room = _PartialUse(use, set(unmeasured), dict(outdated), unseen)

    def forget_room(self) -> None:
        """Discard the reading of `record_room`, because it cannot be kept up to date."""
        self._last_room = None

    def record(self, use: SandboxUse, unmeasured: Iterable[SandboxRecord] = ()) -> None:
        """Record a reading of a disk that is short of space.

        Args:
            unmeasured: The sandboxes of tasks that have just terminated, which are in no account.
        """
        if self.limits is None and not self._try_counting_from_room(use):
            # They may yet turn out to be the cause.
            self._start = _PartialUse(use, set(unmeasured))
            self._exempt = set(self._start.missing)
            self.limits = GrowthLimits(use, self._slack)
        assert self.limits is not None
        self.limits.update(use)
        self.latest = use

    def measure_lead(self, name: str) -> Size:
        """Return how much more space a user has taken than any other since the disk had room."""
        if self._last_room is None:
            return Size()
        before = self._last_room.use
        taken = {user: self.latest.measure_taken(user, before) for user in self.latest.occupied}
        own = taken.pop(name, Size())
        return own.minus(reduce(Size.at_least, taken.values(), Size()))

    def exempt(self, sandboxes: Iterable[SandboxRecord]) -> None:
        """Do not count the next change of these sizes as growth during the present shortage."""
        if self.limits is not None:
            self._exempt.update(sandboxes)

    def record_resize(self, sandbox: SandboxRecord, change: Size) -> None:
        lacking = Size()
        if self._last_room is not None:
            self._last_room.complete(sandbox, change)
            lacking = self._last_room.correct(sandbox, change)
        if self.limits is not None and sandbox in self._exempt:
            self._exempt.remove(sandbox)
            self.limits.exempt(sandbox.owner, change)
        elif self.limits is not None and any(lacking):
            self.limits.exempt_running(sandbox.owner, lacking)
        if self._start is not None and self._start.complete(sandbox, change):
            self._try_counting_from_room(self._start.use)

    def end(self) -> None:
        self.limits = None
        self._start = None
        self._exempt.clear()

    def _try_counting_from_room(self, start: SandboxUse) -> bool:
        """Count the latest writes too, if they would have caused the shortage by themselves."""
        before = self._last_room
        if before is None:
            return False
        free = start.predict_free(before.use)
        if before.outdated:
            free = free.plus(before.unseen)
        if not any(self._find_shortage(free)):
            return False
        self._start = None
        self._exempt = set(before.missing)
        self.limits = GrowthLimits(before.use, self._slack)
        return True
