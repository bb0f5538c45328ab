"""The history keeps failovers and changes of the availability of agents."""

from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.registry.failovers import BEGUN
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.command import Entry
from trimast.master.registry.outcome import APPLIED
from trimast.master.registry.records import Drain
from trimast.master.views.history import FAILOVERS_MAX, ClusterHistory
from trimast.model.refusal import RefusalReason, Refused


def test_drains_and_their_ends_are_remembered() -> None:
    cluster = JobCluster()
    agent_id = cluster.connect("a1")
    history = ClusterHistory()
    for index, drain in enumerate((Drain(None), None), 1):
        history.applied(cluster.registry, index, Entry(1, 0, DrainAgent(agent_id, drain)), APPLIED)
    assert [change.state for change in history.agent_changes] == ["draining", "activated"]


def test_only_the_latest_failovers_are_kept() -> None:
    registry = JobCluster().registry
    history = ClusterHistory()
    epochs = list(range(1, FAILOVERS_MAX + 2))
    for epoch in epochs:
        history.applied(registry, epoch, Entry(epoch, 0, replace(BEGUN, epoch=epoch)), APPLIED)
    assert list(history.failovers) == epochs[1:]


def test_a_refused_report_of_a_failover_is_not_kept() -> None:
    history = ClusterHistory()
    refusal = Refused(RefusalReason.INVALID, "too late")
    history.applied(JobCluster().registry, 1, Entry(1, 0, BEGUN), refusal)
    assert not history.failovers
