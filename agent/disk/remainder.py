"""Tracks the disk usage that is not attributed to any user."""

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import reduce
from pathlib import Path
from typing import Final

from msgspec import DecodeError, json

from trimast.agent.disk.shares import Account
from trimast.agent.sandbox.collector.capacity import NOBODY
from trimast.agent.sandbox.contents import Size, sum_sizes
from trimast.model.ids import TaskKey
from trimast.process.clock import monotonic_ms
from trimast.process.durable_files import replace_file

UNEXPLAINED_MS: Final = 3_600_000
"""The time after which unattributed disk usage is assumed to belong to other programs."""


class _RecentMinimum:
    def __init__(self) -> None:
        self._history = deque[tuple[int, Size]]()
        """The least size in each recent minute, with the time of its start."""

    def update(self, latest: Size) -> Size:
        """Record a size, and return the minimum over `UNEXPLAINED_MS`."""
        now_ms = monotonic_ms()
        history = self._history
        if history and now_ms - history[-1][0] < 60_000:
            began_ms, least = history.pop()
            history.append((began_ms, least.at_most(latest)))
        else:
            history.append((now_ms, latest))
        while now_ms - history[0][0] > UNEXPLAINED_MS:
            history.popleft()
        return Size(min(size.bytes for _, size in history), min(size.files for _, size in history))


class _Extreme:
    """The highest or lowest of the readings since just before a measurement.

    Args:
        choose: Either `Size.at_least` or `Size.at_most`.
    """

    def __init__(self, choose: Callable[[Size, Size], Size], first: Size) -> None:
        self._choose = choose
        self._began_ms = 0
        self._earlier = first
        self._current: Size | None = None
        """The extreme since `_began_ms`, if there was a reading."""

    def update(self, reading: Size) -> Size:
        """Record a reading, and return the extreme."""
        self._current = reading if self._current is None else self._choose(self._current, reading)
        return self._choose(self._earlier, self._current)

    def expire(self, measured_ms: int) -> None:
        """Forget the earlier readings once the measurement is newer than all of them."""
        if self._current is not None and measured_ms >= self._began_ms:
            self._earlier = self._current
            self._current = None
            self._began_ms = monotonic_ms()


