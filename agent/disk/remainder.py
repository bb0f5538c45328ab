"""Tracks the disk usage that is not attributed to any user."""

from collections import defaultdict, deque
from collections.abc import Mapping
from typing import Final

from trimast.agent.disk.shares import Account
from trimast.agent.sandbox.collector.capacity import NOBODY
from trimast.agent.sandbox.contents import Size, sum_sizes
from trimast.process.clock import monotonic_ms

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


class Remainder:
    """The data of other programs, and whatever the walks have missed of the users' files."""

    def __init__(self) -> None:
        self._minimum = _RecentMinimum()
        self._minimum_with_shared = _RecentMinimum()
        self._foreign = Size()
        """What other programs used when all accounts could last be measured."""
        self._before_hiding: dict[str, Size] = {}
        """For each user with hidden files, what other programs used before those were seen."""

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
        usual = self._update_usual(size, disk_used.plus(shared).minus(apparent), pulled)
        growth = size.minus(usual)
        unmeasured = [account for account in accounts.values() if not account.is_measured]
        if is_complete and not unmeasured:
            self._foreign = usual
        self._foreign = self._foreign.at_most(size)
        self._bound_hidden_files(accounts, size, usual)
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
            accounts[NOBODY].deferred = accounts[NOBODY].deferred.plus(usual)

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
            user: self._before_hiding.get(user, usual).at_most(usual)
            for user, account in accounts.items()
            if user != NOBODY and not account.has_quota and account.list_hiding_tasks()
        }
        for user, before in self._before_hiding.items():
            accounts[user].hidden_max = size.minus(before)
