"""An attempt that was given up goes on when its agent returns, if no replacement has worked."""

import pytest

from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.stored_jobs import StoreCluster
from tests.harness.leader.training import A1, A2, Training
from trimast.master.registry.frameworks.tasks import RequestKill
from trimast.master.registry.job_commands.submission import JobAction
from trimast.master.registry.services.readiness import serving_task
from trimast.master.views.jobs.attempts import attempt_rows
from trimast.model.ids import JOBS
from trimast.model.task_lifecycle import TaskState

SERVICE = {"service": True}
BATCH = {"retries": 20}


def fail_replacements(cluster, times=5):
    """Let this many attempts on a2 fail, and leave the instance in its backoff."""
    for _ in range(times):
        while not cluster.running[A2]:
            cluster.wait(1_000)
        cluster.end(*cluster.running[A2], state=TaskState.FAILED)


def cut_off(failures=5, **fields):
    """Return a cluster in which `job.0.0` runs on the absent agent a1."""
    cluster = StoreCluster()
    cluster.connect(A1, an_agent(cpus=1))
    cluster.submit(**fields)
    cluster.run("job.0.0")
    cluster.connect(A2, an_agent(cpus=1))
    cluster.wait(2_000)
    cluster.disconnect(A1)
    fail_replacements(cluster, failures)
    return cluster


def reconnect(cluster):
    cluster.connect(A1, an_agent(cpus=1))
    cluster.wait(100)


def list_attempts(cluster):
    return [row.attempt for row in attempt_rows(cluster.registry, cluster.job(), range(1))]


@pytest.mark.parametrize("has_failover", [False, True])
@pytest.mark.parametrize("fields", [SERVICE, BATCH])
def test_a_working_attempt_is_adopted_after_its_replacements_have_failed(fields, has_failover):
    cluster = cut_off(**fields)
    if has_failover:
        cluster.fail_over()
        cluster.connect(A2, an_agent(cpus=1))
    reconnect(cluster)
    assert serving_task(cluster.registry, "job", 0).info.task_id == "job.0.0"
    assert list_attempts(cluster) == [1, 2, 3, 4, 5]
    cluster.wait(400_000)
    assert (cluster.all_running, cluster.killed) == (["job.0.0"], set())


def test_the_result_of_an_adopted_attempt_counts():
    cluster = cut_off(**BATCH)
    reconnect(cluster)
    cluster.end("job.0.0")
    assert cluster.job().done == 1
    assert cluster.registry.jobs.attempts.latest("job", 0).attempt == 0
    assert list_attempts(cluster) == [0, 1, 2, 3, 4, 5]


@pytest.mark.parametrize("fields", [SERVICE, BATCH])
def test_no_attempt_number_is_used_twice(fields):
    cluster = cut_off(**fields)
    reconnect(cluster)
    cluster.end("job.0.0", state=TaskState.FAILED, wait_ms=5_000)
    assert cluster.all_running == ["job.0.6"]


def test_an_attempt_whose_replacement_never_started_is_not_listed_as_lost():
    cluster = cut_off(failures=0, **SERVICE)
    while not cluster.running[A2]:
        cluster.wait(1_000)
    cluster.order("job", JobAction.HOLD)
    cluster.report_from(A2, cluster.ended("job.0.1", TaskState.DROPPED, A2))
    reconnect(cluster)
    assert not cluster.killed
    assert 0 not in list_attempts(cluster)


def test_no_kill_is_sent_through_the_link_of_an_agent_that_hangs():
    cluster = cut_off(failures=0, **SERVICE)
    cluster.wait(60_000)
    assert not cluster.registry.tasks[JOBS, "job.0.0"].is_kill_due
    reconnect(cluster)
    assert cluster.killed == {"job.0.0"}  # Its replacement runs.


@pytest.mark.parametrize("change", ["cancel", "restart", "update", "kill"])
def test_an_attempt_that_is_no_longer_wanted_is_killed(change):
    cluster = cut_off(**SERVICE)
    if change == "update":
        cluster.submit(**SERVICE, memory=77)
        cluster.wait(2_000)
    elif change == "kill":
        cluster.decide(RequestKill(JOBS, "job.0.0", None))
    else:
        cluster.order("job", JobAction(change))
    reconnect(cluster)
    assert "job.0.0" in cluster.killed


def test_a_job_that_has_failed_adopts_nothing_after_a_retry():
    cluster = cut_off(failures=1, retries=0)
    cluster.order("job", JobAction.RETRY)
    cluster.order("job", JobAction.HOLD)
    reconnect(cluster)
    assert "job.0.0" in cluster.killed


@pytest.mark.parametrize("fields", [{"gang": True}, {"cwd": "/shared"}])
def test_gangs_and_leases_keep_their_rules(fields):
    cluster = cut_off(**BATCH, **fields)
    reconnect(cluster)
    assert "job.0.0" in cluster.killed


def test_the_checkpoint_of_an_adopted_attempt_supersedes_those_of_its_replacements():
    training = Training(A1, retries=20)
    training.connect(A2)
    training.disconnect(A1)
    training.work(5)
    training.exit("job.0.1")
    training.connect(A1)
    training.work(3)
    assert training.all_running == ["job.0.0"]
    training.exit("job.0.0")
    training.work(5)
    assert training.plan_of("job.0.2").resume.id.attempt == 0


@pytest.mark.parametrize("is_quota_taken", [False, True])
def test_an_adoption_stays_within_the_quota(is_quota_taken):
    cluster = cut_off(**SERVICE, role="eng")
    cluster.set_role("eng", limit="cpus:1")
    if is_quota_taken:
        cluster.submit(name="other", role="eng")
        assert "other.0.0" in cluster.running[A2]
    reconnect(cluster)
    assert ("job.0.0" in cluster.killed) == is_quota_taken
