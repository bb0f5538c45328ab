"""Counts each framework's calls, events, offers and terminal tasks, for `/metrics/snapshot`."""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.leader.presence import StreamId
from trimast.master.leader.steps import TaskGroup
from trimast.model.ids import FrameworkId
from trimast.model.operation import Operation
from trimast.model.status_update import StatusUpdate

FRAMEWORKS_MAX: Final = 1_000
"""Beyond this limit, the counters of the oldest frameworks are evicted."""
_CALLS: Final[Mapping[type, str]] = {
    ev.OffersAccepted: "accept",
    ev.OffersDeclined: "decline",
    ev.OffersRevived: "revive",
    ev.OffersSuppressed: "suppress",
    ev.KillRequested: "kill",
    ev.ReportAcknowledged: "acknowledge",
    ev.ReconciliationRequested: "reconcile",
    ev.FrameworkMessageReceived: "message",
    ev.ExecutorShutdownRequested: "shutdown",
    ev.OperationAcknowledged: "acknowledge_operation_status",
    ev.OperationStatesRequested: "reconcile_operations",
    ev.TeardownRequested: "teardown",
    ev.FrameworkUpdateRequested: "update_framework",
}
_EVENTS: Final[Mapping[type, str]] = {
    fx.ConfirmSubscription: "subscribed",
    fx.SendOffers: "offers",
    fx.RescindOffer: "rescind",
    fx.SendUpdate: "update",
    fx.SendOperationUpdate: "update_operation_status",
    fx.AnnounceAgentFailure: "failure",
    fx.AnnounceExecutorExit: "failure",
    fx.SendExecutorMessage: "message",
    fx.SendHeartbeat: "heartbeat",
}


class FrameworkCounts:
    """Per-framework counters with the names that Mesos uses, such as `calls/accept`.

    Attributes:
        ends: The terminal tasks of all frameworks, by state, source and reason.
    """

    def __init__(self) -> None:
        self.ends: Final[Counter[str]] = Counter()
        self._counts: dict[FrameworkId, Counter[str]] = {}
        self._of_stream: dict[StreamId, FrameworkId] = {}

    def of(self, framework_id: FrameworkId) -> Counter[str]:
        return self._counts.get(framework_id, Counter())

    def handled(self, event: ev.LeaderEvent) -> None:
        """Count an event of the leader if it is a framework's call."""
        name = _CALLS.get(type(event))
        if name is None:
            if isinstance(event, ev.FrameworkDisconnected):
                self._of_stream.pop(event.stream_id, None)
            return
        counts = self._of(event.stream_id)  # type: ignore[union-attr]
        if counts is None:
            return
        counts[f"calls/{name}"] += 1
        if isinstance(event, ev.OffersDeclined):
            counts["offers/declined"] += len(event.offer_ids)
        elif isinstance(event, ev.OffersAccepted):
            counts["offers/accepted"] += len(event.offer_ids)
            for step in event.launches:
                counts[f"operations/{_name_of(step)}"] += 1

    def performed(self, effect: fx.LeaderEffect) -> None:
        name = _EVENTS.get(type(effect))
        if name is None:
            return
        if isinstance(effect, fx.ConfirmSubscription):
            self._of_stream[effect.stream_id] = effect.framework_id
            self._begin(effect.framework_id)["calls/subscribe"] += 1
        counts = self._of(effect.stream_id)  # type: ignore[union-attr]
        if counts is None:
            return
        counts[f"events/{name}"] += 1
        if isinstance(effect, fx.SendOffers):
            counts["offers/sent"] += len(effect.offers)
        elif isinstance(effect, fx.RescindOffer):
            counts["offers/rescinded"] += 1

    def ended(self, report: StatusUpdate) -> None:
        if report.reason is not None:
            source = _legacy_name(report.source.value)
            reason = _legacy_name(report.reason.value)
            self.ends[f"task_{report.state.value}/source_{source}/reason_{reason}"] += 1
        counts = self._counts.get(report.framework_id)
        if counts is not None:
            counts[f"tasks/terminal/task_{report.state.value}"] += 1

    def _of(self, stream_id: StreamId) -> Counter[str] | None:
        framework_id = self._of_stream.get(stream_id)
        if framework_id is None:
            return None
        return self._counts.get(framework_id)

    def _begin(self, framework_id: FrameworkId) -> Counter[str]:
        counts = self._counts.pop(framework_id, None) or Counter()
        self._counts[framework_id] = counts
        if len(self._counts) > FRAMEWORKS_MAX:
            del self._counts[next(iter(self._counts))]
        return counts


def _legacy_name(name: str) -> str:
    """Return the name from before the v1 API, which Mesos metrics still use."""
    return name.replace("agent", "slave")


def _name_of(step: object) -> str:
    """Return the Mesos name for the type of an operation."""
    if isinstance(step, Operation):
        return str(step.kind)
    if isinstance(step, TaskGroup):
        return "launch_group"
    return "launch"
