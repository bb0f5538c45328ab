"""Long responses are sent in batches, as fast as the framework reads."""

import pytest

from tests.harness.leader.led_cluster import (
    FRAMEWORK,
    FRAMEWORK_INFO,
    STREAM,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    updates_in,
)
from trimast.master.leader.effects import CloseFrameworkStream, NotifyWhenDrained, SendUpdate
from trimast.master.leader.events import (
    FrameworkDisconnected,
    FrameworkUpdateRequested,
    ReconciliationRequested,
    ReportAcknowledged,
    StreamDrained,
)
from trimast.master.leader.frameworks import paced_responses
from trimast.master.leader.presence import StreamId
from trimast.model.ids import TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState

SMALL = Resources.of({"cpus": 10, "mem": 1_000})
TASKS = [TaskId(f"t{number}") for number in range(5)]


def a_cluster_with_five_tasks() -> LedCluster:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.accept(*(a_task(task_id, SMALL) for task_id in TASKS), offers=[offer.offer_id])
    return cluster


@pytest.fixture(autouse=True)
def short_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paced_responses, "BATCH_EFFECTS_MAX", 2)


def test_the_next_batch_is_sent_when_the_last_one_was_read() -> None:
    cluster = a_cluster_with_five_tasks()
    told = [cluster.leader.handle(ReconciliationRequested(STREAM, ()), cluster.now_ms)]
    while told[-1][-1] == NotifyWhenDrained(STREAM):
        told.append(cluster.leader.handle(StreamDrained(STREAM), cluster.now_ms))
    assert [len(updates_in(batch)) for batch in told] == [2, 2, 1]
    assert [update.task_id for batch in told for update in updates_in(batch)] == TASKS


def test_responses_are_sent_one_after_another() -> None:
    cluster = a_cluster_with_five_tasks()
    leader, now_ms = cluster.leader, cluster.now_ms
    leader.handle(ReconciliationRequested(STREAM, ()), now_ms)
    asked = ReconciliationRequested(STREAM, ((TASKS[0], None),))
    assert leader.handle(asked, now_ms) == []
    leader.handle(StreamDrained(STREAM), now_ms)
    told = updates_in(leader.handle(StreamDrained(STREAM), now_ms))
    assert [update.task_id for update in told] == [TASKS[4], TASKS[0]]


def test_new_reports_do_not_overtake_pending_ones() -> None:
    cluster = a_cluster_with_five_tasks()
    fences = {
        task_id: cluster.registry.tasks[TaskKey(FRAMEWORK, task_id)].fence for task_id in TASKS
    }
    cluster.feed(FrameworkDisconnected(STREAM))
    running = [a_report(TaskState.RUNNING, 1, fence=fences[t], task_id=t) for t in TASKS]
    cluster.report(*running)
    cluster.holds_reading = True
    again = StreamId(2)
    seen = cluster.framework_subscribes(stream_id=again)
    ended = a_report(TaskState.FINISHED, 2, fence=fences[TASKS[4]], task_id=TASKS[4])
    seen += cluster.report(ended)
    cluster.holds_reading = False
    seen += cluster.feed(StreamDrained(again))
    assert [e.update for e in seen if isinstance(e, SendUpdate)] == [*running, ended]


def test_a_framework_that_does_not_read_responses_is_disconnected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(paced_responses, "WAITING_MAX", 1)
    cluster = a_cluster_with_five_tasks()
    question = ReconciliationRequested(STREAM, ())
    cluster.leader.handle(question, cluster.now_ms)
    [closed] = cluster.leader.handle(question, cluster.now_ms)
    assert isinstance(closed, CloseFrameworkStream)


def test_a_batch_also_ends_after_many_items_without_a_response() -> None:
    stream = a_cluster_with_agent_and_framework().leader.state.frameworks.streams[STREAM]
    items = range(paced_responses.BATCH_ITEMS_MAX)
    effects = paced_responses.respond_in_batches(stream, items, lambda *_: [], now_ms=0)
    assert effects == [NotifyWhenDrained(STREAM)]


def test_a_task_that_is_forgotten_between_batches_is_skipped() -> None:
    cluster = a_cluster_with_five_tasks()
    cluster.holds_reading = True
    cluster.feed(ReconciliationRequested(STREAM, ()))
    cluster.feed(FrameworkUpdateRequested(STREAM, FRAMEWORK_INFO, frozenset(), 1))
    fence = cluster.registry.tasks[TaskKey(FRAMEWORK, TASKS[4])].fence
    finished = a_report(TaskState.FINISHED, 1, fence=fence, task_id=TASKS[4])
    cluster.report(finished)
    cluster.feed(ReportAcknowledged(STREAM, finished.task_id, finished.uuid))
    cluster.wait(100)
    cluster.holds_reading = False
    updates = updates_in(cluster.feed(StreamDrained(STREAM)))
    assert [update.task_id for update in updates] == TASKS[2:4]
