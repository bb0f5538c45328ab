"""Timeouts and limits of a driver."""

from dataclasses import dataclass
from typing import Final

from trimast.model.framework import FrameworkInfo

FAILOVER_TIMEOUT_DEFAULT_MS: Final = 10 * 60 * 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class DriverSettings:
    leader_timeout_ms: int | None = None
    """How long to search for a leader, initially and after each loss. None means no limit."""
    launch_wait_ms: int = 120_000
    """How long a launch waits while there is no leader.

    After that, its tasks become DROPPED, or UNKNOWN if a previous leader received them.
    """
    launches_kept_max: int = 50_000
    """Maximum number of tasks without an update whose launches are kept for resending.

    Beyond it, the oldest are evicted, and become UNKNOWN if a failover loses them.
    """
    leader_missing_ms: int = 5_000
    """How long to search for a leader before `Scheduler.not_subscribed` is called."""
    teardown_timeout_ms: int = 10_000
    """How long to try to send the teardown to a leader."""
    missed_heartbeats_max: int = 3
    """Missed heartbeats after which the driver looks for another leader. At least 2."""
    first_event_timeout_ms: int = 10_000
    """Timeout for the leader's response to a subscription."""
    reconcile_first_ms: int = 1_000
    """Initial delay of the exponential backoff for unanswered reconciliation requests."""
    reconcile_max_ms: int = 30_000
    events_waiting_max: int = 1_000
    """Events buffered for the callbacks. Beyond it, the driver stops reading from the leader."""
    calls_waiting_max: int = 50_000
    """Maximum number of unsent calls, beyond which the driver reconnects.

    While there is no leader, the tasks of launches beyond this limit become DROPPED.
    """
    updates_remembered_max: int = 65_536
    """Number of status updates and terminated tasks that are remembered to detect duplicates."""

    def __post_init__(self) -> None:
        if self.missed_heartbeats_max < 2:
            raise ValueError(
                "missed_heartbeats_max must be at least 2, because a heartbeat may be late"
            )
        for name in (
            "launches_kept_max",
            "events_waiting_max",
            "calls_waiting_max",
            "updates_remembered_max",
        ):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1")


def framework_info(framework: FrameworkInfo | str) -> FrameworkInfo:
    """Return the FrameworkInfo, using defaults if only a name is given.

    The default failover timeout is ten minutes, and tasks on unreachable agents are reported as
    UNREACHABLE instead of LOST.
    """
    if isinstance(framework, FrameworkInfo):
        return framework
    return FrameworkInfo(
        name=framework,
        failover_timeout_ms=FAILOVER_TIMEOUT_DEFAULT_MS,
        checkpoint=True,
        capabilities=frozenset({"PARTITION_AWARE"}),
    )
