"""Decides whose hidden files may fill the disk. It reads no clock and no disk.

Without kernel quotas, such files look like the data of other programs. Guessing could delete the
results of the wrong user, whereas stopping the tasks that hold them ends the doubt.
"""

from collections.abc import Collection, Mapping
from functools import reduce
from typing import Final

from trimast.agent.disk.shares import Account
from trimast.agent.sandbox.collector.capacity import NOBODY
from trimast.agent.sandbox.contents import Size
from trimast.model.ids import LaunchId

GRACE_MS: Final = 5_000
"""A program that passes descriptors leaves them in a socket for less than this."""
STEP_MS_MAX: Final = 2_000
"""A longer pause between two reviews counts as this, since nothing was seen during it."""


class Suspects:
    """The users whose hidden files may exceed both the free room and the agent's reserve.

    Attributes:
        sizes: The most that each of them hides.
        contested: Those for whom the hidden files may decide who is the largest user.
        overdue: Those whose grace period has expired.
    """

    def __init__(self, reserve: Size) -> None:
        self._reserve = reserve
        self._reviewed_ms = 0
        self._used_grace_ms: dict[str, int] = {}
        self.sizes: dict[str, Size] = {}
        self.contested: set[str] = set()
        self.overdue: set[str] = set()

    def review(
        self,
        accounts: Mapping[str, Account],
        free: Size,
        now_ms: int,
        *,
        is_short: bool,
        is_blocked: bool,
        killed: Collection[LaunchId] = (),
    ) -> None:
        """Update the attributes from new measurements.

        Args:
            is_short: Whether the disk is so short of space that the largest user has to pay.
            is_blocked: Whether the agent accepts no tasks, and has found nobody else to stop.
            killed: Until these tasks have exited, they may hold files that they no longer show.
        """
        harmless = free.at_least(self._reserve)
        sizes = {
            user: account.hidden_max
            for user, account in accounts.items()
            if any(account.hidden_max.minus(harmless))
        }
        exiting = {
            user: self.sizes[user]
            for user in self.sizes.keys() & accounts.keys()
            if not accounts[user].tasks.keys().isdisjoint(killed)
        }
        self.sizes = exiting | sizes
        self.contested = {
            user for user in self.sizes if self._is_contested(user, accounts, harmless)
        }
        harmful = {user for user in sizes if is_blocked or (is_short and user in self.contested)}
        self._count_grace(harmful, now_ms)
        self.overdue = {user for user in harmful if self._used_grace_ms[user] == GRACE_MS}

    def _is_contested(self, user: str, accounts: Mapping[str, Account], harmless: Size) -> bool:
        others = [accounts[other].total for other in accounts.keys() - {user, NOBODY}]
        if not others:
            return False
        largest = reduce(Size.at_least, others)
        # A small lead counts too, since the first deletions would use it up.
        gap = Size(*map(abs, largest.plus(accounts[user].total, -1)))
        return any(self.sizes[user].minus(gap.at_least(harmless)))

    def _count_grace(self, harmful: set[str], now_ms: int) -> None:
        """Restore a grace period only as fast as it is used, so that brief pauses renew none."""
        step_ms = min(now_ms - self._reviewed_ms, STEP_MS_MAX)
        self._reviewed_ms = now_ms
        updated = dict.fromkeys(harmful, 0)
        for user, used_ms in self._used_grace_ms.items():
            if user in harmful:
                updated[user] = min(used_ms + step_ms, GRACE_MS)
            elif used_ms > step_ms:
                updated[user] = used_ms - step_ms
        self._used_grace_ms = updated
