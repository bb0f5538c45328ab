"""Rules that must hold where features meet: limits, quotas, updates and preemption."""

import dataclasses
from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import SETTINGS
from trimast.master.leader.effects import RespondToOperator
from trimast.master.leader.scheduler.preemption import OWED_AFTER_MS, PREEMPT_AFTER_MS
from trimast.master.leader.scheduler.reservations import RESERVE_AFTER_MS
from trimast.master.leader.services.replacements import can_move
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import ControlJob, JobAction
from trimast.master.registry.jobs.records import JobState, StopReason
from trimast.master.registry.records import Drain
from trimast.master.views.jobs.explanations import explanation, warnings_about
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

JOB = JobName("job")


def two_agents(*, preempt: bool = False) -> JobCluster:
    cluster = JobCluster(settings=dataclasses.replace(SETTINGS, preempt=preempt))
    for name in ("a1", "a2"):
        cluster.connect(name, an_agent(cpus=4, mem_mib=4096))
    return cluster


def running(cluster: JobCluster, name: str) -> list[str]:
    return [each for each in cluster.all_running if each.startswith(f"{name}.")]


def per_agent(cluster: JobCluster, name: str) -> list[int]:
    return [sum(t.startswith(f"{name}.") for t in tasks) for tasks in cluster.running.values()]


def obey_kills(cluster: JobCluster) -> None:
    cluster.end(*cluster.killed, state=TaskState.KILLED)


def refusal_of(cluster: JobCluster, command: Command) -> str:
    [response] = [e for e in cluster.decide(command) if isinstance(e, RespondToOperator)]
    assert isinstance(response.outcome, Refused)
    return response.outcome.detail


@pytest.mark.parametrize("holds_log", [False, True])
def test_max_per_agent_counts_proposed_starts(holds_log: bool) -> None:
    cluster = two_agents()
    cluster.submit(name="held", count=6, max_per_agent=1, after=[cluster.submit(name="first")])
    cluster.end("first.0.0", wait_ms=0)
    cluster.holds_log = holds_log
    cluster.wait(500)
    cluster.release_log()
    assert per_agent(cluster, "held") == [1, 1]


def test_a_service_is_spread_while_another_role_waits() -> None:
    cluster = two_agents()
    cluster.submit(name="gpu", role="ml", gpus=1)
    cluster.submit(name="busy", role="ml", cpus=4, count=3, gang=True)
    cluster.submit(service=True, count=2)
    assert per_agent(cluster, "job") == [1, 1]


def test_roles_that_wait_together_get_equal_shares() -> None:
    cluster = JobCluster()
    for role in ("a", "b"):
        cluster.submit(name=role, role=role, count=20)
    cluster.connect("large", an_agent(cpus=8, mem_mib=4096))
    cluster.wait(50)
    assert Counter(each[0] for each in cluster.all_running) == {"a": 4, "b": 4}


def test_an_update_beyond_the_quota_stops_nothing() -> None:
    cluster = two_agents()
    cluster.set_role("eng", limit="cpus:2")
    cluster.submit(service=True, role="eng", cpus=1)
    cluster.submit(service=True, role="eng", cpus=3)
    assert "allows only 2" in warnings_about(cluster.leader.state, JOB)[0]
    cluster.wait(30_000)
    assert (cluster.all_running, cluster.killed) == (["job.0.0"], set())
    assert any("allows only 2" in line for line in explanation(cluster.leader.state, cluster.job()))


@pytest.mark.parametrize("action", ["update", "restart", "move"])
def test_no_other_job_takes_the_place_of_a_stopped_service_instance(action: str) -> None:
    cluster = two_agents()
    cluster.submit(service=True, role="web", cpus=4, count=2)
    cluster.submit(name="batch", role="other", count=9)
    if action == "update":
        cluster.submit(service=True, role="web", cpus=4, count=2, command=["new"])
    elif action == "restart":
        cluster.order(JOB, JobAction.RESTART)
    else:
        cluster.decide(StopInstances(JOB, (0,), StopReason.MOVED))
    cluster.wait(2_000)
    obey_kills(cluster)
    assert cluster.all_running == ["job.0.1", "job.1.0"]


