"""Reconciliation of operations."""

from tests.harness.leader.led_cluster import AGENT, LINK, STREAM, LedCluster
from tests.harness.leader.operations import OPERATION, RESERVE, a_cluster, accepted, reserved, told
from trimast.framework.operations import reserve, tracked
from trimast.master.leader.events import AgentDisconnected, OperationStatesRequested
from trimast.master.leader.presence import StreamId
from trimast.model.ids import AgentId, FrameworkId, OperationId
from trimast.model.operation import OperationState

LOST = OperationId("lost")


def ask(
    cluster: LedCluster, *operations: tuple[OperationId, AgentId | None]
) -> list[tuple[OperationId, OperationState, AgentId]]:
    updates = told(cluster.feed(OperationStatesRequested(STREAM, operations)))
    assert all(update.uuid == b"" for update in updates)
    return [(update.operation_id, update.state, update.agent_id) for update in updates]


def test_unacknowledged_operations_are_reconciled_with_their_result() -> None:
    cluster, _ = reserved()
    finished = [(OPERATION, OperationState.FINISHED, AGENT)]
    assert ask(cluster) == ask(cluster, (OPERATION, None)) == finished


def test_unregistered_operations_are_unknown() -> None:
    cluster = a_cluster()
    for agent_id in (None, AGENT, AgentId("nobody")):
        assert ask(cluster, (LOST, agent_id)) == [(LOST, OperationState.UNKNOWN, agent_id or "")]
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(40_000)
    assert ask(cluster, (LOST, AGENT)) == [(LOST, OperationState.UNREACHABLE, AGENT)]


def test_undecided_operations_are_pending() -> None:
    cluster = a_cluster()
    event = accepted(cluster, RESERVE, tracked(reserve("db", cpus=1), "op-2"))
    cluster.holds_log = True
    cluster.feed(event)
    second = OperationId("op-2")
    pending = OperationState.PENDING
    assert ask(cluster, (OPERATION, None), (second, None)) == [
        (OPERATION, pending, AGENT),
        (second, pending, AGENT),
    ]


def test_an_operation_is_pending_only_under_its_own_id_and_framework() -> None:
    cluster = a_cluster()
    event = accepted(cluster, RESERVE)
    cluster.framework_subscribes(FrameworkId("f2"), stream_id=StreamId(2))
    cluster.holds_log = True
    cluster.feed(event)
    for stream_id, operation_id in ((STREAM, LOST), (StreamId(2), OPERATION)):
        [update] = told(cluster.feed(OperationStatesRequested(stream_id, ((operation_id, None),))))
        assert update.state is OperationState.UNKNOWN
