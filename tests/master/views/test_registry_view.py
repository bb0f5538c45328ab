"""A view does not change after it was taken."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_report,
    updates_in,
)
from trimast.master.leader.events import AgentDisconnected, ReportAcknowledged, TeardownRequested
from trimast.master.registry.records import AgentState
from trimast.master.views.registry_view import (
    BATCH_SIZE,
    Groups,
    RegistryView,
    group,
    statuses_of,
    take_view,
)
from trimast.mesos.codecs.statuses import status_to_proto
from trimast.model.ids import TaskKey
from trimast.model.task_lifecycle import TaskState


def test_a_view_has_connected_clients_and_running_tasks() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    view = take_view(cluster.leader.state)
    assert (set(view.linked), set(view.subscribed)) == ({AGENT}, {FRAMEWORK})
    [agent] = view.known_agents
    assert str(view.total_on(agent)) == "cpus:2;mem:1024"
    assert str(view.used_on(agent)) == "cpus:1;mem:512"
    assert [view.state_of(task) for task in view.tasks] == [TaskState.RUNNING]


def test_later_changes_do_not_affect_a_view() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    view = take_view(cluster.leader.state)
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(40_000)
    cluster.feed(TeardownRequested(STREAM))
    [agent] = view.known_agents
    assert agent.state is AgentState.ACTIVE
    assert list(view.frameworks) == [FRAMEWORK]
    later = take_view(cluster.leader.state)
    assert later.known_agents == []
    assert [later.state_of(task) for task in later.tasks] == [TaskState.UNREACHABLE]
    assert FRAMEWORK not in later.frameworks
    assert FRAMEWORK in later.completed_frameworks


def grouped(view: RegistryView) -> tuple[Groups, int]:
    """Also returns the number of pauses."""
    grouping, iterations = group(view), 0
    while True:
        try:
            next(grouping)
        except StopIteration as stop:
            return stop.value, iterations
        iterations += 1


def test_active_unreachable_and_completed_are_kept_apart() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    groups, _ = grouped(take_view(cluster.leader.state))
    assert [t.info.task_id for t in groups.active[FRAMEWORK]] == [TASK]
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(40_000)
    groups, _ = grouped(take_view(cluster.leader.state))
    assert not groups.active
    assert [t.info.task_id for t in groups.unreachable[FRAMEWORK]] == [TASK]
    cluster.agent_connects()
    cluster.report(a_report(TaskState.FINISHED, 2, fence=fence))
    for sequence in (1, 2):
        uuid = a_report(TaskState.FINISHED, sequence, fence=fence).uuid
        cluster.feed(ReportAcknowledged(STREAM, TASK, uuid))
    groups, _ = grouped(take_view(cluster.leader.state))
    assert not groups.active
    assert [t.info.task_id for t in groups.completed[FRAMEWORK]] == [TASK]


def test_many_tasks_are_grouped_with_pauses() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    view = take_view(cluster.leader.state)
    many = replace(view, tasks=view.tasks * (3 * BATCH_SIZE))
    groups, iterations = grouped(many)
    assert (len(groups.active[FRAMEWORK]), iterations) == (3 * BATCH_SIZE, 3)


def test_offers_go_to_their_framework() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    groups, _ = grouped(take_view(cluster.leader.state))
    assert groups.offers == {FRAMEWORK: [offer]}


def test_listings_and_frameworks_learn_since_when_a_task_is_unreachable() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    registry = cluster.registry
    task = registry.tasks[TaskKey(FRAMEWORK, TASK)]
    assert statuses_of(task, registry.agents[AGENT]) == task.statuses
    cluster.feed(AgentDisconnected(LINK))
    [told] = [each for each in updates_in(cluster.wait(62_000)) if not each.uuid]
    listed = statuses_of(task, registry.agents[AGENT])[-1]
    since_ns = registry.agents[AGENT].changed_at_ms * 10**6
    for update in (told, listed):
        assert update.state is TaskState.UNREACHABLE
        assert status_to_proto(update).unreachable_time.nanoseconds == since_ns > 0
