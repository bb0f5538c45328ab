"""Budgets for the Python calls that a job costs the leader, from its submission to its exit.

They cover the parser of jobs, the core, the registry, and the codecs of the log and the link, but
not Raft and the servers, whose batches depend on timing.
"""

from collections.abc import Callable
from typing import Final

import pytest

from tests.harness.leader.job_cluster import UncheckedCluster, an_agent
from tests.harness.line_counter import count_calls
from trimast.link.reports import report_from_proto, report_to_proto
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.registry.command import Entry
from trimast.master.registry.jobs.records import JobState
from trimast.master.registry.outcome import Outcome
from trimast.master.server.agent_service import messages_from_orders
from trimast.master.server.registry_codec import command_from_bytes, command_to_bytes
from trimast.model.ids import AgentId, JobName
from trimast.model.status_update import StatusUpdate

TASKS: Final = 96
SHOWN_MAX: Final = 15


class EncodingCluster(UncheckedCluster):
    """A leader that also encodes and decodes its commands, orders and reports."""

    def _apply(self, entry: Entry) -> Outcome:
        return super()._apply(command_from_bytes(command_to_bytes(entry)))

    def _perform(self, effects: list[LeaderEffect]) -> list[LeaderEffect]:
        seen = super()._perform(effects)
        orders = [effect.order for effect in seen if isinstance(effect, SendOrder)]
        list(messages_from_orders(orders, epoch=self.registry.epoch))
        return seen

    def report_from(self, agent_id: AgentId, *updates: StatusUpdate) -> None:
        super().report_from(agent_id, *map(report_from_proto, map(report_to_proto, updates)))


Workload = Callable[[EncodingCluster, str], list[JobName]]


def submit_separate_jobs(cluster: EncodingCluster, prefix: str) -> list[JobName]:
    return [cluster.submit(name=f"{prefix}-{size}", memory=64 + size) for size in range(TASKS)]


def submit_array(cluster: EncodingCluster, prefix: str) -> list[JobName]:
    return [cluster.submit(name=prefix, count=TASKS)]


def run_to_completion(cluster: EncodingCluster, workload: Workload, prefix: str) -> None:
    names = workload(cluster, prefix)
    while running := cluster.all_running:
        for task_id in running:
            cluster.run(task_id)
        cluster.end(*running)
    assert {cluster.state(name) for name in names} == {JobState.DONE}


@pytest.mark.parametrize(
    ("workload", "calls_max"), [(submit_separate_jobs, 2_500), (submit_array, 1_040)]
)
def test_a_task_stays_within_its_budget_of_calls(workload: Workload, calls_max: int) -> None:
    """Each budget is a few percent above the count, which includes the search for holders."""
    cluster = EncodingCluster()
    for name in ("a1", "a2"):
        cluster.connect(name, an_agent(cpus=4, mem_mib=4096))
    run_to_completion(cluster, workload, "first")  # Fills the caches, whatever has run before.
    calls = count_calls(lambda: run_to_completion(cluster, workload, "second"))
    per_task = calls.total() // TASKS
    frequent = [f"{count / TASKS:8.1f} {name}" for name, count in calls.most_common(SHOWN_MAX)]
    assert per_task <= calls_max, (
        f"a task costs the leader {per_task} calls, and the budget is {calls_max}. Let jobs that "
        "do not use the new feature skip its work. If all need it, compare the builds with "
        "tests.bench.many_jobs, and raise the budget. The most frequent calls for each task:\n"
        + "\n".join(frequent)
    )
