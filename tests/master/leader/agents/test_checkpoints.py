"""A checkpoint follows its instance, or the user is told why it has not."""

import random
from collections import defaultdict
from itertools import combinations_with_replacement
from typing import Any, Final

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import an_agent
from tests.harness.leader.stored_jobs import StoreCluster, await_eviction, keep_few_jobs
from tests.simulation.seeds import with_long
from trimast.master.leader.checkpoints.queries import find_need, find_readable_checkpoints
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.leader.events import BrakeReleased
from trimast.master.leader.settings import LeaderSettings
from trimast.master.registry.checkpoints import resumption
from trimast.master.registry.checkpoints.copies import count_only_on
from trimast.master.registry.checkpoints.rewinds import (
    RetryFromCheckpoint,
    RetryVersionFromCheckpoint,
)
from trimast.master.registry.checkpoints.table import CheckpointTable
from trimast.master.registry.cluster.agents import DrainAgent, ForgetAgent, RemoveAgent
from trimast.master.registry.cluster.pool_records import Stage
from trimast.master.registry.cluster.restore import begin_restored_cluster
from trimast.master.registry.jobs.records import JobState, StopReason
from trimast.master.registry.jobs.reports import StopInstances
from trimast.master.registry.jobs.retries import RetryWithVersion
from trimast.master.registry.jobs.submission import JobAction
from trimast.master.registry.records import Drain
from trimast.master.registry.results.needs import RETRY_WINDOW_MS
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.master.views.jobs.attempts import attempt_rows
from trimast.model.agent_link import CheckpointCopied, CopyCheckpoint, LinkId, StopAnnounced
from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.checkpoints import (
    CheckpointId,
    CheckpointNeed,
    CheckpointPlan,
    CheckpointSource,
    CopyOutcome,
    TakenCheckpoint,
)
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.results import InputRead
from trimast.model.jobs.start_error import StartError
from trimast.model.status_update import WAITING_TO_START, RunSummary, StatusReason
from trimast.model.task_lifecycle import TaskState

JOB: Final = JobName("job")
A1, A2, A3 = map(AgentId, ("a1", "a2", "a3"))
STORE: Final = "s3://bucket"
AWAITED_MS: Final = 20_000


@pytest.fixture(autouse=True)
def _short_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resumption, "HOLDER_AWAITED_MS", AWAITED_MS)


