"""A view does not change after it was taken."""

from master.leader.events import AgentDisconnected, TeardownRequested
from master.registry.records import AgentState
from master.views.registry_view import take_view
from tests.master.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    a_cluster_with_agent_and_framework,
)
from trimast.model.job import JOBS
from trimast.model.task_lifecycle import TaskState


def test_a_view_has_connected_clients_and_running_tasks() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    view = take_view(cluster.leader.state)
    assert (set(view.linked), set(view.subscribed)) == ({AGENT}, {FRAMEWORK, JOBS})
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
    assert later.framework_of(FRAMEWORK) is later.completed_frameworks[FRAMEWORK]
