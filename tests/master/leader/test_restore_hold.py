"""After a restore, nothing is repeated or killed until the hold is released."""

from collections.abc import Iterator
from random import Random

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    orders_in,
)
from tests.harness.leader.monitors import shorten_delays
from tests.harness.leader.random_cluster import RandomRun, RandomServiceRun, RandomVolumeRun
from tests.simulation.seeds import with_long
from trimast.master.leader import events as ev
from trimast.master.leader.agents.restore_hold import must_postpone_loss, resolve_differences
from trimast.master.leader.effects import SendUpdate
from trimast.master.leader.frameworks.reconciliation import may_run_unknown
from trimast.master.registry.apply import apply
from trimast.master.registry.cluster.backups import ReleaseHold
from trimast.master.registry.cluster.restore import begin_restored_cluster, hold_work
from trimast.master.registry.job_commands.submission import JobAction
from trimast.master.registry.jobs.records import JobState
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.services.addresses import address_of
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.master.views.cluster.restore_hold import (
    hold_rows,
    validate_job_release,
    validate_release,
)
from trimast.master.views.jobs.explanations import explanation
from trimast.model.agent import HeldTask, ServiceTask
from trimast.model.agent_link import Inventory, KillTask, LinkId
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.model.task_lifecycle import TaskState

BASE_INDEX = 1_000_000


def back_up(cluster: LedCluster, restored_at_s: int = 5_000) -> RegistryState:
    """Return the registry that a restore of a backup of this moment would have."""
    snapshot = begin_restored_cluster(capture(cluster.registry), restored_at_s * 1000)
    decoder = SnapshotDecoder()
    for chunk in snapshot_chunks(hold_work(snapshot, backup_at_ms=1, base_index=BASE_INDEX)):
        decoder.take(chunk)
    return decoder.state


def restore(backup: RegistryState, lost: JobCluster) -> JobCluster:
    return JobCluster(registry=backup, index=BASE_INDEX, running=lost.running)


def release(cluster: LedCluster) -> list[object]:
    command = ReleaseHold(tuple(cluster.registry.jobs.records), is_last=True)
    return [*cluster.feed(ev.CommandRequested(9, command)), *cluster.wait(2_000)]


def listed(cluster: LedCluster) -> list[tuple[str, str]]:
    return [(row.action, row.name) for row in hold_rows(cluster.leader.state)]


def test_newer_work_is_listed_and_untouched_through_a_failover_until_the_release() -> None:
    lost = JobCluster()
    lost.connect("a1")
    lost.submit(count=3, max_parallel=1)
    backup = back_up(lost)
    lost.end("job.0.0")
    cluster = restore(backup, lost)
    for _ in range(2):
        cluster.connect("a1")
        cluster.wait(5_000)
        assert listed(cluster) == [("kill", "job.1.0"), ("rerun", "job")]
        assert (cluster.killed, cluster.started) == (set(), [])
        cluster.elect("m2")
    cluster.connect("a1")
    assert "trimast hold list" in explanation(cluster.leader.state, cluster.job())[1]
    release(cluster)
    assert cluster.killed == {"job.1.0"}
    assert [run.task.task_id for run in cluster.started] == ["job.0.5000"]


def test_a_job_that_is_cancelled_during_the_hold_does_not_run_again() -> None:
    lost = JobCluster()
    lost.connect("a1")
    name = lost.submit()
    backup = back_up(lost)
    lost.end("job.0.0")
    cluster = restore(backup, lost)
    cluster.connect("a1")
    cluster.order(name, JobAction.CANCEL)
    assert listed(cluster) == []
    release(cluster)
    assert (cluster.state(), cluster.started) == (JobState.CANCELLED, [])


def test_a_job_that_must_not_run_again_is_listed() -> None:
    lost = JobCluster()
    lost.connect("a1")
    lost.submit(at_most_once=True)
    backup = back_up(lost)
    lost.end("job.0.0")
    cluster = restore(backup, lost)
    cluster.connect("a1")
    cluster.wait(5_000)
    assert listed(cluster) == [("none", "job")]
    release(cluster)
    assert cluster.started == []