def test_a_drain_moves_only_as_many_instances_as_have_room() -> None:
    cluster = two_agents()
    cluster.submit(service=True, cpus=2, count=3, strategy="pack", update={"max_parallel": 3})
    cluster.decide(DrainAgent(AgentId("a1"), Drain(None)))
    cluster.wait(5_000)
    assert len(cluster.killed) == 1


def test_tasks_on_a_draining_agent_do_not_use_up_what_guarantees_leave() -> None:
    cluster = two_agents()
    cluster.set_role("ml", guarantee="cpus:1")
    cluster.submit(name="old", cpus=4)
    cluster.decide(DrainAgent(AgentId("a1"), Drain(None)))
    cluster.submit(cpus=2)
    assert running(cluster, "job") == ["job.0.0"]


@pytest.mark.parametrize("fields", [{"count": 2}, {"count": 2, "gang": True}])
def test_a_job_that_waits_for_its_quota_holds_no_agent(fields: dict[str, Any]) -> None:
    cluster = two_agents()
    cluster.set_role("small", limit="cpus:1")
    cluster.submit(role="small", **fields)
    cluster.submit(name="ops", role="ops", count=2_000)
    for _ in range(RESERVE_AFTER_MS // 15_000 + 3):
        cluster.end(*running(cluster, "ops"), wait_ms=15_000)
        assert len(cluster.all_running) == 8


def test_a_large_job_gets_its_turn_within_a_quota() -> None:
    cluster = two_agents()
    cluster.set_role("eng", limit="cpus:4")
    cluster.submit(name="small", role="eng", count=1_000)
    cluster.submit(role="eng", cpus=4, priority=5)
    for _ in range(RESERVE_AFTER_MS // 10_000 + 6):
        cluster.end(*running(cluster, "small")[:1], wait_ms=10_000)
    assert cluster.all_running == ["job.0.0"]


def test_a_starved_array_gets_room_for_several_instances_at_once() -> None:
    cluster = two_agents()
    cluster.submit(name="small", count=1_000)
    cluster.submit(cpus=2, count=9)
    for _ in range(RESERVE_AFTER_MS // 10_000 + 1):
        cluster.end(cluster.all_running[0], wait_ms=10_000)
    cluster.end(*cluster.all_running)
    assert len(running(cluster, "job")) >= 2


def test_preemption_frees_the_quota_of_a_role() -> None:
    cluster = two_agents(preempt=True)
    cluster.set_role("eng", limit="cpus:2")
    cluster.submit(name="low", role="eng", count=9)
    cluster.submit(role="eng", priority=50)
    cluster.wait(PREEMPT_AFTER_MS + 2_000)
    assert len(cluster.killed) == 1
    obey_kills(cluster)
    assert running(cluster, "job") == ["job.0.0"]


@pytest.mark.parametrize("gang", [False, True])
def test_preemption_makes_room_for_the_whole_job_at_once(gang: bool) -> None:
    cluster = two_agents(preempt=True)
    cluster.submit(name="low", count=50)
    cluster.submit(priority=50, count=6, gang=gang)
    cluster.wait(PREEMPT_AFTER_MS + 2_000)
    assert len(cluster.killed) == 6
    for task_id in sorted(cluster.killed):
        cluster.end(task_id, state=TaskState.KILLED, wait_ms=1_500)
    assert (len(running(cluster, "job")), cluster.killed) == (6, set())


def test_nothing_is_preempted_for_a_gang_that_would_not_fit_anyway() -> None:
    cluster = two_agents(preempt=True)
    cluster.submit(name="high", count=4, priority=50)
    cluster.submit(name="low", count=4)
    cluster.submit(priority=50, count=6, gang=True)
    cluster.wait(2 * PREEMPT_AFTER_MS)
    assert cluster.killed == set()


def test_an_unschedulable_job_neither_idles_nor_disables_a_guarantee() -> None:
    cluster = two_agents(preempt=True)
    cluster.set_role("ml", guarantee="cpus:4")
    cluster.submit(name="typo", role="ml", memory=99_999)
    cluster.submit(name="other", role="ops", count=50)
    assert len(cluster.all_running) == 8
    cluster.submit(role="ml", count=9)
    cluster.wait(OWED_AFTER_MS + 2_000)
    obey_kills(cluster)
    assert len(running(cluster, "job")) == 4


@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ({"role": "eng", "cpus": 3}, "it needs 3 cpus at a time, but the quota of role eng"),
        ({"role": "eng/a", "gang": True, "count": 3}, "it needs 3 cpus at a time"),
        ({"gang": True, "count": 10}, "the agents can run only 8 of its 10 instances"),
    ],
)
def test_a_job_that_can_never_start_gets_a_warning(fields: dict[str, Any], warning: str) -> None:
    cluster = two_agents()
    cluster.set_role("eng", limit="cpus:2")
    assert warnings_about(cluster.leader.state, cluster.submit(**fields))[0].startswith(warning)
    if "role" in fields:
        assert warning in explanation(cluster.leader.state, cluster.job())[1]


def test_a_raised_limit_and_a_new_agent_wake_jobs_at_once() -> None:
    cluster = two_agents()
    cluster.set_role("eng", limit="cpus:1")
    cluster.submit(role="eng", cpus=2)
    cluster.submit(name="large", cpus=8)
    cluster.set_role("eng", limit="cpus:2")
    cluster.connect("a3", an_agent(cpus=8))
    cluster.wait(30)
    assert cluster.all_running == ["job.0.0", "large.0.0"]


def test_every_move_changes_the_agent() -> None:
    cluster = two_agents()
    cluster.submit(service=True)
    for _ in range(4):
        before = per_agent(cluster, "job")
        cluster.decide(StopInstances(JOB, (0,), StopReason.MOVED))
        obey_kills(cluster)
        assert per_agent(cluster, "job") == before[::-1]


def test_a_lowered_max_parallel_applies_to_the_next_instances() -> None:
    cluster = two_agents()
    cluster.submit(count=5_000)
    cluster.end(*cluster.all_running)
    cluster.submit(count=5_000, max_parallel=1)
    for _ in range(3):
        cluster.end(*cluster.all_running)
        assert len(cluster.all_running) == 1


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        (TaskState.DROPPED, StatusReason.AGENT_RESTARTED),
        (TaskState.DROPPED, StatusReason.CONTAINER_LAUNCH_FAILED),
        (TaskState.KILLED, StatusReason.TASK_KILLED_DURING_LAUNCH),
    ],
)
def test_an_instance_that_never_started_has_not_failed(
    state: TaskState, reason: StatusReason
) -> None:
    cluster = JobCluster()
    agent_id = cluster.connect("a1")
    cluster.submit(at_most_once=True)
    for attempt in range(9):
        update = cluster.ended(TaskId(f"job.0.{attempt}"), state, agent_id)
        cluster.report_from(agent_id, replace(update, reason=reason))
        cluster.wait(2_100)
    assert cluster.all_running == ["job.0.9"]


