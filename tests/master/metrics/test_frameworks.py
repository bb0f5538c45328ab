"""Calls and events of a framework are counted by the names of Mesos."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import FRAMEWORK, STREAM, TWO_CORES, a_report, a_task
from trimast.master.leader.effects import (
    ConfirmSubscription,
    RescindOffer,
    SendHeartbeat,
    SendOffers,
)
from trimast.master.leader.events import FrameworkDisconnected, OffersAccepted, OffersDeclined
from trimast.master.leader.presence import StreamId
from trimast.master.metrics.frameworks import FRAMEWORKS_MAX, FrameworkCounts
from trimast.model.ids import FrameworkId, OfferId
from trimast.model.operation import Operation, OperationKind
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

OFFERS = (OfferId("o1"), OfferId("o2"))


def test_calls_offers_operations_and_finished_tasks_are_counted() -> None:
    counts = FrameworkCounts()
    steps = (a_task(), Operation(OperationKind.RESERVE, TWO_CORES))
    counts.handled(OffersAccepted(STREAM, OFFERS, steps, 0))
    assert not counts.of(FRAMEWORK), "its stream is not known yet"
    counts.performed(ConfirmSubscription(STREAM, FRAMEWORK))
    counts.performed(SendHeartbeat(STREAM))
    counts.performed(SendOffers(STREAM, ()))
    counts.performed(RescindOffer(STREAM, OFFERS[0]))
    counts.handled(OffersAccepted(STREAM, OFFERS, steps, 0))
    counts.handled(OffersDeclined(STREAM, OFFERS, 0))
    why = StatusReason.AGENT_REMOVED
    counts.ended(replace(a_report(TaskState.FAILED, 1, fence=1), reason=why))
    counts.handled(FrameworkDisconnected(STREAM))
    counts.performed(SendHeartbeat(STREAM))
    assert +counts.of(FRAMEWORK) == {
        "calls/subscribe": 1,
        "calls/accept": 1,
        "calls/decline": 1,
        "events/subscribed": 1,
        "events/heartbeat": 1,
        "events/offers": 1,
        "events/rescind": 1,
        "offers/accepted": 2,
        "offers/declined": 2,
        "offers/rescinded": 1,
        "operations/launch": 1,
        "operations/reserve": 1,
        "tasks/terminal/task_failed": 1,
    }
    assert counts.ends == {"task_failed/source_executor/reason_slave_removed": 1}


def test_the_oldest_frameworks_are_forgotten() -> None:
    counts = FrameworkCounts()
    for number in range(FRAMEWORKS_MAX + 1):
        counts.performed(ConfirmSubscription(StreamId(number), FrameworkId(f"f{number}")))
    assert not counts.of(FrameworkId("f0"))
    assert counts.of(FrameworkId("f1"))
