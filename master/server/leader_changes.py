"""Tells planned changes of the leader from failures."""

from typing import Final

from prometheus_client import CollectorRegistry, Counter

from trimast.master.registry.cluster.failovers import BeginDrill, RecordFailover
from trimast.master.registry.command import Entry

DRILL_BEGINS_WITHIN_MS: Final = 30_000
"""A later failure of a leader that has announced a drill is not that drill."""


class LeaderChanges:
    """Follows the drills and failovers in the log. All masters count the same changes.

    Args:
        started_at_ms: Earlier changes are not counted, since a restart replays them.

    Attributes:
        drill: The latest drill.
        drill_at_ms: Its time, on the cluster clock.
        failover: The latest failover.
    """

    def __init__(self, registry: CollectorRegistry, started_at_ms: int) -> None:
        self._started_at_ms = started_at_ms
        self._drill_epoch = 0
        self.drill: BeginDrill | None = None
        self.drill_at_ms = 0
        self.failover: RecordFailover | None = None
        self._changes = Counter(
            "trimast_master_leader_changes",
            "Changes of the leader, by cause. A transfer, which includes an orderly shutdown, and "
            "a drill are planned; a failure and an impairment are not.",
            ["cause"],
            registry=registry,
        )
        for cause in ("transfer", "drill", "failure", "impairment"):
            self._changes.labels(cause)

    def on_applied(self, entry: Entry) -> None:
        command = entry.command
        if isinstance(command, BeginDrill):
            self.drill = command
            self.drill_at_ms = entry.at_ms - entry.skew_ms
            self._drill_epoch = entry.epoch
        elif isinstance(command, RecordFailover):
            is_new = self.failover is None or self.failover.epoch != command.epoch
            self.failover = command
            if is_new and entry.at_ms >= self._started_at_ms:
                self._changes.labels(self._cause_of(command, entry.skew_ms)).inc()

    def find_active_drill(self, now_ms: int) -> BeginDrill | None:
        """Return the drill whose fault still lasts at this cluster time, or None."""
        if self.drill is None or not 0 <= now_ms - self.drill_at_ms < self.drill.duration_s * 1000:
            return None
        return self.drill

    def _cause_of(self, failover: RecordFailover, skew_ms: int) -> str:
        if failover.is_handover and not failover.was_impaired:
            return "transfer"
        is_next = self.drill is not None and failover.epoch == self._drill_epoch + 1
        is_soon = failover.began_at_ms - skew_ms - self.drill_at_ms < DRILL_BEGINS_WITHIN_MS
        if is_next and is_soon:
            return "drill"
        if failover.was_impaired:
            return "impairment"
        return "failure"