class Training(StoreCluster):
    """Its agents have disks, and do with checkpoints what the leader tells them.

    Attributes:
        places: The agents, and the store, that have an intact copy of each checkpoint.
        processes: The tasks whose process has started.
        reported: The checkpoints that were reported before their attempts were given up.
        harmed: The checkpoints of which a fault has destroyed a copy.
    """

    def __init__(self, *agents: AgentId, **fields: Any) -> None:
        self.places: dict[CheckpointId, set[str]] = defaultdict(set)
        self.processes: dict[TaskId, CheckpointPlan] = {}
        self.copy_orders: list[tuple[LinkId, CopyCheckpoint]] = []
        self.reported: set[CheckpointId] = set()
        self.harmed: set[CheckpointId] = set()
        self.is_store_up = "results" in fields
        self.run_ms = 0
        super().__init__(settings=LeaderSettings(agent_timeout_ms=3_000))
        for agent_id in agents:
            self.connect(agent_id)
        self.submit(**{"checkpoint": "ckpt", "lost_after": "1s", **fields})
        self.work()

    def _perform(self, effects: list[LeaderEffect]) -> list[LeaderEffect]:
        seen = super()._perform(effects)
        for effect in seen:
            if isinstance(effect, SendOrder) and isinstance(effect.order, CopyCheckpoint):
                self.copy_orders.append((effect.link_id, effect.order))
        return seen

    @property
    def connected(self) -> list[AgentId]:
        return sorted(self.leader.state.agents.link_of)

    def list_tasks(self) -> list[tuple[AgentId, TaskId]]:
        return [(agent, task) for agent in self.connected for task in self.running[agent]]

    def plan_of(self, task_id: str) -> CheckpointPlan:
        plan = next(run.checkpoint for run in self.started if run.task.task_id == task_id)
        assert plan is not None
        return plan

    def work(self, seconds: int = 1) -> None:
        for _ in range(2 * seconds):
            self.wait(500)
            for agent_id, task_id in self.list_tasks():
                self.advance(agent_id, task_id)
            self.copy()
            self.collect_garbage()

    def advance(self, agent_id: AgentId, task_id: TaskId) -> None:
        if task_id in self.killed:
            self.exit(task_id, TaskState.KILLED)
            return
        if task_id in self.processes:
            return
        plan = self.plan_of(task_id)
        outcome = CopyOutcome.COPIED if plan.resume is None else self.fetch(agent_id, plan.resume)
        if outcome is CopyOutcome.COPIED:
            self.processes[task_id] = plan
            self.run(task_id)
            return
        declined = replace(
            self.ended(task_id, TaskState.DROPPED, agent_id),
            reason=StatusReason.CONTAINER_LAUNCH_FAILED,
            message=f"{WAITING_TO_START}: its checkpoint",
            start_error=StartError.CHECKPOINT_LOST if outcome is CopyOutcome.LOST else None,
        )
        self.report_from(agent_id, declined)

    def may_read(self, reader: AgentId, number: int = 0) -> bool:
        read = InputRead(reader, b"", JOB, self.job().index, number)
        return find_readable_checkpoints(self.leader.state, read) is not None

    def fetch(self, reader: AgentId, source: CheckpointSource) -> CopyOutcome:
        listed = {holder.agent_id for holder in source.holders} | ({source.store} - {""})
        responding: set[str] = {reader, STORE} if self.is_store_up else {reader}
        if self.may_read(reader, source.id.number):
            responding.update(self.connected)
        if (listed | {reader}) & responding & self.places[source.id]:
            assert source.digest == repr(source.id).encode()
            return CopyOutcome.COPIED
        return CopyOutcome.LOST if listed <= responding else CopyOutcome.FAILED

    def exit(self, task_id: str, state: TaskState = TaskState.FAILED, **details: Any) -> None:
        [agent_id] = [agent for agent, task in self.list_tasks() if task == task_id]
        update = self.ended(TaskId(task_id), state, agent_id)
        plan = self.processes.get(TaskId(task_id))
        if plan is None:
            update = replace(update, reason=StatusReason.TASK_KILLED_DURING_LAUNCH)
        elif state is not TaskState.FINISHED or plan.is_taken_after_success:
            self.places[plan.id] = {agent_id, STORE} if self.is_store_up else {agent_id}
            taken = TakenCheckpoint(repr(plan.id).encode(), 1, self.is_store_up, **details)
            update = replace(update, summary=RunSummary(run_ms=self.run_ms, checkpoint=taken))
            if task_id not in self.resumptions():
                self.reported.add(plan.id)
            self.collect_garbage()  # An agent may ask before its report has arrived.
        self.report_from(agent_id, update)

    def copy(self) -> None:
        while self.copy_orders:
            link_id, order = self.copy_orders.pop(0)
            if link := self.leader.state.agents.links.get(link_id):
                outcome = self.fetch(link.agent_id, order.source)
                if outcome is CopyOutcome.COPIED:
                    self.places[order.source.id].add(link.agent_id)
                self.feed(CheckpointCopied(link_id, order.source.id, outcome))

    def needs_on(self, agent_id: AgentId) -> dict[CheckpointId, CheckpointNeed]:
        kept = [known for known, places in self.places.items() if agent_id in places]
        return {known: find_need(self.leader.state, agent_id, known) for known in kept}

    def collect_garbage(self) -> None:
        for agent_id in self.connected:
            for checkpoint_id, need in self.needs_on(agent_id).items():
                if need in (CheckpointNeed.OBSOLETE, CheckpointNeed.SUPERSEDED):
                    self.places[checkpoint_id].remove(agent_id)

    def stop(self, number: int = 0, reason: StopReason = StopReason.MOVED) -> None:
        self.decide(StopInstances(JOB, (number,), reason))

    def wipe(self, place: str) -> set[CheckpointId]:
        destroyed = {known for known, places in self.places.items() if place in places}
        for checkpoint_id in destroyed:
            self.places[checkpoint_id].remove(place)
        return destroyed

    def cut_power(self, agent_id: AgentId) -> None:
        self.disconnect(agent_id)
        self.running[agent_id].clear()
        self.feed(BrakeReleased())

    def change_leader(self) -> None:
        connected = self.connected
        self.copy_orders.clear()
        self.fail_over()
        for agent_id in connected:
            self.connect(agent_id)

    def resumptions(self) -> dict[str, tuple[int | None, str]]:
        """Return what `job attempts` says about each finished attempt."""
        rows = attempt_rows(self.registry, self.job(), range(self.job().info.count))
        return {row.task_id: (row.resumed_from, row.resume_note) for row in rows}

    def finish(self) -> list[tuple[int | None, str]]:
        """Let all instances succeed, and return what they have resumed from."""
        self.work(3)
        tasks = sorted(task_id for _, task_id in self.list_tasks())
        for task_id in tasks:
            assert task_id in self.processes
            self.exit(task_id, TaskState.FINISHED)
        assert self.state() is JobState.DONE
        self.collect_garbage()
        assert not any(map(self.needs_on, self.connected))
        return [self.resumptions()[task_id] for task_id in tasks]


