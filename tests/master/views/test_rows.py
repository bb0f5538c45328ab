"""Rows of listings."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
)
from tests.harness.master.listings import agent_rows, framework_rows, offer_rows, task_rows
from trimast.master.leader.events import AgentDisconnected, ReportAcknowledged, TeardownRequested
from trimast.master.registry.state import RegistryState
from trimast.master.views.rows import TaskRow
from trimast.model.agent_link import DiskSpace
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.jobs.info import JOBS
from trimast.model.resources import Resources
from trimast.model.status_update import GPUS_LABEL
from trimast.model.task_lifecycle import TaskState


def shown_tasks(
    registry: RegistryState, framework_id: FrameworkId | None = None, *, completed: bool = False
) -> list[TaskRow]:
    rows = task_rows(registry, framework_id=framework_id or "", completed=completed)
    return [row for row in rows if row is not None]


def test_rows_show_a_running_cluster() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    [agent] = agent_rows(cluster.registry)
    assert (agent.id, agent.state, agent.http) == (AGENT, "active", "host-1:5051")
    assert (agent.resources, agent.used, agent.tasks) == ("cpus:2;mem:1024", "cpus:1;mem:512", 1)
    [framework] = framework_rows(cluster.registry, completed=False)
    assert (framework.id, framework.state, framework.tasks) == (FRAMEWORK, "active", 1)
    [task] = shown_tasks(cluster.registry)
    assert (task.id, task.state, task.fence, task.unacknowledged) == (TASK, "running", fence, 1)
    cluster.next_offer()
    [offer] = offer_rows(cluster.leader.state)
    assert (offer.agent_id, offer.resources) == (AGENT, "cpus:1;mem:512")


def test_tasks_are_not_counted_one_by_one() -> None:
    """Iterating over a million tasks would take a leader too long."""
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    cluster.registry.tasks, kept = {}, cluster.registry.tasks
    [agent] = agent_rows(cluster.registry)
    [framework] = framework_rows(cluster.registry, completed=False)
    assert (agent.tasks, framework.tasks) == (1, 1)
    assert (agent.used, framework.used) == ("cpus:1;mem:512", "cpus:1;mem:512")
    cluster.registry.tasks = kept
    cluster.report(a_report(TaskState.FINISHED, 2, fence=fence))
    [agent] = agent_rows(cluster.registry)
    [framework] = framework_rows(cluster.registry, completed=False)
    assert (agent.tasks, framework.tasks) == (0, 0)
    assert (agent.used, framework.used) == ("nothing", "nothing")


def test_tasks_of_an_unreachable_agent_are_shown_unreachable() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(40_000)
    assert [row.state for row in agent_rows(cluster.registry)] == ["unreachable"]
    assert [row.state for row in shown_tasks(cluster.registry)] == ["unreachable"]


def test_an_agent_short_of_space_is_shown_as_such() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(DiskSpace(LINK, is_short=True))
    assert [row.state for row in agent_rows(cluster.leader.state)] == ["short_of_space"]
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(40_000)
    [row] = agent_rows(cluster.leader.state)
    assert row.state == "unreachable"


def test_an_agent_without_a_connection_is_shown_disconnected_until_it_is_unreachable() -> None:
    cluster = a_cluster_with_agent_and_framework()

    def shown() -> str:
        [row] = agent_rows(cluster.leader.state)
        return row.state

    assert shown() == "active"
    cluster.feed(AgentDisconnected(LINK))
    assert shown() == "disconnected"
    cluster.wait(40_000)
    assert shown() == "unreachable"


def test_completed_tasks_and_frameworks_are_shown_on_request() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    ended = a_report(TaskState.FINISHED, 2, fence=fence)
    cluster.report(ended)
    for uuid in (a_report(TaskState.RUNNING, 1, fence=fence).uuid, ended.uuid):
        cluster.feed(ReportAcknowledged(STREAM, TASK, uuid))
    assert shown_tasks(cluster.registry) == []
    [task] = shown_tasks(cluster.registry, FRAMEWORK, completed=True)
    assert task.state == "finished"
    assert shown_tasks(cluster.registry, FrameworkId("other"), completed=True) == []
    cluster.feed(TeardownRequested(STREAM))
    assert list(framework_rows(cluster.registry, completed=False)) == []
    assert [f.state for f in framework_rows(cluster.registry, completed=True)] == ["removed"]


def test_tasks_of_other_frameworks_are_skipped_one_by_one() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    assert [*task_rows(cluster.registry, framework_id=FrameworkId("other"), completed=False)] == []


def test_rows_are_consistent_with_the_time_of_the_request() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    agents = agent_rows(cluster.registry)
    frameworks = framework_rows(cluster.registry, completed=True)
    tasks = task_rows(cluster.registry, completed=True)
    cluster.feed(TeardownRequested(STREAM))
    cluster.registry.agents[AgentId("a2")] = cluster.registry.agents[AGENT]
    assert [row.id for row in agents] == [AGENT]
    assert [(row.id, row.state) for row in frameworks] == [(FRAMEWORK, "active")]
    assert [row.id for row in tasks if row is not None] == [TASK]


def test_records_forgotten_in_the_meantime_are_still_shown() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    agents = agent_rows(cluster.registry)
    frameworks = framework_rows(cluster.registry, completed=False)
    tasks = task_rows(cluster.registry, completed=False)
    nothing = RegistryState()
    for name in RegistryState.__slots__:
        setattr(cluster.registry, name, getattr(nothing, name))
    assert [(row.id, row.resources, row.tasks) for row in agents] == [(AGENT, "cpus:2;mem:1024", 0)]
    assert [(row.id, row.tasks) for row in frameworks] == [(FRAMEWORK, 0)]
    assert [(row.id, row.state) for row in tasks if row is not None] == [(TASK, "unreachable")]


def test_the_newest_finished_tasks_of_jobs_are_completed() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    name = cluster.submit(count=2)
    cluster.end("job.0.0")
    cluster.end("job.1.0", state=TaskState.FAILED, exit_code=1)
    assert [*task_rows(cluster.registry, completed=False)] == []
    rows = [
        row
        for row in task_rows(cluster.registry, framework_id=JOBS, completed=True)
        if row is not None
    ]
    assert [(row.id, row.state, row.name) for row in rows] == [
        ("job.0.0", TaskState.FINISHED, f"{name}.0"),
        ("job.1.0", TaskState.FAILED, f"{name}.1"),
    ]
    assert [*task_rows(cluster.registry, framework_id=FrameworkId("other"), completed=True)] == []


def test_a_single_task_is_found_without_a_look_at_the_others() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(name="one", count=2)
    cluster.submit(name="other")
    cluster.end("one.0.0")

    def found(task_id: str, *, completed: bool) -> list[str | None]:
        rows = task_rows(cluster.registry, completed=completed, task_id=TaskId(task_id))
        return [None if row is None else row.id for row in rows]

    assert found("one.1.0", completed=False) == ["one.1.0"]
    assert found("one.0.0", completed=False) == []
    assert found("one.0.0", completed=True) == ["one.0.0"]
    assert found("one.0", completed=True) == []


def test_a_single_agent_is_shown() -> None:
    cluster = JobCluster()
    for name in ("a1", "a2"):
        cluster.connect(name)
    assert [row.id for row in agent_rows(cluster.registry, name=AgentId("a2"))] == ["a2"]
    assert [*agent_rows(cluster.registry, name=AgentId("a3"))] == []


def test_a_framework_that_has_not_come_back_after_a_failover_is_away() -> None:
    cluster = a_cluster_with_agent_and_framework()

    def states() -> list[str]:
        return [row.state for row in framework_rows(cluster.leader.state)]

    assert states() == ["active"]
    cluster.elect("m2")
    assert states() == ["disconnected"]


def test_tasks_and_agents_show_gpus_until_the_task_has_finished() -> None:
    cluster = LedCluster()
    gpus = Resources.of({"cpus": 1_000, "mem": 512_000, "gpus": 2_000})
    cluster.agent_connects(info=replace(AGENT_INFO, resources=gpus))
    cluster.framework_subscribes()
    fence = cluster.running_task(a_task(resources=gpus))
    assert shown(cluster) == ("", "")
    report = a_report(TaskState.RUNNING, 2, fence=fence)
    cluster.report(replace(report, labels=((GPUS_LABEL, "2,10"),)))
    assert shown(cluster) == ("2,10", f"2: {TASK}, 10: {TASK}")
    cluster.report(a_report(TaskState.FINISHED, 3, fence=fence))
    assert shown(cluster)[1] == ""


def shown(cluster: LedCluster) -> tuple[str, str]:
    [agent] = agent_rows(cluster.registry)
    [task] = task_rows(cluster.registry, completed=False)
    assert task is not None
    return task.gpus, agent.gpus


def test_tasks_are_filtered_by_name_state_owner_and_label() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(name="web", labels={"team": "a"})
    cluster.submit(name="etl")
    cluster.end("etl.0.0", state=TaskState.FAILED, exit_code=1)

    def ids(**query: object) -> list[str]:
        return [row.id for row in task_rows(cluster.registry, completed=True, **query)]

    assert ids(label=("team",)) == ids(label=("team=a",)) == ids(name="eb") == ["web.0.0"]
    assert ids(state=TaskState.FAILED) == ["etl.0.0"]
    assert ids(label=("team=b",)) == ids(owner="somebody") == []
