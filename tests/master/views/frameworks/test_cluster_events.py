"""Committed commands become events for watching operators."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
)
from trimast.master.leader.presence import StreamId
from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.frameworks.registration import (
    AdmitFramework,
    MarkFrameworkDisconnected,
    RemoveFramework,
)
from trimast.master.registry.frameworks.tasks import (
    AcknowledgeStatusUpdate,
    LaunchGroup,
    LaunchTask,
    UpdateTaskStatus,
)
from trimast.master.registry.outcome import APPLIED, Applied, Outcome, refused
from trimast.master.views.frameworks.cluster_events import (
    AgentRemoved,
    ClusterEvent,
    FrameworkAdded,
    FrameworkRemoved,
    FrameworkUpdated,
    TaskAdded,
    TaskUpdated,
    cluster_events,
)
from trimast.model.ids import TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.refusal import RefusalReason
from trimast.model.task_lifecycle import TaskState


def of(cluster: LedCluster, command: Command, outcome: Outcome = APPLIED) -> list[ClusterEvent]:
    return cluster_events(cluster.registry, command, outcome, wall_ms=7)


def test_a_launch_adds_its_tasks_and_a_report_updates_one() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    record = cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)]
    assert of(cluster, LaunchTask(FRAMEWORK, a_task())) == [TaskAdded(record)]
    missing = replace(a_task(), task_id=TaskId("gone already"))
    assert of(cluster, LaunchGroup(FRAMEWORK, (a_task(), missing))) == [TaskAdded(record)]
    report = a_report(TaskState.RUNNING, 1, fence=fence)
    taken = Applied(record, reports=(report,))
    assert of(cluster, UpdateTaskStatus(report), taken) == [TaskUpdated(report)]


def test_refused_commands_have_no_events() -> None:
    cluster = a_cluster_with_agent_and_framework()
    no = refused(RefusalReason.INVALID, "no")
    assert of(cluster, LaunchTask(FRAMEWORK, a_task()), no) == []
    assert of(cluster, RemoveFramework(FRAMEWORK, None), no) == []


def test_tasks_change_with_the_reachability_of_their_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    updated = of(cluster, AdmitAgent(AGENT, AGENT_INFO))
    [back] = updated
    assert isinstance(back, TaskUpdated)
    assert (back.update.state, back.update.timestamp_ms) == (TaskState.RUNNING, 7)
    cluster.answers_pings = False
    cluster.wait(40_000)
    away, removed = of(cluster, MarkAgentUnreachable(AGENT))
    assert isinstance(away, TaskUpdated)
    assert away.update.state is TaskState.UNREACHABLE
    assert removed == AgentRemoved(AGENT)


def test_frameworks_are_added_updated_and_removed() -> None:
    cluster = a_cluster_with_agent_and_framework()
    admitted = AdmitFramework(FRAMEWORK, FRAMEWORK_INFO)
    assert of(cluster, admitted) == [FrameworkAdded(FRAMEWORK)]
    cluster.framework_subscribes(stream_id=StreamId(2))
    assert of(cluster, admitted) == [FrameworkUpdated(FRAMEWORK)]
    assert of(cluster, MarkFrameworkDisconnected(FRAMEWORK, 1)) == [FrameworkUpdated(FRAMEWORK)]
    assert of(cluster, RemoveFramework(FRAMEWORK, None)) == [FrameworkRemoved(FRAMEWORK)]


def test_other_commands_have_no_events() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert of(cluster, AcknowledgeStatusUpdate(FRAMEWORK, TASK, b"")) == []


class WatchedCluster(JobCluster):
    """Collects the events."""

    def _apply(self, entry: Entry) -> Outcome:
        outcome = super()._apply(entry)
        SEEN.extend(cluster_events(self.registry, entry.command, outcome, wall_ms=7))
        return outcome


SEEN: list[ClusterEvent] = []


def test_tasks_of_jobs_have_a_framework_as_long_as_there_are_any() -> None:
    cluster = WatchedCluster()
    cluster.connect("a1")
    SEEN.clear()
    cluster.submit(count=2)
    assert [type(event) for event in SEEN[:3]] == [FrameworkAdded, TaskAdded, TaskAdded]
    cluster.end(*(run.task.task_id for run in cluster.started))
    updates = [event.update.state for event in SEEN if isinstance(event, TaskUpdated)]
    assert updates[-2:] == [TaskState.FINISHED] * 2
    assert SEEN[-1] == FrameworkRemoved(JOBS)


def test_prefetched_tasks_are_added_before_they_are_updated() -> None:
    cluster = WatchedCluster()
    cluster.connect("a1", an_agent(cpus=1))
    SEEN.clear()
    cluster.submit(count=20)
    while cluster.all_running:
        cluster.end(cluster.all_running[0])
    added: set[str] = set()
    for event in SEEN:
        if isinstance(event, TaskAdded):
            added.add(event.task.info.task_id)
        elif isinstance(event, TaskUpdated):
            assert event.update.task_id in added
    assert len(added) == 20
