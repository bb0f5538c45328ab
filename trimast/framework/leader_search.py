"""Searches for a leader, and reports it if that takes long."""

import asyncio
from collections.abc import Callable

from trimast.edge.clock import monotonic_ms
from trimast.edge.leader_finder import LeaderAddress, LeaderFinder
from trimast.framework.driver_settings import DriverSettings


async def search_leader(
    finder: LeaderFinder,
    settings: DriverSettings,
    lost_ms: int,
    epoch_min: int,
    report: Callable[[str], None],
) -> LeaderAddress:
    """Find a leader with at least the epoch `epoch_min`.

    Args:
        lost_ms: when the last leader was lost.
        report: called once with the reason, after `settings.leader_missing_ms`.

    Raises:
        NoLeader: see `SchedulerDriver.run`.
    """
    late = asyncio.get_running_loop().call_later(
        settings.leader_missing_ms / 1000, lambda: report(str(finder.no_leader()))
    )
    try:
        return await finder.find(_left_s(settings, lost_ms), epoch_min=epoch_min)
    finally:
        late.cancel()


def _left_s(settings: DriverSettings, lost_ms: int) -> float | None:
    if settings.leader_timeout_ms is None:
        return None
    return max(0, lost_ms + settings.leader_timeout_ms - monotonic_ms()) / 1000
