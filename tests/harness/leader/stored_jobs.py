"""A leader whose jobs have a result store, and ways to evict jobs sooner."""

import threading
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace

from tests.harness.leader.fleet_cluster import FIRST, FleetCluster
from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import AGENT_INFO
from trimast.agent.results.manifests import write_manifest
from trimast.agent.results.transfer import Transfer
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.leader.results import eviction
from trimast.master.registry.results.fetched import MarkFetched
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.model.agent import AgentInfo
from trimast.model.agent_link import LinkId, ManifestWritten, WriteManifest
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.results import Upload
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState


def keep_few_jobs(
    monkeypatch: pytest.MonkeyPatch, *, listed: int = 1, past: int = 1, unstored: int = 0
) -> None:
    monkeypatch.setattr(eviction, "FINISHED_JOBS_MAX", listed)
    monkeypatch.setattr(eviction, "PAST_JOBS_MAX", past)
    monkeypatch.setattr(eviction, "UNSTORED_JOBS_MAX", unstored)


def mark_fetched(cluster: JobCluster, *names: str) -> None:
    for job in filter(None, (cluster.registry.jobs.find(JobName(name)) for name in names)):
        cluster.decide(MarkFetched(job.info.name, job.index, job.ended_at_ms or 0))


def await_eviction(cluster: JobCluster) -> None:
    cluster.wait(cluster.settings.tick_ms + 200)


@dataclass
class StoreCluster(FleetCluster):
    """Its agents can write manifests, but do so only when the test says.

    Attributes:
        orders: The orders to write a manifest that have had no response.
    """

    orders: list[tuple[LinkId, WriteManifest]] = field(default_factory=list)

    def _perform(self, effects: list[LeaderEffect]) -> list[LeaderEffect]:
        seen = super()._perform(effects)
        for effect in seen:
            if isinstance(effect, SendOrder) and isinstance(effect.order, WriteManifest):
                self.orders.append((effect.link_id, effect.order))
        return seen

    def connect(self, name: str, info: AgentInfo = AGENT_INFO) -> AgentId:
        agent_id = super().connect(name, info)
        self.leader.state.agents.link_of[agent_id].incarnation = FIRST
        return agent_id

    def upload(self, task_id: str) -> None:
        """Write an attempt to its store, with the id of its task as its stdout."""
        runs = reversed(self.started)
        plan = next(run.results for run in runs if run.task.task_id == task_id)
        assert plan is not None
        with TemporaryDirectory() as sandbox:
            Path(sandbox, "stdout").write_text(task_id)
            Path(sandbox, "stderr").touch()
            Transfer(plan, Path(sandbox), (), threading.Lock()).run()

    def end_stored(self, *task_ids: str, state: TaskState = TaskState.FINISHED) -> None:
        """Report that tasks have exited, and that their results are stored."""
        for task_id in task_ids:
            agent_id = next(agent for agent, tasks in self.running.items() if task_id in tasks)
            update = self.ended(TaskId(task_id), state, agent_id)
            self.report_from(agent_id, replace(update, summary=RunSummary(upload=Upload.STORED)))
        self.wait(30)

    def respond(self, *, has_failed: bool = False) -> None:
        """Respond to all open orders, without writing anything."""
        while self.orders:
            link_id, order = self.orders.pop(0)
            self.feed(ManifestWritten(link_id, order.prefix, order.revision, has_failed))
        self.wait(30)

    def write_manifests(self) -> None:
        for _, order in self.orders:
            write_manifest(order, ())
        self.respond()

    def fail_over(self) -> None:
        """Continue with a leader that has read a snapshot, and to which no agent has connected."""
        decoder = SnapshotDecoder()
        for chunk in snapshot_chunks(capture(self.registry)):
            decoder.take(chunk)
        assert decoder.state == self.registry
        self.registry = decoder.state
        self.orders.clear()
        self.elect()