def test_new_jobs_run_with_attempts_that_no_earlier_restore_has_used() -> None:
    lost = JobCluster()
    lost.connect("a1")
    backups = [back_up(lost, 5_000), back_up(lost, 5_060)]
    lost.submit()
    epochs = []
    for backup in backups:
        cluster = restore(backup, lost)
        cluster.connect("a1", an_agent(cpus=8))
        cluster.submit()
        epochs.append(cluster.registry.epoch)
    assert lost.all_running == ["job.0.0", "job.0.5000", "job.0.5060"]
    assert epochs[1] > epochs[0] + 60


def test_a_retry_after_a_restore_repeats_no_attempt() -> None:
    lost = JobCluster()
    lost.connect("a1")
    name = lost.submit(retries=0)
    lost.end("job.0.0", state=TaskState.FAILED)
    cluster = restore(back_up(lost), lost)
    cluster.connect("a1")
    cluster.order(name, JobAction.RETRY)
    assert cluster.all_running == ["job.0.5000"]


def test_the_tasks_of_an_agent_that_returns_late_are_not_replaced() -> None:
    lost = JobCluster()
    lost.connect("a1")
    lost.submit(service=True)
    cluster = restore(back_up(lost), lost)
    cluster.connect("a2")
    cluster.wait(200_000)
    assert listed(cluster) == [("resume", "job"), ("replace", "a1")]
    cluster.connect("a1")
    release(cluster)
    assert (cluster.killed, cluster.started) == (set(), [])


def test_a_gang_is_not_stopped_for_an_instance_that_has_finished_since() -> None:
    lost = JobCluster()
    lost.connect("a1")
    lost.submit(count=2, gang=True)
    backup = back_up(lost)
    lost.end("job.0.0")
    cluster = restore(backup, lost)
    cluster.connect("a1")
    assert (listed(cluster), cluster.killed) == ([("rerun", "job")], set())
    release(cluster)
    assert cluster.killed == {"job.1.0"}


def test_an_unknown_task_that_finishes_leaves_the_list() -> None:
    lost = JobCluster()
    lost.connect("a1")
    backup = back_up(lost)
    lost.submit()
    cluster = restore(backup, lost)
    cluster.connect("a1")
    cluster.end("job.0.0")
    assert listed(cluster) == []


def test_a_cron_job_waits_and_a_job_that_its_owner_held_stays_held() -> None:
    lost = JobCluster()
    lost.submit(name="nightly", cron="* * * * *")
    lost.order(lost.submit(), JobAction.HOLD)
    cluster = restore(back_up(lost), lost)
    cluster.wait(130_000)
    assert listed(cluster) == [("resume", "nightly")]
    release(cluster)
    assert list(cluster.registry.jobs.records) == [JobName("nightly"), JobName("job")]
    assert (cluster.job("nightly").held, cluster.job().held) == ("", "by an operator")


def test_a_framework_learns_of_no_loss_and_keeps_its_tasks_until_the_release() -> None:
    lost = a_cluster_with_agent_and_framework()
    lost.registry.add_task(TaskRecord(FRAMEWORK, a_task(), 4, 7, TaskState.RUNNING, sequence=1))
    cluster = LedCluster(registry=back_up(lost), index=BASE_INDEX)
    cluster.wait(200_000)
    assert FRAMEWORK in cluster.registry.frameworks
    newer = (HeldTask(FRAMEWORK, TaskId("newer"), 90),)
    cluster.agent_connects(AGENT, holding=newer)
    assert not orders_in(cluster.feed(Inventory(LINK, newer)), KillTask)
    cluster.framework_subscribes(FRAMEWORK)
    asked = ev.ReconciliationRequested(STREAM, ((TaskId("newer"), AGENT),))
    assert not any(isinstance(each, SendUpdate) for each in cluster.feed(asked))
    assert listed(cluster) == [("kill", "newer"), ("rerun", TASK)]
    release(cluster)
    assert cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].state.is_terminal


def a_restored_cluster_with_an_unknown_task() -> LedCluster:
    cluster = LedCluster(registry=back_up(a_cluster_with_agent_and_framework()), index=BASE_INDEX)
    newer = (HeldTask(FRAMEWORK, TASK, 90),)
    cluster.agent_connects(holding=newer)
    cluster.feed(Inventory(LINK, newer))
    return cluster


@pytest.mark.parametrize(
    ("task_id", "agent_id", "may_run"),
    [
        (TASK, None, True),
        (TASK, AGENT, True),
        ("other", None, False),
        ("other", AGENT, False),
        ("other", "absent", True),
    ],
)
def test_an_unknown_task_may_run_where_it_is_listed_or_the_agent_is_absent(
    task_id: TaskId, agent_id: AgentId | None, may_run: bool
) -> None:
    state = a_restored_cluster_with_an_unknown_task().leader.state
    assert may_run_unknown(state, TaskKey(FRAMEWORK, task_id), agent_id) is may_run


