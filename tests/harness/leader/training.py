"""A job with a checkpoint, on agents that keep and copy it as the leader tells them."""

from collections import defaultdict
from typing import Any, Final

from msgspec.structs import replace

from tests.harness.leader.stored_jobs import StoreCluster
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.leader.events import BrakeReleased
from trimast.master.leader.results.checkpoints import find_need, find_readable_checkpoints
from trimast.master.leader.settings import LeaderSettings
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.jobs.records import JobState, StopReason
from trimast.master.views.jobs.attempts import attempt_rows
from trimast.model.agent_link import CheckpointCopied, CopyCheckpoint, LinkId
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.checkpoints import (
    CheckpointId,
    CheckpointNeed,
    CheckpointPlan,
    CheckpointSource,
    CopyOutcome,
    TakenCheckpoint,
)
from trimast.model.jobs.results import InputRead
from trimast.model.jobs.start_error import StartError
from trimast.model.status_update import WAITING_TO_START, RunSummary, StatusReason
from trimast.model.task_lifecycle import TaskState

JOB: Final = JobName("job")
A1, A2, A3 = map(AgentId, ("a1", "a2", "a3"))
STORE: Final = "s3://bucket"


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
        self.exit_code: int | None = None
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
        return (
            find_readable_checkpoints(self.leader.state.registry, self.leader.state.transfers, read)
            is not None
        )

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
        if state is TaskState.FAILED and self.exit_code is not None:
            update = replace(update, exit_code=self.exit_code)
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
        return {
            known: find_need(
                self.leader.state.registry, self.leader.state.transfers, agent_id, known
            )
            for known in kept
        }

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