@pytest.mark.parametrize("cause", ["lost", "silent", "drained", "preempted", "cancelled"])
def test_at_most_once_holds_whatever_stops_the_instance(cause: str) -> None:
    cluster = two_agents()
    cluster.submit(at_most_once=True, lost_after="1s")
    if cause == "lost":
        cluster.end("job.0.0", state=TaskState.LOST)
    elif cause == "silent":
        cluster.disconnect(AgentId("a1"))
    elif cause == "cancelled":
        cluster.order(JOB, JobAction.CANCEL)
    else:
        cluster.decide(StopInstances(JOB, (0,), StopReason(cause)))
    obey_kills(cluster)
    cluster.wait(20_000)
    assert "at_most_once" in refusal_of(cluster, ControlJob(JOB, JobAction.RETRY))
    cluster.wait(2_000)
    assert (len(cluster.started), cluster.job().number_failed) == (1, 1)


def test_an_instance_that_may_start_only_once_is_neither_moved_nor_restarted() -> None:
    cluster = two_agents()
    cluster.submit(at_most_once=True)
    for command in (ControlJob(JOB, JobAction.RESTART), StopInstances(JOB, (0,), StopReason.MOVED)):
        assert "at_most_once" in refusal_of(cluster, command)


def a_chain(cluster: JobCluster, length: int) -> None:
    for number in range(length):
        cluster.submit(name=f"s{number}", after=[f"s{number - 1}"] * bool(number))


