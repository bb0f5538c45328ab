"""Agents that are gone for good leave the registry, and their tasks end."""

from msgspec.structs import replace

from master.leader.events import AgentDisconnected, CommandRequested
from master.leader.missing_tasks import report_task_removed
from master.registry.agents import RemoveAgent
from master.registry.jobs.records import JobState
from master.registry.tasks import MarkTaskGone
from tests.master.job_cluster import JobCluster, an_agent
from tests.master.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_task,
)
from trimast.model.command import CommandInfo
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import ExecutorId, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task import NO_COMMAND
from trimast.model.task_lifecycle import TaskState

LOST_MS = 62_000


def test_an_agent_without_tasks_is_forgotten_at_once() -> None:
    cluster = JobCluster()
    agent_id = cluster.connect("a1")
    cluster.decide(RemoveAgent(agent_id))
    assert agent_id in cluster.registry.agents, "it is active"
    cluster.disconnect(agent_id)
    cluster.wait(LOST_MS)
    cluster.decide(RemoveAgent(agent_id))
    assert cluster.registry.agents == {}
    assert cluster.leader.state.ledger.accounts == {}


def test_instances_of_a_removed_agent_start_elsewhere_also_under_the_next_leader() -> None:
    cluster = JobCluster()
    gone = cluster.connect("gone", an_agent(cpus=300, mem_mib=100_000))
    cluster.submit(count=250, lost_after="never")
    assert len(cluster.running[gone]) == 250
    cluster.disconnect(gone)
    cluster.wait(LOST_MS)
    cluster.decide(RemoveAgent(gone))
    cluster.elect("m2")
    other = cluster.connect("other", an_agent(cpus=300, mem_mib=100_000))
    cluster.wait(5_000)
    assert list(cluster.registry.agents) == [other]
    assert len(cluster.running[other]) == 250
    cluster.connect("gone", an_agent(cpus=300, mem_mib=100_000))
    assert len(cluster.killed) == 250, "it has returned all the same"
    cluster.end(*cluster.running[other])
    assert cluster.state() is JobState.DONE


def test_a_framework_learns_that_its_task_is_gone() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    cluster.framework_subscribes()
    cluster.running_task()
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(LOST_MS)
    cluster.feed(CommandRequested(1, RemoveAgent(AGENT)))
    cluster.wait(1_000)
    task = cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)]
    assert [report.state for report in task.reports][-1] is TaskState.GONE_BY_OPERATOR
    assert AGENT not in cluster.registry.agents


def test_a_framework_learns_why_its_task_is_gone() -> None:
    cluster = a_cluster_with_agent_and_framework()
    executor = ExecutorInfo(ExecutorId("x"), command=CommandInfo("serve"))
    cluster.running_task(replace(a_task(), command=NO_COMMAND, executor=executor))
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(LOST_MS)
    task = cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)]
    command = report_task_removed(cluster.leader.state, task, cluster.now_ms).entry.command
    assert isinstance(command, MarkTaskGone)
    assert (command.update.reason, command.update.executor_id) == (
        StatusReason.AGENT_REMOVED_BY_OPERATOR,
        "x",
    )
