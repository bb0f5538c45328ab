"""Publishes the decisions of the autopilot as log lines, events and metrics."""

import math
from collections.abc import Callable, Iterator
from typing import Final

import structlog
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from trimast.master.autopilot.policy import Change, Wait
from trimast.master.registry.cluster.autopilot import RecordAutopilotDecision
from trimast.model.autopilot import Action, AutopilotStatus, MasterCondition, WaitReason
from trimast.replication.membership import ChangeOutcome, ChangeRefusalCause, ChangeRefused

log = structlog.get_logger()

WAIT_MIN_S: Final = 0.5
"""Shorter waits are no events: all masters reconnect after each change, and look absent briefly."""
_RESULTS: Final = ("begun", "completed", "refused", "unknown")


class AutopilotReporter:
    """Reports each decision once. It is also a Prometheus collector.

    Args:
        submit: Proposes a command, without waiting for it.
        status: Returns the status of the autopilot, or None on a follower.
    """

    def __init__(
        self,
        submit: Callable[[RecordAutopilotDecision], None],
        status: Callable[[], AutopilotStatus | None],
    ) -> None:
        self._submit = submit
        self._status = status
        self._counts = {(action, result): 0 for action in Action for result in _RESULTS}
        self._current: Change | Wait | None = None
        self._current_since_s = math.inf
        self._reported: Change | Wait | None = None

    def on_decision(self, decision: Change | Wait | None, now_s: float) -> None:
        """Handle the result of one step, which is None on a follower."""
        if decision != self._current:
            self._current = decision
            self._current_since_s = now_s
        is_brief = isinstance(decision, Wait) and now_s - self._current_since_s < WAIT_MIN_S
        if is_brief or decision == self._reported:
            return
        self._reported = decision
        if isinstance(decision, Change):
            log.warning("autopilot_decided", action=decision.action, detail=decision.detail)
            self._counts[decision.action, "begun"] += 1
            self._submit(RecordAutopilotDecision(decision.action.value, decision.detail))
        elif isinstance(decision, Wait):
            log.info("autopilot_waits", reason=decision.reason, detail=decision.detail)
            reason = decision.reason.value
            self._submit(RecordAutopilotDecision(reason, decision.detail, is_wait=True))

    def on_outcome(self, change: Change, outcome: ChangeOutcome) -> None:
        """Count the outcome. A success ends this leadership, so the next leader reports it."""
        self._reported = None  # Another attempt is another decision.
        if not isinstance(outcome, ChangeRefused):
            self._counts[change.action, "completed"] += 1
        elif outcome.cause is ChangeRefusalCause.UNKNOWN:
            self._counts[change.action, "unknown"] += 1
        else:
            self._counts[change.action, "refused"] += 1
            detail = f"could not {change.detail}: {outcome.detail}"
            self._submit(RecordAutopilotDecision("refused", detail))

    def collect(self) -> Iterator[Metric]:
        changes = CounterMetricFamily(
            "trimast_master_autopilot_changes",
            "Automatic changes that this master has begun, and the results of those that change "
            "the voters. Frequent swaps mean that masters or their links keep failing.",
            labels=["action", "result"],
        )
        for labels, count in self._counts.items():
            changes.add_metric(labels, count)
        yield changes
        yield from _status_metrics(self._status())


def _status_metrics(status: AutopilotStatus | None) -> Iterator[Metric]:
    enabled = _leader_gauge("autopilot_enabled", "1 if failed voters are swapped for spares.")
    size = _leader_gauge("autopilot_wanted_voters", "The wanted number of voters.")
    waiting = _leader_gauge(
        "autopilot_waiting",
        "1 for the reason why the autopilot begins no change; steady if none is needed.",
        "reason",
    )
    spares = _leader_gauge(
        "spares", "Masters without a vote. Only a healthy one can replace a voter.", "condition"
    )
    zones = _leader_gauge(
        "survives_zone_loss", "1 if the quorum outlasts any one zone; absent without zones."
    )
    if status is not None:
        enabled.add_metric([], status.is_on)
        size.add_metric([], status.size)
        for reason in WaitReason:
            waiting.add_metric([reason], reason is status.reason)
        conditions = [master.condition for master in status.masters if not master.is_voter]
        for condition in MasterCondition:
            spares.add_metric([condition], conditions.count(condition))
        if status.survives_zone_loss is not None:
            zones.add_metric([], status.survives_zone_loss)
    yield from (enabled, size, waiting, spares, zones)


def _leader_gauge(name: str, description: str, *labels: str) -> GaugeMetricFamily:
    description += " Only the leader reports it."
    return GaugeMetricFamily(f"trimast_master_{name}", description, labels=labels)