@pytest.mark.parametrize("action", ["fail", "cancel"])
def test_a_retry_of_the_job_resumes(action: str) -> None:
    training = Training(A1)
    if action == "fail":
        training.exit("job.0.0")
    else:
        training.order(JOB, JobAction.CANCEL)
    training.work()
    training.order(JOB, JobAction.RETRY)
    assert training.finish() == [(0, "")]
    assert training.resumptions()["job.0.0"] == (None, "no earlier attempt has run")


def test_newer_jobs_do_not_displace_a_cancelled_job(monkeypatch: pytest.MonkeyPatch) -> None:
    keep_few_jobs(monkeypatch, listed=0, past=5)
    training = Training(A1)
    training.order(JOB, JobAction.CANCEL)
    training.work()
    await_eviction(training)
    training.collect_garbage()
    assert training.needs_on(A1), "the agent has deleted the checkpoint"
    training.order(JOB, JobAction.RETRY)
    training.work(2)
    training.exit("job.0.1")
    assert training.resumptions()["job.0.1"] == (0, "")


def restore(training: Training) -> None:
    decoder = SnapshotDecoder()
    for chunk in snapshot_chunks(begin_restored_cluster(capture(training.registry), 50_000)):
        decoder.take(chunk)
    training.registry = decoder.state
    training.fail_over()


@pytest.mark.parametrize("error", ["", "too large"])
@pytest.mark.parametrize("ends_before_backup", [True, False])
def test_no_attempt_of_the_lost_cluster_hides_a_restore(
    ends_before_backup: bool, error: str
) -> None:
    training = Training(A1)
    if ends_before_backup:
        training.exit("job.0.0", error=error)
    restore(training)
    training.connect(A1, training.registry.agents[A1].info)
    if not ends_before_backup:
        training.exit("job.0.0", error=error)
    training.order(JOB, JobAction.RETRY)
    training.work(2)
    training.finish()
    _source, note = training.resumptions()["job.0.50"]
    assert "the cluster was restored" in note
    assert error in note


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("agent_id", [A1, A2])
def test_a_missing_checkpoint_does_not_hide_a_restore(agent_id: AgentId, count: int) -> None:
    training = Training(A1, count=count, gang=count > 1)
    training.order(JOB, JobAction.CANCEL)
    training.work()
    restore(training)
    training.wipe(A1)  # The lost cluster has deleted the checkpoints that later ones replaced.
    training.connect(agent_id)
    training.work(5)
    training.feed(BrakeReleased())
    training.order(JOB, JobAction.RETRY)
    training.work(90)
    for source, note in training.finish():
        assert source is None
        assert "checkpoint of attempt 0" in note
        assert "the cluster was restored" in note