class Remainder:
    """The data of other programs, and whatever the walks have missed of the users' files.

    Args:
        path: The file that keeps the baseline across a restart. The constructor reads it.
        inherited: The launches from before the agent's start.
    """

    def __init__(self, path: Path, inherited: frozenset[tuple[TaskKey, int]]) -> None:
        self._path = path
        self._inherited = inherited
        self._started_ms = monotonic_ms()
        self._baseline: Size | None = None
        """The use of other programs before any files that are hidden now, if that is known."""
        self._saved_baseline = _read_baseline(path)
        self._before_restart = self._saved_baseline
        self._minimum = _RecentMinimum()
        self._minimum_with_shared = _RecentMinimum()
        self._foreign = Size()
        """What other programs used when all accounts could last be measured."""
        self._before_hiding: dict[str, Size] = {}
        """For each user with hidden files, what other programs used before those were seen."""
        self._without_baseline: frozenset[tuple[TaskKey, int]] = frozenset()
        """The inherited launches with hidden files, if the file was missing or invalid."""
        self._peak_use = _Extreme(Size.at_least, Size())
        self._latest = Size()
        self._lowest_by_user: dict[str, _Extreme] = {}

    async def save_baseline(self, is_significant: Callable[[Size], bool]) -> None:
        """Write the file if the disk permits, unless `is_significant` denies that for a change."""
        baseline = self._baseline
        saved = self._saved_baseline
        if baseline is None or (saved is not None and not is_significant(baseline.plus(saved, -1))):
            return
        draft = self._path.with_suffix(".new")
        # No task outlasts a crash of the machine, so the file need not either.
        with suppress(OSError):
            data = json.encode(baseline)
            await asyncio.to_thread(replace_file, self._path, data, draft=draft, sync=False)
            self._saved_baseline = baseline

    def record_use(self, disk_used: Size) -> None:
        """Record a reading between two calls of `charge`, since a walk may see the same files."""
        self._peak_use.update(disk_used)

    def record_measured(self, oldest_ms: Mapping[str, int]) -> None:
        """Record when the oldest measurement in the account of each user began."""
        self._peak_use.expire(min(oldest_ms.values(), default=monotonic_ms()))
        self._lowest_by_user = {
            user: self._lowest_by_user.get(user) or _Extreme(Size.at_most, self._latest)
            for user in oldest_ms.keys() - {NOBODY}
        }
        for user, lowest in self._lowest_by_user.items():
            lowest.expire(oldest_ms[user])

    def charge(
        self,
        accounts: defaultdict[str, Account],
        disk_used: Size,
        *,
        pulled: Size,
        shared: Size,
        is_complete: bool,
        is_recovering: bool,
    ) -> None:
        """Record a reading, and add its remainder to the accounts.

        Args:
            pulled: The part of the accounts that is in incomplete images.
            shared: See `SharedBlocks.shared_size`.
            is_complete: Whether all users have been measured since the agent started.
            is_recovering: Whether files from before that start are in no account yet.
        """
        total = sum_sizes(account.total for account in accounts.values())
        apparent = sum_sizes(account.apparent for account in accounts.values())
        size = disk_used.minus(total)
        # A deleted file that still counts would make old data of other programs look new.
        peak_used = self._peak_use.update(disk_used)
        size_max = peak_used.minus(total)
        usual = self._update_usual(size_max, peak_used.plus(shared).minus(apparent), pulled)
        growth = size.minus(usual)
        unmeasured = [account for account in accounts.values() if not account.is_measured]
        if is_complete and not unmeasured:
            self._foreign = usual
        self._foreign = self._foreign.at_most(size_max)
        self._bound_hidden_files(accounts, size, usual)
        self._baseline = None
        # Otherwise the files of users would be saved as those of other programs.
        if not is_recovering and not self._without_baseline:
            self._baseline = reduce(Size.at_most, self._before_hiding.values(), usual)
        self._bound_late_writes(accounts, size, growth)
        for account in unmeasured:
            # An unprivileged agent cannot read parts of ordinary containers. If their user paid
            # for the whole machine, they would be stopped instead of the one who fills the disk.
            account.pinned = account.pinned.plus(size.minus(self._foreign))
        if not unmeasured and len(accounts.keys() - {NOBODY}) > 1:
            # Somebody may have written this since they were measured, or where no walk finds it.
            # Without an account for it, the largest of the other users would pay.
            accounts[NOBODY].pinned = accounts[NOBODY].pinned.plus(growth)
        else:
            accounts[NOBODY].deferred = growth
        if is_recovering:  # Those files are not new, but may be all of the remainder.
            accounts[NOBODY].deferred = accounts[NOBODY].deferred.plus(usual.at_most(size))

    def _update_usual(self, size: Size, with_shared: Size, pulled: Size) -> Size:
        """Record a remainder, and return the part of it that is not recent."""
        # The size of a pull is an estimate, and one that is too high would count for an hour.
        usual = self._minimum.update(size.plus(pulled))
        # A clone of a foreign file hides that file, which must not look new when it reappears.
        usual_with_shared = self._minimum_with_shared.update(with_shared.plus(pulled))
        growth_max = with_shared.minus(usual_with_shared)
        return usual.at_least(size.minus(growth_max))

    def _bound_hidden_files(self, accounts: Mapping[str, Account], size: Size, usual: Size) -> None:
        self._before_hiding = {
            user: self._find_use_before_hiding(user, account, usual)
            for user, account in accounts.items()
            if user != NOBODY and not account.has_quota and account.list_hiding_tasks()
        }
        self._without_baseline = self._list_without_baseline(accounts)
        for user, before in self._before_hiding.items():
            account = accounts[user]
            account.lacks_baseline = not self._without_baseline.isdisjoint(account.tasks)
            account.hidden_max = size if account.lacks_baseline else size.minus(before)

    def _list_without_baseline(
        self, accounts: Mapping[str, Account]
    ) -> frozenset[tuple[TaskKey, int]]:
        if self._before_restart is not None:
            return frozenset()
        candidates = self._inherited if self._is_start_recent() else self._without_baseline
        return candidates.intersection(
            launch for user in self._before_hiding for launch in accounts[user].list_hiding_tasks()
        )

    def _find_use_before_hiding(self, user: str, account: Account, usual: Size) -> Size:
        before = self._before_hiding.get(user, usual).at_most(usual)
        # The readings since a restart already contain what an inherited launch hid before it.
        is_inherited = not self._inherited.isdisjoint(account.list_hiding_tasks())
        if is_inherited and self._is_start_recent() and self._before_restart is not None:
            return before.at_most(self._before_restart)
        return before

    def _is_start_recent(self) -> bool:
        return monotonic_ms() - self._started_ms < UNEXPLAINED_MS

    def _bound_late_writes(self, accounts: Mapping[str, Account], size: Size, growth: Size) -> None:
        self._latest = size
        for user in self._lowest_by_user.keys() & accounts.keys():
            lowest = self._lowest_by_user[user].update(size)
            accounts[user].late_max = size.minus(lowest).at_most(growth)


def _read_baseline(path: Path) -> Size | None:
    try:
        return json.decode(path.read_bytes(), type=Size)
    except (OSError, DecodeError):
        return None
