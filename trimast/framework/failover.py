"""Finds the next leader, detects crash loops of leaders, and delivers the teardown."""

import asyncio
from collections.abc import Callable
from typing import Final

import grpc
import grpc.aio

from trimast.framework.errors import FrameworkRefused
from trimast.framework.settings import DriverSettings
from trimast.framework.subscription import StreamEnd, Subscription
from trimast.model.ids import FrameworkId
from trimast.net.grpc.failover import submit_to_leader
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder
from trimast.process.clock import monotonic_ms
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc


async def search_leader(
    finder: LeaderFinder,
    settings: DriverSettings,
    lost_ms: int,
    epoch_min: int,
    report: Callable[[str], None],
) -> LeaderAddress:
    """Find a leader with at least the epoch `epoch_min`.

    Args:
        lost_ms: When the last leader was lost.
        report: Called once with the reason, after `settings.leader_missing_ms`.

    Raises:
        NoLeader: See `SchedulerDriver.run`.
    """
    report_timer = asyncio.get_running_loop().call_later(
        settings.leader_missing_ms / 1000, lambda: report(str(finder.no_leader()))
    )
    try:
        return await finder.find(_remaining_s(settings, lost_ms), epoch_min=epoch_min)
    finally:
        report_timer.cancel()


def _remaining_s(settings: DriverSettings, lost_ms: int) -> float | None:
    if settings.leader_timeout_ms is None:
        return None
    return max(0, lost_ms + settings.leader_timeout_ms - monotonic_ms()) / 1000


LEADER_CRASHES_MAX: Final = 5
"""Consecutive leader failures after which the driver gives up.

This is higher than the limit for a single request, because the calls of other frameworks may be the
cause. Exponential backoff between subscriptions separates their effects.
"""


class LeaderCrashDetector:
    """Counts consecutive leaders that failed before handling the retried calls."""

    def __init__(self) -> None:
        self._ids: dict[int, str] = {}
        """Leader ids by epoch, so that a leader that only lost the connection counts once."""

    @property
    def count(self) -> int:
        return len(self._ids)

    def record(self, leader: LeaderAddress, stream: Subscription) -> None:
        """Record a closed stream, and mark it as refused if the calls must not be retried again."""
        assert stream.end is not None
        if stream.has_settled:
            self._ids.clear()
        elif stream.end.lost:
            self._ids[leader.epoch] = leader.master_id
        if self.count >= LEADER_CRASHES_MAX:
            stream.end = StreamEnd(
                f"{self.count} leaders failed as soon as they received the calls of this "
                f"framework ({', '.join(self._ids.values())}); check their logs for the "
                "cause",
                refused=True,
            )


async def tear_down(finder: LeaderFinder, framework_id: FrameworkId, timeout_ms: int) -> None:
    """Tear down a framework. This is idempotent: an unknown framework counts as torn down.

    Raises:
        NoLeader, NoResponse: No leader confirmed it in time.
        FrameworkRefused: The leader refuses the teardown.
    """
    request = cluster_pb2.TeardownRequest(framework_id=framework_id)
    try:
        await submit_to_leader(
            finder,
            lambda channel: cluster_pb2_grpc.ClusterStub(channel).Teardown(request),
            timeout_s=timeout_ms / 1000,
        )
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.NOT_FOUND:
            raise FrameworkRefused(error.details()) from error
