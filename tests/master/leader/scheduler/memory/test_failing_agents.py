"""The agents on which every instance of a job fails."""

from collections.abc import Container

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import AGENT
from tests.harness.leader.stepped_cluster import with_agents
from trimast.master.leader.scheduler.memory.failing_agents import FAILURES_MAX, FailingAgents
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import InstanceId
from trimast.model.task_lifecycle import TaskState

JOB = JobName("job")


def test_one_success_shows_that_the_agents_are_at_fault_and_not_the_job() -> None:
    failing = FailingAgents(faulty_jobs={JOB})
    for _ in range(FAILURES_MAX):
        failing.record_failure(JOB, AGENT, 0)
    assert not failing.of(JOB)
    failing.record_success(JOB, AgentId("healthy"), 0)
    assert list(failing.of(JOB)) == [AGENT]


def test_a_forgotten_job_leaves_nothing() -> None:
    failing = FailingAgents(faulty_jobs={JOB})
    failing.record_failure(JOB, AGENT, 0)
    failing.forget(JOB)
    assert failing == FailingAgents()


def beside_a_full_agent(count: int, free_agents: int = 1) -> JobCluster:
    cluster = with_agents(*[2] * (1 + free_agents))
    cluster.submit(name="holder", cpus=2)
    cluster.submit(count=count)
    return cluster


def run_array(cluster: JobCluster, good: Container[int], steps: int, exit_code: int = 1) -> None:
    for _ in range(steps):
        for task_id in [task_id for tasks in cluster.running.values() for task_id in tasks]:
            instance = InstanceId.parse(task_id)
            if instance.job == JOB and instance.number in good:
                cluster.end(task_id, wait_ms=0)
            elif instance.job == JOB:
                cluster.end(task_id, state=TaskState.FAILED, exit_code=exit_code, wait_ms=0)
        cluster.wait(50)


@pytest.mark.parametrize(
    "good",
    [
        range(0),
        range(7, 8),
        range(15, 40),
        range(15),
        range(20, 25),
        range(39, 40),
        range(7, 40, 8),
    ],
    ids=str,
)
def test_bad_instances_do_not_stall_a_healthy_agent(good: range) -> None:
    cluster = beside_a_full_agent(40)
    run_array(cluster, good, steps=40)
    assert (cluster.job().done, cluster.job().number_failed) == (len(good), 40 - len(good))
    assert len(cluster.started) == 41


def test_an_array_that_fails_on_most_agents_is_not_delayed() -> None:
    cluster = beside_a_full_agent(40, free_agents=2)
    run_array(cluster, good=(), steps=40)
    assert cluster.job().number_failed == 40


def test_the_instances_that_probes_have_skipped_survive_a_broken_agent_and_a_failover() -> None:
    cluster = beside_a_full_agent(200)
    run_array(cluster, good=(), steps=1_200, exit_code=127)
    failed = cluster.job().number_failed
    assert failed < 45
    cluster.elect()
    for agent_id in list(cluster.running):
        cluster.connect(agent_id, cluster.registry.agents[agent_id].info)
    run_array(cluster, good=range(200), steps=200)
    assert cluster.job().done == 200 - failed


def test_an_agent_that_breaks_later_is_avoided_while_another_runs_the_array() -> None:
    cluster = with_agents(2, 2)
    cluster.submit(count=100)
    cluster.end(*cluster.running[AGENT])
    for _ in range(100):
        cluster.end(*cluster.running[AGENT], state=TaskState.FAILED, wait_ms=100)
    assert cluster.job().number_failed < 12


def test_an_agent_that_loses_the_program_does_not_consume_the_array_beside_a_full_one() -> None:
    cluster = beside_a_full_agent(200)
    run_array(cluster, good=range(200), steps=1)
    (agent_id,) = cluster.registry.jobs.running_on(JOB)
    for _ in range(50):
        for task_id in list(cluster.running[agent_id]):
            failure = cluster.ended(task_id, TaskState.FAILED, agent_id)
            cluster.report_from(agent_id, replace(failure, exit_code=127))
        cluster.wait(100)
    assert FAILURES_MAX <= cluster.job().number_failed < 12


def test_the_backoff_for_a_missing_program_delays_no_other_job() -> None:
    cluster = beside_a_full_agent(40)
    run_array(cluster, good=(), steps=40, exit_code=127)
    cluster.submit(name="other")
    assert "other.0.0" in cluster.all_running
