"""Operators reserve unused resources, and create and destroy volumes."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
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
from tests.harness.leader.operator_conversions import REQUEST, RESERVED, ask
from trimast.master.leader.effects import LeaderEffect, RescindOffer, RespondToOperator, SendOrder
from trimast.master.leader.events import (
    AgentDisconnected,
    CommandDecided,
    CommandRequested,
    KillRequested,
    PauseRequested,
)
from trimast.master.registry.cluster.roles import RoleChange, SetRoles
from trimast.master.registry.outcome import APPLIED, Applied, refused
from trimast.model.agent import AgentInfo
from trimast.model.agent_link import KeepVolumes, LinkId, PauseTask
from trimast.model.ids import TaskId, TaskKey
from trimast.model.operation import OperationKind
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resource_kind import Kind, VolumeName
from trimast.model.resource_syntax import Quantities, Quantity
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState


def refusal_in(effects: list[LeaderEffect]) -> RefusalReason | None:
    """None on success."""
    [response] = [effect for effect in effects if isinstance(effect, RespondToOperator)]
    assert response.request == REQUEST
    if isinstance(response.outcome, Refused):
        return response.outcome.reason
    assert isinstance(response.outcome, Applied)
    return None


def test_an_operator_can_reserve_and_unreserve_resources() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    assert refusal_in(ask(cluster, OperationKind.RESERVE)) is None
    assert cluster.registry.reserved[AGENT] == RESERVED
    assert str(cluster.leader.state.ledger.accounts[AGENT].free) == (
        "cpus:1;cpus(db):1;mem:960;mem(db):64"
    )
    assert refusal_in(ask(cluster, OperationKind.UNRESERVE)) is None
    assert AGENT not in cluster.registry.reserved
    assert refusal_in(ask(cluster, OperationKind.UNRESERVE)) is RefusalReason.NOT_ENOUGH_RESOURCES


def test_conflicting_offers_are_rescinded_and_sent_again() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    effects = ask(cluster, OperationKind.RESERVE)
    assert RescindOffer(STREAM, offer.offer_id) in effects
    assert refusal_in(effects) is None
    assert str(cluster.next_offer(2_000).resources) == "cpus:1;mem:960"


def test_a_reservation_must_not_exceed_the_limit_of_its_role() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    limit = Quantities((Quantity("cpus", 999),))
    cluster.feed(CommandRequested(1, SetRoles((RoleChange("db", limit=limit),))))
    [response] = ask(cluster, OperationKind.RESERVE)
    assert isinstance(response, RespondToOperator)
    assert isinstance(response.outcome, Refused)
    assert response.outcome.detail == "role db uses 0 of 0.999 cpus in its quota"
    assert refusal_in(ask(cluster, OperationKind.RESERVE, Resources.of({"mem(db)": 9_000}))) is None


def test_resources_in_use_cannot_be_reserved() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    too_much = Resources.of({"cpus(db)": 1_500})
    refusal = refusal_in(ask(cluster, OperationKind.RESERVE, too_much))
    assert refusal is RefusalReason.NOT_ENOUGH_RESOURCES
    assert refusal_in(ask(cluster, OperationKind.RESERVE)) is None


def test_resources_are_not_offered_during_a_reservation() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    cluster.framework_subscribes()
    cluster.holds_log = True
    all_of_it = Resources.of({"cpus(db)": 2_000, "mem(db)": 1_024_000})
    assert ask(cluster, OperationKind.RESERVE, all_of_it) == []
    assert cluster.offers_within(1_000) == []
    assert refusal_in(cluster.release_log()) is None
    assert cluster.leader.state.ledger.held_by_framework(FRAMEWORK).is_empty


def test_the_agent_receives_new_volumes() -> None:
    cluster = LedCluster()
    cluster.agent_connects(info=_with_disk())
    disk = Resources.of({"disk(db)": 10_000})
    volume = Kind("disk", "db", volume=VolumeName("files", "data")).text
    made = Resources.of({volume: 10_000})
    assert refusal_in(ask(cluster, OperationKind.RESERVE, disk)) is None
    effects = ask(cluster, OperationKind.CREATE, made)
    assert refusal_in(effects) is None
    assert len(orders_in(effects, KeepVolumes)) == 1
    assert refusal_in(ask(cluster, OperationKind.CREATE, made)) is not None
    effects = ask(cluster, OperationKind.DESTROY, made)
    [told] = orders_in(effects, KeepVolumes)
    assert [record.is_doomed for record in told.volumes] == [True]
    assert refusal_in(ask(cluster, OperationKind.DESTROY, made)) is RefusalReason.INVALID


@pytest.mark.parametrize(
    ("resources", "reason"),
    [
        (Resources.of({"cpus": 1_000}), RefusalReason.INVALID),
        (Resources(), RefusalReason.INVALID),
    ],
)
def test_invalid_operations_are_refused(resources: Resources, reason: RefusalReason) -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    assert refusal_in(ask(cluster, OperationKind.RESERVE, resources)) is reason


def test_a_disconnected_agent_refuses_operations() -> None:
    cluster = LedCluster()
    assert refusal_in(ask(cluster, OperationKind.RESERVE)) is RefusalReason.AGENT_UNKNOWN
    cluster.agent_connects()
    cluster.feed(AgentDisconnected(LINK))
    assert refusal_in(ask(cluster, OperationKind.RESERVE)) is RefusalReason.AGENT_UNKNOWN


def test_resources_balance_if_the_agent_disconnects_during_an_operation() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    cluster.holds_log = True
    ask(cluster, OperationKind.RESERVE)
    cluster.feed(AgentDisconnected(LINK))
    effects = cluster.release_log()
    assert refusal_in(effects) is None
    cluster.assert_sums_balance()
    assert cluster.registry.reserved[AGENT] == RESERVED


def _with_disk() -> AgentInfo:
    more = Resources.of({"disk": 100_000})
    return replace(AGENT_INFO, resources=AGENT_INFO.resources + more)


def refusal(cluster: LedCluster, task_id: TaskId = TASK) -> str:
    [response] = cluster.feed(PauseRequested(9, FRAMEWORK, task_id, True))
    assert isinstance(response, RespondToOperator)
    assert isinstance(response.outcome, Refused)
    return response.outcome.detail


def test_a_pause_is_sent_to_the_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    for paused in (True, False):
        assert cluster.feed(PauseRequested(9, FRAMEWORK, TASK, paused)) == [
            SendOrder(LINK, PauseTask(FRAMEWORK, TASK, paused)),
            RespondToOperator(9, APPLIED, 0),
        ]


def test_only_running_tasks_can_be_paused() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert "no running task none" in refusal(cluster, TaskId("none"))
    cluster.running_task()
    cluster.feed(KillRequested(STREAM, TASK, AGENT, None))
    assert "being killed" in refusal(cluster)


def test_tasks_of_a_disconnected_agent_cannot_be_paused() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.feed(AgentDisconnected(LINK))
    assert "is not connected" in refusal(cluster)


def test_a_task_cannot_be_paused_before_it_runs_or_after_it_has_finished() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.accept(a_task(), offers=[cluster.next_offer().offer_id])
    assert "only running tasks can be paused" in refusal(cluster)
    fence = cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].fence
    cluster.report(a_report(TaskState.FAILED, 1, fence=fence))
    assert "has no running task" in refusal(cluster)


def test_idle_reservations_count_against_the_limit_of_their_role() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    limit = Quantities((Quantity("cpus", 1_000),))
    cluster.feed(CommandRequested(1, SetRoles((RoleChange("db", limit=limit),))))
    assert refusal_in(ask(cluster, OperationKind.RESERVE)) is None
    assert refusal_in(ask(cluster, OperationKind.RESERVE)) is RefusalReason.INVALID


def a_cluster_that_proposes_a_volume() -> LedCluster:
    """The volume's role is at its limit, which concerns only new reservations."""
    cluster = LedCluster()
    cluster.agent_connects(info=_with_disk())
    limit = Quantities((Quantity("disk", 10_000),))
    cluster.feed(CommandRequested(1, SetRoles((RoleChange("db", limit=limit),))))
    ask(cluster, OperationKind.RESERVE, Resources.of({"disk(db)": 10_000}))
    cluster.holds_log = True
    volume = Kind("disk", "db", volume=VolumeName("files", "data")).text
    assert ask(cluster, OperationKind.CREATE, Resources.of({volume: 10_000})) == []
    return cluster


def test_an_agent_is_not_told_of_a_volume_before_it_is_admitted() -> None:
    cluster = a_cluster_that_proposes_a_volume()
    [proposal] = cluster.held_back
    cluster.agent_connects(link_id=LinkId(2), info=replace(_with_disk(), boot_id="boot-2"))
    assert not orders_in(cluster.release_one(proposal), KeepVolumes)


def test_an_agent_is_not_told_of_a_refused_volume() -> None:
    cluster = a_cluster_that_proposes_a_volume()
    [proposal] = cluster.held_back
    outcome = refused(RefusalReason.OVERLOADED, "busy")
    effects = cluster.feed(CommandDecided(proposal.entry.command, 0, outcome, REQUEST))
    assert refusal_in(effects) is RefusalReason.OVERLOADED
    assert not orders_in(effects, KeepVolumes)