@pytest.mark.parametrize("has_run", [True, False])
def test_the_first_attempt_after_a_restore_says_that_it_may_lack_work(has_run: bool) -> None:
    training = Training()
    if has_run:
        training.connect(A1)
        training.work(2)
        training.exit("job.0.0")
    restore(training)
    training.connect(A1)
    if has_run:
        training.order(JOB, JobAction.RETRY)
    training.work(2)
    training.stop()
    assert training.finish() == [(50, "")]
    source, note = training.resumptions()["job.0.50"]
    assert source == (0 if has_run else None)
    assert "the cluster was restored" in note


def test_an_agent_with_the_only_checkpoint_of_a_failed_job_is_not_forgotten(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("trimast.master.registry.cluster.agents.UNREACHABLE_MAX", 0)
    training = Training(A1)
    training.connect(A2)
    training.exit("job.0.0")
    training.cut_power(A1)
    training.work(6)
    training.decide(ForgetAgent(A1, retention_ms=0))
    training.order(JOB, JobAction.RETRY)
    training.work()
    training.connect(A1)
    assert training.finish() == [(0, "")]


def test_a_retry_with_new_code_resumes() -> None:
    training = Training(A1)
    training.exit("job.0.0")
    job = training.job()
    fixed = job.info.with_run(cwd="fixed")
    training.decide(
        RetryWithVersion(
            JOB, JobAction.RETRY, info=fixed, check_index=job.modify_index, has_new_code=True
        )
    )
    assert training.job().version == 2
    assert training.finish() == [(0, "")]


def list_kept(training: Training) -> list[int]:
    rows = attempt_rows(training.registry, training.job(), range(1))
    return sorted(row.attempt for row in rows if row.has_checkpoint)


def with_a_torn_checkpoint(**fields: Any) -> Training:
    """Return a job whose attempt 2 was moved in the middle of a save, so that 3 and 4 failed."""
    training = Training(A1, retries=1, **fields)
    for _ in range(3):
        training.stop()
        training.work(2)
    for attempt in (3, 4):
        training.exit(f"job.0.{attempt}")
        training.work(3)
    return training


@pytest.mark.parametrize("fields", [{}, {"gang": True, "count": 2}])
@pytest.mark.parametrize("attempt", [1, None])
def test_a_retry_can_go_back_behind_a_torn_checkpoint(
    attempt: int | None, fields: dict[str, Any]
) -> None:
    training = with_a_torn_checkpoint(**fields)
    assert list_kept(training) == [1, 2, 4]
    training.decide(RetryFromCheckpoint(JOB, JobAction.RETRY, attempt=attempt))
    for source, note in training.finish():
        assert source == attempt
        assert note.startswith("it was retried")


def test_a_retry_with_new_code_can_start_afresh() -> None:
    training = with_a_torn_checkpoint()
    job = training.job()
    retry = RetryVersionFromCheckpoint(
        JOB,
        JobAction.RETRY,
        info=job.info.with_run(cwd="fixed"),
        check_index=job.modify_index,
        has_new_code=True,
        attempt=None,
    )
    training.decide(replace(retry, check_index=1))
    assert list_kept(training) == [1, 2, 4]
    training.decide(retry)
    assert training.finish() == [(None, "it was retried without a checkpoint")]


def test_a_retry_from_a_checkpoint_that_is_gone_changes_nothing() -> None:
    training = with_a_torn_checkpoint()
    response = training.decide(RetryFromCheckpoint(JOB, JobAction.RETRY, attempt=0))
    assert "choose one of its attempts 1, 2, 4" in str(response)
    assert list_kept(training) == [1, 2, 4]
    assert not training.all_running


def test_a_job_that_progresses_between_crashes_keeps_its_last_good_checkpoint() -> None:
    training = Training(A1, retries=9)
    for attempt in range(6):
        training.run_ms = 600_000 if attempt < 5 else 1_000
        training.exit(f"job.0.{attempt}")
        training.work(20)
    assert list_kept(training) == [0, 3, 5]


def test_no_successor_starts_only_to_wait_for_the_agent_of_its_predecessor() -> None:
    training = Training(A1)
    training.stop()
    training.work(2)
    training.connect(A2)
    training.disconnect(A1)
    training.work(10)
    training.connect(A1)
    assert training.finish() == [(0, "")]
    assert sorted(training.resumptions()) == ["job.0.0", "job.0.1"]


def test_an_attempt_that_is_stopped_before_it_saves_displaces_no_checkpoint() -> None:
    training = Training(A1)
    for changes_bytes in (1, 1, 0, 0):
        training.stop()
        [task_id] = training.all_running
        training.exit(task_id, TaskState.KILLED, changes_digest=b"x", changes_bytes=changes_bytes)
        training.work(2)
    assert list_kept(training) == [0, 1, 3]


@pytest.mark.parametrize("is_upgraded", [True, False])
def test_each_member_of_a_gang_is_told_the_changes_of_all(is_upgraded: bool) -> None:
    training = Training(A1, A2, gang=True, count=3, strategy="spread")
    for link in training.leader.state.agents.links.values():
        link.merges_checkpoints = is_upgraded
    training.stop()
    for number, changes_bytes in enumerate((7, 0, 9)):
        details = {"changes_digest": b"x", "changes_bytes": changes_bytes}
        training.exit(f"job.{number}.0", TaskState.KILLED, **details)
    training.work(2)
    for number in range(3):
        changes = training.plan_of(f"job.{number}.1").changes
        expected = [(0, 7), (2, 9)] if is_upgraded else []
        assert [(member.id.number, member.size_bytes) for member in changes] == expected
        assert training.may_read(A1, number)
        assert training.may_read(A2, number)
    training.connect(A3)
    assert not training.may_read(A3)


def test_a_finished_job_keeps_its_checkpoints_for_a_week_or_until_it_is_forgotten() -> None:
    training = Training(A1)
    training.exit("job.0.0")
    assert count_only_on(training.registry, A1) == {JOB: 1}
    training.now_ms += RETRY_WINDOW_MS
    training.decide(DrainAgent(A1, Drain(None)))
    assert count_only_on(training.registry, A1) == {}
    assert list(training.needs_on(A1).values()) == [CheckpointNeed.OBSOLETE]
    training.order(JOB, JobAction.FORGET)
    assert training.registry.jobs.checkpoints == CheckpointTable()


@pytest.mark.parametrize(
    ("details", "expected"),
    [
        ({"error": "no room"}, (0, "attempt 1 left no checkpoint (no room)")),
        ({"is_empty": True}, (1, "it was empty; write to ckpt in the sandbox")),
    ],
)
def test_a_failed_or_empty_checkpoint_is_named(details: dict[str, Any], expected: object) -> None:
    training = Training(A1, retries=1)
    training.stop()
    training.work(2)
    training.exit("job.0.1", **details)
    assert training.finish() == [expected]


def test_a_drain_is_complete_only_when_the_checkpoints_are_elsewhere() -> None:
    training = Training(A1, count=6, cpus=0.25, constraints=["zone!=public"])
    training.decide(DrainAgent(A1, Drain(0)))
    training.connect(A3, replace(an_agent(), attributes=(Attribute("zone", "public"),)))
    training.work(3)
    assert not training.all_running
    assert count_only_on(training.registry, A1) == {JOB: 6}
    training.connect(A2, an_agent(cpus=0.1))  # It has room for no instance.
    assert not training.may_read(A2)
    training.work(3)
    assert count_only_on(training.registry, A1) == {}
    assert not training.needs_on(A3)
    training.cut_power(A1)
    training.connect("a4")
    assert training.finish() == 6 * [(0, "")]


def test_a_stopping_agent_stays_only_if_another_can_take_its_checkpoint() -> None:
    training = Training(A1)
    training.feed(StopAnnounced(training.current_link))
    training.exit("job.0.0", TaskState.LOST)
    training.wait(2_000)
    assert list(training.needs_on(A1).values()) == [CheckpointNeed.NEEDED]
    training.connect(A2)
    training.wait(2_000)
    training.copy()
    assert list(training.needs_on(A1).values()) == [CheckpointNeed.LEAVING]
    training.work()
    assert list(training.needs_on(A1).values()) == [CheckpointNeed.NEEDED]


def test_a_pool_releases_a_machine_only_after_its_checkpoints_have_left() -> None:
    training = Training()
    training.set_pool()
    training.deliver()
    training.work()
    training.exit("job.0.0")
    training.work(10)
    assert training.stages == [Stage.DRAINING]
    training.connect(A1)
    training.work(3)
    assert training.stages == [Stage.RELEASING]
    assert training.needs_on(A1)


@pytest.mark.parametrize("returns", [True, False])
def test_after_a_power_cut_the_holder_is_awaited_and_then_the_store_is_used(returns: bool) -> None:
    training = Training(A1, results=STORE)
    for is_store_up in (True, False):
        training.is_store_up = is_store_up
        training.stop()
        training.work(2)
    training.is_store_up = True
    training.connect(A2)
    training.cut_power(A1)
    training.work(10)
    assert not training.all_running
    assert "checkpoint is only on absent agents" in training.explain()
    if returns:
        training.connect(A1)
        assert training.finish() == [(1, "attempt 2 left no checkpoint (lost)")]
    else:
        training.work(AWAITED_MS // 1000)
        loss = "the checkpoint of attempt 1 was lost with agent a1"
        assert training.finish() == [(0, f"attempt 2 left no checkpoint (lost); {loss}")]


def test_a_replaced_attempt_that_returns_cannot_overwrite_the_checkpoint() -> None:
    training = Training(A1)
    training.connect(A2)
    training.disconnect(A1)
    training.work(6)
    training.exit("job.0.1")
    training.order(JOB, JobAction.RETRY)
    training.connect(A1)
    training.stop()  # This kills attempt 2 during its transfer.
    assert training.finish() == [(1, "")]


def test_a_gang_that_tolerates_a_failed_instance_keeps_making_progress() -> None:
    training = Training(A1, A2, gang=True, count=3, max_failed=1)
    training.exit("job.2.0")
    for _ in range(2):
        training.stop()
        training.work(2)
    training.exit("job.0.2")
    assert training.resumptions()["job.0.2"] == (1, "")


@pytest.mark.parametrize("is_drained", [False, True])
def test_a_retry_of_a_gang_resumes_from_the_last_attempt_of_all_instances(is_drained: bool) -> None:
    training = Training(A1, A2, gang=True, count=3, max_failed=1)
    training.exit("job.2.0")
    for _ in range(2):
        training.stop()
        training.work(2)
    training.exit("job.0.2")
    training.work()
    if is_drained:
        training.connect(A3)
        training.decide(DrainAgent(A1, Drain(0)))
        training.work(5)
        assert not count_only_on(training.registry, A1)
        training.cut_power(A1)
    training.order(JOB, JobAction.RETRY)
    note = "another instance of the gang lacks its checkpoint of attempt 2"
    assert training.finish() == [(0, note), (0, note), (0, "")]


@pytest.mark.parametrize(
    "fields",
    [
        *({"checkpoint": path} for path in ("", ".", "/ckpt", "../ckpt", "stdout", "ckpt-{}")),
        {"checkpoint": "ckpt", "service": True},
        {"checkpoint": "data/ckpt", "volumes": ["data:data"]},
        {"checkpoint": "inputs", "input_from": ["other"]},
    ],
)
def test_a_directory_that_cannot_follow_an_instance_is_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=r"^checkpoint: "):
        job_from_fields({"name": "job", "command": "true", **fields})


FAULTS: Final = (
    "failover",
    "partition",
    "power cut",
    "destruction",
    "damage",
    "outage",
    "drain",
    "shutdown",
)


def inject(training: Training, fault: str, draw: random.Random) -> None:
    agent_id = draw.choice(training.connected)
    match fault:
        case "none":
            pass
        case "failover":
            training.change_leader()
        case "partition":
            training.disconnect(agent_id)
        case "power cut":
            training.cut_power(agent_id)
        case "destruction":
            training.harmed |= training.wipe(agent_id)
            training.cut_power(agent_id)
            del training.running[agent_id]
        case "damage":
            training.harmed |= training.wipe(draw.choice([agent_id, STORE]))
        case "outage":
            training.is_store_up = False
        case "drain":
            training.decide(DrainAgent(agent_id, Drain(0)))
        case _:
            assert fault == "shutdown"
            training.feed(StopAnnounced(training.leader.state.agents.link_of[agent_id].link_id))
            for task_id in list(training.running[agent_id]):
                training.exit(task_id, TaskState.LOST)


def take_random_step(training: Training, draw: random.Random) -> None:
    """Let some of the pending work happen, and destroy each machine that is allowed to leave."""
    training.wait(draw.choice([30, 700]))
    for agent_id, task_id in training.list_tasks():
        if draw.random() < 0.6:
            training.advance(agent_id, task_id)
    if draw.random() < 0.5:
        training.copy()
    training.collect_garbage()
    for agent_id in training.connected:
        registry = training.registry
        is_busy = registry.number_holding_on(agent_id) or count_only_on(registry, agent_id)
        if not (is_busy or registry.agents[agent_id].rules.accepts_tasks):
            training.wipe(agent_id)  # This excuses no loss.
            training.cut_power(agent_id)
            del training.running[agent_id]


def check_resumptions(training: Training, is_gang: bool) -> None:
    """Compare what each process has started with to what the earlier attempts have left."""
    listed = training.resumptions()
    plans = training.processes.values()
    for task_id, plan in training.processes.items():
        source = None if plan.resume is None else plan.resume.id.attempt
        attempt = plan.id.attempt
        team = range(training.job().info.count) if is_gang else [plan.id.number]
        resumed_from, note = listed[task_id]
        assert resumed_from == source, task_id
        for number in team:
            assert listed[f"job.{number}.{attempt}"][0] == source, task_id
        have_run = [other.id.attempt for other in plans if other.id.number == plan.id.number]
        previous = max((earlier for earlier in have_run if earlier < attempt), default=-1)
        assert note or source == previous, f"{task_id} has silently lost work"
        for earlier in reversed(range(attempt)):
            left = {
                known
                for known in training.reported
                if known.attempt == earlier and known.number in team
            }
            if earlier == source:
                break
            if len(left) == len(team):
                assert left & training.harmed, f"{task_id} has skipped attempt {earlier}"
                break


@pytest.mark.parametrize("seed", with_long(range(8), short=1))
@pytest.mark.parametrize("faults", list(combinations_with_replacement(FAULTS, 2)), ids="+".join)
@pytest.mark.parametrize("is_gang", [False, True])
def test_no_pair_of_faults_gives_an_attempt_a_stale_checkpoint_or_silently_none(
    seed: int, faults: tuple[str, str], is_gang: bool
) -> None:
    draw = random.Random(f"{seed} {is_gang} {faults}")
    has_store = "outage" in faults or draw.random() < 0.3
    store = {"results": STORE} if has_store else {}
    training = Training(A1, A2, A3, count=2, gang=is_gang, strategy="spread", **store)
    for fault in ("none", *draw.sample(faults, 2), "none"):
        training.stop(draw.randrange(2), draw.choice([StopReason.MOVED, StopReason.PREEMPTED]))
        for _ in range(draw.randrange(4)):
            take_random_step(training, draw)
        inject(training, fault, draw)
        for _ in range(draw.randrange(8)):
            take_random_step(training, draw)
    training.is_store_up = has_store
    for agent_id in sorted(training.running.keys() - training.connected):
        training.connect(agent_id)
    training.feed(BrakeReleased())
    training.work(5)
    while missing := sorted(training.registry.agents.keys() - training.connected):
        training.decide(RemoveAgent(missing[0]))
        training.work()
    training.work(3)
    training.finish()
    check_resumptions(training, is_gang)