def test_a_dependent_job_starts_in_the_next_allocation() -> None:
    cluster = two_agents()
    a_chain(cluster, 5)
    for number in range(5):
        assert cluster.all_running == [f"s{number}.0.0"]
        cluster.end(f"s{number}.0.0", wait_ms=5)


def test_a_retry_revives_the_jobs_that_were_cancelled_because_of_the_failure() -> None:
    cluster = two_agents()
    a_chain(cluster, 3)
    cluster.order(cluster.submit(name="unwanted", after=["s0"]), JobAction.CANCEL)
    cluster.end("s0.0.0", state=TaskState.FAILED)
    assert cluster.state("s2") is JobState.CANCELLED
    cluster.order(JobName("s0"), JobAction.RETRY)
    for _ in range(3):
        cluster.end(*cluster.all_running)
    assert (cluster.state("s2"), cluster.state("unwanted")) == (JobState.DONE, JobState.CANCELLED)


def report_healthy(cluster: JobCluster) -> None:
    for task in list(cluster.registry.tasks.values()):
        if task.holds_resources:
            cluster.report_from(task.agent_id, cluster.running_report(task, healthy=True))


@pytest.mark.parametrize("cause", ["rollback", "resubmission"])
def test_a_service_keeps_its_room_until_its_update_is_over(cause: str) -> None:
    cluster = two_agents()
    cluster.submit(service=True, role="web", cpus=4)
    cluster.submit(name="batch", role="other", count=9)
    cluster.submit(service=True, role="web", cpus=4, command=["new"])
    cluster.wait(2_000)
    if cause == "resubmission":
        cluster.submit(service=True, role="web", cpus=4, memory=200)
    obey_kills(cluster)
    if cause == "rollback":
        cluster.end("job.0.1", state=TaskState.FAILED, wait_ms=3_000)
    assert len(running(cluster, "job")) == 1


def test_a_drain_waits_for_the_instance_that_an_update_has_stopped() -> None:
    cluster = two_agents()
    cluster.submit(service=True, count=2)
    report_healthy(cluster)
    cluster.submit(service=True, count=2, command=["new"], update={"surge": "never"})
    cluster.wait(2_000)
    cluster.decide(DrainAgent(AgentId("a2"), Drain(None)))
    cluster.wait(3_000)
    assert cluster.killed == {"job.0.0"}


def test_a_reservation_for_a_starving_job_does_not_keep_a_service_from_restarting() -> None:
    cluster = two_agents()
    cluster.submit(service=True, count=2)
    cluster.submit(name="long", role="x", cpus=3, count=2)
    cluster.submit(name="gang", role="y", cpus=3, count=2, gang=True)
    cluster.wait(RESERVE_AFTER_MS + 5_000)
    cluster.end(*running(cluster, "job"), state=TaskState.FAILED, wait_ms=3_000)
    assert len(running(cluster, "job")) == 2


