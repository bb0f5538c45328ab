"""The leader keeps results on two agents that may see them, or says why it cannot."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.copying_cluster import CopyingCluster
from tests.harness.leader.stored_jobs import mark_fetched
from trimast.master.leader.holders.targets import ABSENCE_TIMEOUTS
from trimast.master.registry.checkpoints.spare_copies import GiveUpCopies
from trimast.master.registry.cluster.agents import DrainAgent, RemoveAgent
from trimast.master.registry.records import Drain
from trimast.master.registry.results.eviction import EvictJobs
from trimast.master.views.cluster.drain import explain_delay, find_evacuating, find_sole_copies
from trimast.master.views.cluster.results import count_given_up, summarize_under_replication
from trimast.master.views.jobs.details import brief_details
from trimast.model.ids import AgentId, TaskId
from trimast.model.jobs.under_replication import Cause
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState

ON_A1 = ["hostname=a1"]


@pytest.fixture
def cluster():
    cluster = CopyingCluster()
    cluster.join("a1", zone="east")
    return cluster


def count_awaited(cluster, agent_id):
    copies = find_sole_copies(cluster.registry, cluster.leader.state, {agent_id})
    return sum(copies.results.values())


def explain_drain(cluster, agent_id):
    copies = find_sole_copies(cluster.registry, cluster.leader.state, {agent_id})
    return explain_delay(cluster.leader.state, agent_id, copies)


def await_repair(cluster):
    return cluster.copy(ABSENCE_TIMEOUTS * cluster.settings.agent_timeout_ms + 5_000)


def test_a_job_waits_for_its_copies_but_its_instances_do_not(cluster):
    cluster.join("a2")
    cluster.compute(count=600, cpus=0.01, memory=1, constraints=ON_A1)
    assert (cluster.job().done, cluster.state()) == (600, "running")
    orders = cluster.copy()
    assert (cluster.state(), cluster.holders(), cluster.cause()) == ("done", {"a1+a2"}, None)
    assert sum(len(order.results) for order in orders) == 600
    assert len(orders) < 10


def test_only_instances_that_have_written_something_are_copied(cluster):
    cluster.join("a2")
    cluster.submit(count=2, constraints=ON_A1)
    silent = cluster.ended(TaskId("job.0.0"), TaskState.FINISHED, AgentId("a1"))
    cluster.report_from(AgentId("a1"), replace(silent, summary=RunSummary(is_silent=True)))
    cluster.end("job.1.0")
    assert [result.number for order in cluster.copy() for result in order.results] == [1]
    assert (cluster.state(), cluster.holders(), cluster.cause()) == ("done", {"a1+a2"}, None)


def test_a_single_agent_finishes_at_once_and_the_copy_follows(cluster):
    cluster.compute()
    assert cluster.state() == "done"
    cluster.copy()
    assert cluster.cause() is Cause.NO_TARGET
    cluster.join("a2")
    cluster.copy()
    assert (cluster.holders(), cluster.cause()) == ({"a1+a2"}, None)


def test_the_copy_goes_to_another_zone(cluster):
    for name in ("a2", "a3", "a5"):
        cluster.join(name, zone="east")
    cluster.join("a4", zone="west")
    cluster.compute(constraints=ON_A1)
    cluster.copy()
    assert cluster.holders() == {"a1+a4"}


@pytest.mark.parametrize("constraint", ["zone=east", "zone!=west", "hostname!=a2"])
@pytest.mark.parametrize("is_evicted", [False, True])
def test_a_constraint_binds_the_copy(cluster, constraint, is_evicted):
    cluster.join("a2", zone="west")
    cluster.compute(constraints=[constraint])
    cluster.copy()
    if is_evicted:
        cluster.decide(EvictJobs((("job", cluster.job().index),), from_past=False))
        assert "job" in cluster.registry.jobs.past
    assert not cluster.copy()
    assert cluster.cause() is Cause.NO_TARGET
    cluster.join("a3", zone="east")
    cluster.copy()
    assert cluster.holders() == {"a1+a3"}


def test_a_job_ends_with_one_copy_if_copies_fail_and_says_why(cluster):
    cluster.join("a2")
    cluster.compute(constraints=ON_A1)
    cluster.copy(error="the disk is full")
    assert (cluster.state(), cluster.holders()) == ("done", {"a1"})
    assert (
        cluster.leader.state.transfers.find_under_replication("job").error
        == "on a2: the disk is full"
    )
    cluster.copy(120_000)
    assert (cluster.holders(), cluster.cause()) == ({"a1+a2"}, None)


def test_a_result_whose_agent_dies_before_the_copy_is_computed_again(cluster):
    cluster.join("a2")
    cluster.compute(retries=0)
    [first] = cluster.holders()
    cluster.kill(first)
    cluster.copy(cluster.job().info.policy.lost_after_ms, error="connection refused")
    assert cluster.all_running == ["job.0.1"]
    cluster.end("job.0.1")
    cluster.copy()
    assert cluster.state() == "done"
    assert first not in cluster.holders()


def test_a_job_that_runs_at_most_once_is_not_computed_again(cluster):
    cluster.join("a2")
    cluster.compute(at_most_once=True)
    cluster.kill(*cluster.holders())
    cluster.copy(300_000, error="connection refused")
    assert (cluster.state(), len(cluster.started)) == ("done", 1)
    assert cluster.cause() is Cause.UNREACHABLE


@pytest.fixture
def copied(cluster):
    """A finished job on a1 and a2, and a third agent."""
    cluster.join("a2")
    cluster.compute(count=2, constraints=ON_A1)
    cluster.copy()
    cluster.join("a3")
    return cluster


def test_an_absent_holder_is_awaited_and_then_replaced(copied):
    copied.kill("a1")
    assert not copied.copy()
    assert copied.cause() is Cause.HOLDER_ABSENT
    await_repair(copied)
    assert (copied.holders(), copied.cause()) == ({"a1+a2+a3"}, None)


def test_a_new_leader_repairs_too(copied):
    copied.kill("a1")
    copied.fail_over()
    copied.join("a2")
    copied.join("a3")
    await_repair(copied)
    assert copied.holders() == {"a1+a2+a3"}


def test_fetched_results_are_not_repaired(copied):
    mark_fetched(copied, "job")
    copied.kill("a1")
    assert not await_repair(copied)
    assert copied.cause() is None


def test_a_removed_holder_is_replaced_at_once(copied):
    copied.kill("a1")
    copied.decide(RemoveAgent("a1"))
    copied.copy()
    assert copied.holders() == {"a2+a3"}


def test_results_on_a_removed_agent_are_lost_and_no_longer_awaited(cluster):
    cluster.compute(count=2)
    cluster.copy(15_000)
    cluster.kill("a1")
    cluster.copy()
    state = cluster.leader.state

    def read_note():
        return brief_details(state, cluster.job(), 0).scarcity_note

    def list_causes():
        return [row.cause for row in summarize_under_replication(state, count_given_up(state))]

    assert read_note().startswith("2 results cannot be read: every holder is absent")
    assert (list_causes(), count_given_up(state)) == ([Cause.UNREACHABLE], {})
    cluster.decide(RemoveAgent("a1"))
    assert (list_causes(), count_given_up(state)) == ([], {"job": 2})
    cluster.copy()
    assert read_note().startswith("2 results lost: every holder was removed")
    assert list_causes() == []


def test_a_drain_waits_only_for_results_that_no_staying_agent_has(copied):
    copied.decide(DrainAgent("a1", Drain(None)))
    assert not copied.copy()
    assert count_awaited(copied, "a1") == 0
    copied.decide(DrainAgent("a2", Drain(None)))
    assert count_awaited(copied, "a2") == 2
    copied.copy()
    assert copied.holders() == {"a1+a2+a3"}
    assert count_awaited(copied, "a2") == 0


def test_a_copy_waits_until_its_target_is_upgraded(cluster):
    cluster.join("a2")
    cluster.leader.state.agents.link_of["a2"].is_outdated = True
    cluster.compute(constraints=ON_A1)
    assert not cluster.copy()
    assert (cluster.state(), cluster.cause()) == ("done", Cause.NO_TARGET)
    cluster.join("a2")
    await_repair(cluster)
    assert cluster.holders() == {"a1+a2"}


def test_stored_results_get_no_copy(cluster):
    cluster.join("a2")
    cluster.submit(results="s3://bucket")
    cluster.end_stored(*cluster.all_running)
    assert cluster.registry.jobs.finished
    assert not cluster.copy()


def test_the_run_of_a_cron_job_gets_a_copy(cluster):
    cluster.join("a2")
    cluster.submit(cron="* * * * *")
    cluster.wait(61_000)
    cluster.end(*cluster.all_running)
    assert len(cluster.copy()) == 1
    assert cluster.registry.jobs.finished


def test_only_the_last_failed_attempt_gets_a_copy(cluster):
    cluster.join("a2")
    cluster.submit(retries=1, constraints=ON_A1)
    cluster.end("job.0.0", state=TaskState.FAILED, exit_code=1)
    assert not cluster.copy()
    cluster.end("job.0.1", state=TaskState.FAILED, exit_code=1)
    assert cluster.state() == "running"
    assert [result.attempt for order in cluster.copy() for result in order.results] == [1]
    assert cluster.state() == "failed"


def test_a_holder_may_give_up_its_copy_unless_it_is_the_last(cluster):
    cluster.join("a2")
    cluster.compute(constraints=ON_A1)
    cluster.copy()
    for agent_id, other in (("a2", "a1"), ("a1", "a2")):
        cluster.decide(GiveUpCopies(agent_id, "job", cluster.job().index, (other,), ((0, 0),)))
        assert cluster.holders() == {"a1"}


def test_an_agent_has_no_say_on_results_that_it_was_not_asked_to_copy(cluster):
    cluster.join("a2")
    cluster.join("a3")
    cluster.compute(constraints=ON_A1)
    cluster.wait(1_000)
    [(link_id, order)] = cluster.copies
    cluster.copies = [(cluster._link_of("a1"), order), (link_id, replace(order, number=99))]
    cluster.copy()
    assert (cluster.state(), cluster.holders()) == ("running", {"a1"})


def test_a_pool_releases_a_machine_whose_results_are_copied(cluster):
    cluster.set_pool(idle="1s")
    cluster.submit(cpus=4)
    [machine] = cluster.deliver()
    cluster.end(*cluster.all_running)
    cluster.wait(5_000)
    assert not cluster.registry.pool_machines[machine].stage.is_leaving
    cluster.copy(15_000)
    assert cluster.state() == "done"
    assert cluster.registry.pool_machines[machine].stage.is_leaving


def test_a_drain_does_not_wait_for_fetched_results(cluster):
    cluster.compute()
    assert count_awaited(cluster, "a1") == 1
    mark_fetched(cluster, "job")
    assert count_awaited(cluster, "a1") == 0


def test_a_drain_waits_after_a_full_agent_has_refused_the_copy(cluster):
    cluster.join("a2")
    cluster.compute(constraints=ON_A1)
    cluster.copy(error="the disk is full")
    cluster.decide(DrainAgent("a1", Drain(None)))
    assert count_awaited(cluster, "a1") == 1
    assert explain_drain(cluster, "a1").endswith("(on a2: the disk is full)")
    assert find_evacuating(cluster.leader.state) == {"a1"}
    cluster.copy(120_000)
    assert (count_awaited(cluster, "a1"), explain_drain(cluster, "a1")) == (0, "")
    assert not find_evacuating(cluster.leader.state)


def test_a_drain_waits_while_no_agent_can_take_a_copy_or_the_holder_is_away(cluster):
    cluster.compute()
    cluster.decide(DrainAgent("a1", Drain(None)))
    cluster.copy()
    assert explain_drain(cluster, "a1") == "no other eligible agent is available"
    cluster.kill("a1")
    assert count_awaited(cluster, "a1") == 1
    assert explain_drain(cluster, "a1").startswith("a1 is not connected")


def test_a_drain_does_not_rely_on_a_holder_that_has_just_died(copied):
    copied.disconnect("a2")
    copied.decide(DrainAgent("a1", Drain(None)))
    assert count_awaited(copied, "a1") == 2
    copied.copy(copied.settings.agent_timeout_ms + 5_000)
    assert (copied.holders(), count_awaited(copied, "a1")) == ({"a1+a2+a3"}, 0)
