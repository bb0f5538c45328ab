"""The leader and the SDK together deliver each committed status update once, and in order."""

from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    FRAMEWORK_INFO,
    SETTINGS,
    STREAM,
    LedCluster,
    a_report,
    a_task,
    updates_in,
)
from tests.simulation.seeds import with_long
from trimast.framework.known_tasks import KnownTasks, Verdict
from trimast.master.leader import events as ev
from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.frameworks import paced_responses
from trimast.master.leader.presence import StreamId
from trimast.master.registry.records import TaskRecord
from trimast.model.agent import HeldTask
from trimast.model.agent_link import LinkId
from trimast.model.ids import TaskId
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState

TASKS = (TaskId("t1"), TaskId("t2"))
FENCE = 4
RETRY_MS = SETTINGS.report_retry_first_ms + 2 * SETTINGS.tick_ms


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paced_responses, "BATCH_EFFECTS_MAX", 1)


class Subscriber:
    """A framework with two running tasks, which reads its stream only when the test says."""

    def __init__(self, *, is_partition_aware: bool) -> None:
        self._info = replace(FRAMEWORK_INFO, failover_timeout_ms=10**9)
        if not is_partition_aware:
            self._info = replace(self._info, capabilities=frozenset())
        self._stream = STREAM
        self._links = 1
        self._unread: deque[StatusUpdate] = deque()
        self._known = KnownTasks(remembered_max=1_000, launches_max=1)
        self._running = list(TASKS)
        self._committed: dict[TaskId, list[bytes]] = {task_id: [] for task_id in TASKS}
        self._delivered: dict[TaskId, list[bytes]] = {task_id: [] for task_id in TASKS}
        self._cluster = LedCluster(holds_reading=True)
        self._cluster.agent_connects()
        self._cluster.framework_subscribes(info=self._info)
        for task_id in TASKS:
            task = TaskRecord(FRAMEWORK, a_task(task_id), FENCE, 7, TaskState.RUNNING, sequence=1)
            self._cluster.registry.add_task(task)
        self.fail_over()

    def report(self, task_id: TaskId, state: TaskState = TaskState.RUNNING) -> None:
        """Commit an update, for which the agent returns if it was away."""
        if task_id not in self._running:
            return
        cluster = self._cluster
        if AGENT not in cluster.leader.state.agents.link_of:
            self._links += 1
            held = [HeldTask(FRAMEWORK, running, FENCE) for running in self._running]
            self._receive(cluster.agent_connects(link_id=LinkId(self._links), holding=held))
        update = a_report(state, len(self._committed[task_id]) + 2, fence=FENCE, task_id=task_id)
        self._receive(cluster.report(update, link_id=LinkId(self._links)))
        self._committed[task_id].append(update.uuid)
        if state.is_terminal:
            self._running.remove(task_id)

    def read_one(self) -> None:
        if not self._unread:
            self._receive(self._cluster.feed(ev.StreamDrained(self._stream)))
            return
        update = self._unread.popleft()
        verdict = self._known.take(update, self._stream)
        if not update.uuid:
            return
        if verdict is Verdict.DELIVER:
            self._delivered[update.task_id].append(update.uuid)
        acknowledgement = ev.ReportAcknowledged(self._stream, update.task_id, update.uuid)
        self._receive(self._cluster.feed(acknowledgement))

    def read_all(self) -> None:
        while self._unread:
            self.read_one()

    def reconnect(self) -> None:
        self._cluster.feed(ev.FrameworkDisconnected(self._stream))
        self._unread.clear()
        self._stream = StreamId(self._stream + 1)
        self._receive(self._cluster.framework_subscribes(stream_id=self._stream, info=self._info))

    def fail_over(self) -> None:
        self._cluster.elect("m2")
        self.reconnect()

    def lose_agent(self) -> None:
        self._receive(self._cluster.feed(ev.AgentDisconnected(LinkId(self._links))))
        self._receive(self._cluster.wait(SETTINGS.agent_timeout_ms + 5_000))

    def await_retry(self) -> None:
        self._receive(self._cluster.wait(RETRY_MS))

    def check_deliveries(self) -> None:
        self._cluster.holds_reading = False
        self._receive(self._cluster.feed(ev.StreamDrained(self._stream)))
        self.read_all()
        assert self._delivered == self._committed

    def _receive(self, effects: list[LeaderEffect]) -> None:
        self._unread.extend(updates_in(effects))


def test_a_retry_does_not_overtake_older_updates_on_a_new_stream() -> None:
    subscriber = Subscriber(is_partition_aware=True)
    for task_id in TASKS:
        subscriber.report(task_id)
    subscriber.await_retry()
    for task_id in TASKS:
        subscriber.report(task_id, TaskState.FINISHED)
    subscriber.reconnect()
    subscriber.await_retry()
    subscriber.check_deliveries()


def test_the_exit_of_a_lost_task_arrives_although_its_return_was_missed() -> None:
    subscriber = Subscriber(is_partition_aware=False)
    subscriber.lose_agent()
    subscriber.read_all()
    subscriber.report(TASKS[0], TaskState.FINISHED)
    subscriber.fail_over()
    subscriber.check_deliveries()


@pytest.mark.parametrize("seed", with_long(range(50), short=2))
def test_updates_arrive_once_and_in_order_under_random_faults(seed: int) -> None:
    random = Random(seed)
    for _ in range(20):
        subscriber = Subscriber(is_partition_aware=random.random() < 0.5)
        steps: list[Callable[[], None]] = [
            subscriber.read_one,
            subscriber.read_all,
            subscriber.reconnect,
            subscriber.fail_over,
            subscriber.lose_agent,
            subscriber.await_retry,
        ]
        for task_id in TASKS:
            steps.append(partial(subscriber.report, task_id))
            steps.append(partial(subscriber.report, task_id, TaskState.FINISHED))
        # Each run has its own mix, since frequent reads or failovers hide some orders of events.
        weights = [random.choice((1, 10)) for _ in steps]
        for step in random.choices(steps, weights, k=25):
            step()
        subscriber.check_deliveries()