def test_a_reservation_for_a_starving_job_does_not_outrank_priorities() -> None:
    cluster = two_agents(preempt=True)
    cluster.set_role("eng", limit="cpus:2")
    cluster.submit(name="low", role="eng", count=9)
    cluster.wait(RESERVE_AFTER_MS + 5_000)
    cluster.submit(role="eng", priority=50)
    cluster.wait(PREEMPT_AFTER_MS + 2_000)
    obey_kills(cluster)
    assert running(cluster, "job") == ["job.0.0"]


def test_a_job_that_services_leave_no_room_for_does_not_idle_its_guarantee() -> None:
    cluster = two_agents()
    cluster.set_role("ml", guarantee="cpus:6")
    service = cluster.submit(name="web", service=True, count=2, role="web")
    cluster.submit(role="ml", cpus=4)
    cluster.submit(name="other", role="ops", count=6)
    cluster.wait(OWED_AFTER_MS + 3_000)
    assert len(running(cluster, "other")) == 6
    cluster.order(service, JobAction.CANCEL)
    cluster.end(*cluster.all_running)
    assert cluster.all_running == ["job.0.0"]


def test_a_retry_that_avoids_the_free_agent_does_not_hold_up_new_instances() -> None:
    cluster = two_agents()
    cluster.submit(name="full", cpus=4)
    cluster.submit(count=9, max_parallel=1)
    cluster.end("job.0.0", state=TaskState.LOST)
    assert running(cluster, "job") == ["job.1.0"]


def test_explain_says_that_a_retry_avoids_the_only_free_agent() -> None:
    cluster = two_agents()
    cluster.submit(name="long", cpus=4)
    cluster.submit(retries=1)
    cluster.end("job.0.0", state=TaskState.FAILED, wait_ms=2_000)
    lines = "\n".join(explanation(cluster.leader.state, cluster.job()))
    assert "retries wait for another agent until" in lines
    assert "shortly" not in lines


@pytest.mark.parametrize("is_service", [False, True])
def test_an_instance_moves_only_if_another_agent_can_take_it(is_service: bool) -> None:
    cluster = two_agents()
    cluster.submit(service=is_service, count=2, max_per_agent=1)
    assert not can_move(cluster.leader.state.jobs, cluster.job(), 0)
    cluster.connect("a3")
    assert can_move(cluster.leader.state.jobs, cluster.job(), 0)


@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ({"max_per_agent": 1}, "only 2 of its 3 instances at a time, so the others cannot"),
        ({"role": "eng/a"}, "it needs 3 cpus at a time, but the quota of role eng allows only 2"),
    ],
)
def test_a_service_that_fits_only_in_part_is_warned(fields: dict[str, Any], warning: str) -> None:
    cluster = two_agents()
    cluster.set_role("eng", limit="cpus:2")
    cluster.submit(service=True, count=3, **fields)
    [line] = warnings_about(cluster.leader.state, JOB)
    assert warning in line


def test_a_service_whose_update_is_stalled_counts_with_its_running_version() -> None:
    cluster = two_agents()
    cluster.set_role("ml", guarantee="cpus:6")
    cluster.submit(name="web", service=True, count=2, role="web")
    cluster.submit(name="batch", role="ops", cpus=3, count=2)
    cluster.submit(name="web", service=True, count=2, role="web", cpus=9)
    cluster.submit(role="ml", cpus=3)
    cluster.wait(OWED_AFTER_MS + 3_000)
    cluster.end("batch.0.0")
    assert running(cluster, "job") == ["job.0.0"]


def test_a_dependent_job_competes_for_what_its_dependency_has_freed() -> None:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(name="first", cpus=2)
    cluster.submit(name="low", cpus=2)
    cluster.submit(cpus=2, priority=5, after=["first"])
    cluster.wait(2_000)
    cluster.end("first.0.0")
    assert cluster.all_running == ["job.0.0"]