@pytest.mark.parametrize(("state", "fence"), [(TaskState.RUNNING, 90), (TaskState.FINISHED, 89)])
def test_an_unknown_task_stays_listed_until_its_own_launch_ends(
    state: TaskState, fence: int
) -> None:
    cluster = a_restored_cluster_with_an_unknown_task()
    cluster.report(a_report(state, 1, fence=fence))
    assert listed(cluster) == [("kill", TASK)]


def test_a_release_promptly_kills_the_unknown_tasks_of_every_agent() -> None:
    cluster = a_restored_cluster_with_an_unknown_task()
    newer = (HeldTask(FRAMEWORK, TaskId("other"), 91),)
    cluster.agent_connects(AgentId("a2"), link_id=LinkId(2), holding=newer)
    cluster.feed(Inventory(LinkId(2), newer))
    cluster.feed(ev.CommandRequested(9, ReleaseHold((), is_last=True)))
    assert len(orders_in(cluster.wait(100), KillTask)) == 2


def test_a_missing_task_that_was_forgotten_or_launched_again_is_not_reported() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    state = cluster.leader.state
    keys = [TaskKey(FRAMEWORK, TASK), TaskKey(FRAMEWORK, TaskId("forgotten"))]
    state.agents.link_of[AGENT].missing_tasks = dict.fromkeys(keys, fence - 1)
    assert resolve_differences(state, cluster.now_ms) == []


