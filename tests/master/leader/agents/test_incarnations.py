"""A launch reaches only one incarnation, and the tasks of earlier ones end."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.fleet_cluster import FIRST, REBOOTED, FleetCluster, with_job
from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, a_report, orders_in
from trimast.master.leader.effects import CloseAgentLink
from trimast.master.registry.cluster.agents import UpdateAgent
from trimast.master.registry.jobs.attempts import EndReason
from trimast.master.views.jobs.explanations import explanation
from trimast.model.agent import NO_INCARNATION, Incarnation
from trimast.model.agent_link import AgentRejected, Pong, RunTask, Welcome
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState


@pytest.mark.parametrize(("incarnation", "resent"), [(FIRST, 1), (REBOOTED, 0)])
def test_a_launch_is_repeated_only_for_the_same_incarnation(
    incarnation: Incarnation, resent: int
) -> None:
    cluster = with_job(at_most_once=True)
    cluster.running[AGENT].clear()
    effects = cluster.reconnect(incarnation) + cluster.wait(100)
    assert len(orders_in(effects, RunTask)) == resent


def test_the_barrier_survives_a_failover_and_another_admission() -> None:
    cluster = with_job(at_most_once=True)
    cluster.reconnect(REBOOTED)
    cluster.submit(name="later")
    cluster.running[AGENT].clear()
    cluster.elect()
    cluster.hello(REBOOTED, replace(AGENT_INFO, version="next"))
    assert cluster.all_running == ["later.0.0"]
    assert cluster.latest_attempt().reason is EndReason.MACHINE_RESTARTED


def test_the_boot_id_is_the_incarnation_of_an_old_agent() -> None:
    cluster = with_job()
    cluster.running[AGENT].clear()
    effects = cluster.reconnect(NO_INCARNATION, replace(AGENT_INFO, boot_id="boot-2"))
    assert not orders_in(effects, RunTask)


def test_a_link_is_closed_if_another_incarnation_is_admitted_after_its_welcome() -> None:
    cluster = with_job()
    cluster.holds_log = True
    cluster.reconnect(REBOOTED)
    assert orders_in(cluster.reconnect(FIRST), Welcome)
    cluster.release_log()
    assert AGENT not in cluster.leader.state.agents.link_of


def test_an_earlier_incarnation_cannot_change_the_record() -> None:
    cluster = with_job()
    cluster.reconnect(REBOOTED)
    before = cluster.record()
    cluster.decide(UpdateAgent(AGENT, AGENT_INFO, FIRST, is_stopping=True))
    assert cluster.record() == before


def test_an_old_disk_ends_a_task_with_a_used_sequence_number() -> None:
    cluster = with_job()
    [task] = cluster.registry.tasks.values()
    cluster.report_from(AGENT, cluster.running_report(task))
    cluster.reconnect(REBOOTED)
    cluster.lose(sequence=1)
    assert cluster.latest_attempt().reason is EndReason.MACHINE_RESTARTED


def test_a_framework_learns_that_its_task_is_gone_with_the_machine() -> None:
    cluster = FleetCluster()
    cluster.hello()
    cluster.framework_subscribes()
    lost = a_report(TaskState.LOST, 2, fence=cluster.running_task())
    cluster.report(replace(lost, reason=StatusReason.AGENT_RESTARTED))
    [task] = cluster.registry.tasks.values()
    assert task.state is TaskState.GONE


def test_a_shrunk_machine_reports_its_dead_tasks_and_then_registers_its_size() -> None:
    cluster = with_job(memory=1024)
    smaller = replace(AGENT_INFO, resources=an_agent(mem_mib=1022).resources)
    assert orders_in(cluster.reconnect(REBOOTED, smaller), Welcome)
    cluster.elect()
    assert orders_in(cluster.hello(REBOOTED, smaller), Welcome)
    assert cluster.feed(Pong(cluster.current_link)) == []
    cluster.lose()
    cluster.submit(name="small")
    assert cluster.all_running == []
    assert "with fewer resources" in explanation(cluster.leader.state, cluster.job("small"))[1]
    [closed] = cluster.feed(Pong(cluster.current_link))
    assert isinstance(closed, CloseAgentLink)
    cluster.reconnect(REBOOTED, smaller)
    cluster.wait(1_100)
    assert cluster.record().info == smaller
    assert cluster.all_running == ["small.0.0"]


def test_an_agent_cannot_shrink_below_tasks_that_still_run() -> None:
    cluster = with_job(memory=1024)
    assert orders_in(cluster.reconnect(FIRST, an_agent(mem_mib=1022)), AgentRejected)