@pytest.mark.parametrize(
    ("is_gang", "is_killed", "is_postponed"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_the_loss_of_an_instance_is_postponed_only_for_a_gang_that_should_run(
    is_gang: bool, is_killed: bool, is_postponed: bool
) -> None:
    lost = JobCluster()
    lost.connect("a1")
    name = lost.submit(count=2, gang=is_gang)
    if is_killed:
        lost.order(name, JobAction.CANCEL)
    cluster = restore(back_up(lost), lost)
    task = cluster.registry.task_of_instance(name, 0)
    assert must_postpone_loss(cluster.leader.state.registry, task) is is_postponed


def test_a_service_keeps_the_address_of_a_newer_task_while_that_is_ready() -> None:
    lost = JobCluster()
    info = an_agent(ports=(31_000, 31_009))
    lost.connect(AGENT, info)
    lost.submit(name="web", service=True, ports=1)
    cluster = LedCluster(registry=back_up(lost), index=BASE_INDEX)
    newer = HeldTask(JOBS, TaskId("web.0.1"), 99)
    cluster.agent_connects(info=info, holding=[newer])
    service = ServiceTask(newer.task_id, (31_005,), is_checked=True, is_ready=True)
    cluster.feed(Inventory(LINK, (newer,), (service,)))

    def has_address() -> bool:
        address = address_of(cluster.registry, JobName("web"), 0)
        return address is not None and address.ports == service.ports

    assert has_address()
    running = a_report(TaskState.RUNNING, 2, fence=99, task_id=newer.task_id, framework_id=JOBS)
    for is_healthy in (False, True):
        cluster.report(replace(running, healthy=is_healthy))
        assert has_address() is is_healthy
    release(cluster)
    assert not has_address()


def test_a_release_waits_for_agents_that_may_have_newer_volumes() -> None:
    lost = JobCluster()
    lost.connect("a1")
    assert validate_release(restore(back_up(lost), lost).leader.state) is None
    lost.submit(volumes=["db:data"])
    cluster = restore(back_up(lost), lost)
    assert "such as a1" in str(validate_release(cluster.leader.state))
    cluster.connect("a1")
    assert validate_release(cluster.leader.state) is None


def test_the_release_of_one_job_waits_only_if_it_lacks_a_volume() -> None:
    lost = JobCluster()
    lost.connect("a1")
    lost.submit(name="plain")
    lost.submit(name="db", volumes=["db:data"], cpus=1000)  # It is too large to start.
    cluster = restore(back_up(lost), lost)
    state = cluster.leader.state
    database = cluster.job(JobName("db"))
    assert validate_job_release(state, cluster.job(JobName("plain"))) is None
    assert "such as a1" in str(validate_job_release(state, database))
    cluster.connect("a1")
    assert validate_job_release(state, database) is None


def test_a_new_job_gets_no_empty_volume_while_an_absent_agent_may_have_its_data() -> None:
    lost = JobCluster()
    lost.connect("a1")
    lost.connect("a2")
    cluster = restore(back_up(lost), lost)
    cluster.connect("a1")
    cluster.submit(name="db", volumes=["db:data"])
    cluster.wait(2_000)
    assert not cluster.registry.job_volumes
    assert "an absent agent" in str(explanation(cluster.leader.state, cluster.job(JobName("db"))))
    # This agent has a link, but its registration is incomplete without its inventory.
    cluster.agent_connects(AgentId("a2"), holding=[HeldTask(JOBS, TaskId("db.0.0"), 99)])
    assert "an absent agent" in str(explanation(cluster.leader.state, cluster.job(JobName("db"))))
    cluster.connect("a2")
    cluster.wait(2_000)
    assert cluster.registry.job_volumes


def test_instances_that_have_finished_since_do_not_cancel_their_job_during_the_hold() -> None:
    lost = JobCluster()
    lost.connect("a1")
    lost.submit(count=3, cpus=0.5, at_most_once=True, max_failed=1)
    backup = back_up(lost)
    lost.end("job.0.0", "job.1.0")
    cluster = restore(backup, lost)
    cluster.connect("a1")
    cluster.wait(5_000)
    assert (cluster.killed, listed(cluster)) == (set(), [("kill", "job")])
    release(cluster)
    assert cluster.killed == {"job.2.0"}


def replay(cluster: LedCluster, last_index: int) -> RegistryState:
    """Return the registry that a cluster had at an earlier log index."""
    registry = RegistryState()
    registry.rules_version = cluster.registry.rules_version
    for index, entry in enumerate(cluster.log[:last_index], 1):
        apply(registry, index, entry)
    return registry


def find_unwanted_tasks(registry: RegistryState) -> Iterator[TaskId]:
    """Yield the tasks whose stop has been requested."""
    for task in registry.tasks.values():
        job = registry.jobs.records[task.instance_id.job]
        is_surplus = task.instance_id.number >= job.info.count
        if task.kill is not None or job.cancelled or is_surplus or task.fence < job.restart_before:
            yield task.info.task_id


def check_hold(lost: JobCluster, random: Random) -> None:
    """Restore a random moment of a history, with the tasks that the agents had at a later one."""
    backup_index = random.randint(1, lost.index)
    backup = back_up(LedCluster(registry=replay(lost, backup_index), index=backup_index))
    at_loss = replay(lost, backup_index + random.choice((0, 3, 10, 100)))
    unwanted = {*find_unwanted_tasks(backup), *find_unwanted_tasks(at_loss)}
    cluster = JobCluster(backup, lost.settings, now_ms=lost.now_ms, index=BASE_INDEX)
    for task in at_loss.tasks.values():
        if task.holds_resources:
            cluster.running.setdefault(task.agent_id, {})[task.info.task_id] = task.fence
    earlier = set(cluster.all_running)
    cluster.submit(name="new", count=8, priority=100)
    for _ in range(4):
        for agent_id, agent in at_loss.agents.items():
            is_connected = agent_id in cluster.leader.state.agents.link_of
            is_reachable = random.random() < 0.7
            if is_reachable and not is_connected:
                cluster.connect(agent_id, agent.claimed_info)
            elif is_connected and not is_reachable:
                cluster.disconnect(agent_id)
        cluster.wait(random.choice((0, 5_000, 65_000)))
        if random.random() < 0.5:
            cluster.elect("m2")
    started = {InstanceId.parse(run.task.task_id).job for run in cluster.started}
    assert started <= {JobName("new")}, f"a backup at index {backup_index}"
    assert cluster.killed & earlier <= unwanted, f"a backup at index {backup_index}"


@pytest.mark.parametrize("seed", with_long(range(12), short=1))
@pytest.mark.parametrize("kind", [RandomRun, RandomServiceRun, RandomVolumeRun])
def test_no_backup_of_a_random_history_repeats_or_kills_work(
    kind: type[RandomRun], seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    shorten_delays(monkeypatch)
    run = kind(seed)
    run.run()
    random = Random(seed)
    for _ in range(10):
        check_hold(run.cluster, random)
