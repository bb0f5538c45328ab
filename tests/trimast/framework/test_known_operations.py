"""Each operation finishes once for its scheduler."""

from msgspec.structs import replace

from trimast.framework.known_operations import KnownOperations, make_dropped_updates
from trimast.framework.operations import reserve, tracked
from trimast.model.ids import AgentId, FrameworkId, OperationId
from trimast.model.operation import OperationState, OperationUpdate

FRAMEWORK, AGENT, OPERATION = FrameworkId("f"), AgentId("a"), OperationId("op-1")
FINISHED = OperationUpdate(FRAMEWORK, OPERATION, AGENT, OperationState.FINISHED, uuid=b"u" * 16)
RESPONSE = replace(FINISHED, uuid=b"")
RESERVE = tracked(reserve("db", cpus=1), OPERATION)


def with_one_begun() -> KnownOperations:
    known = KnownOperations(remembered_max=2)
    known.record_started([RESERVE, reserve("db", cpus=1)])
    return known


def test_an_operation_is_open_until_its_terminal_state() -> None:
    known = with_one_begun()
    assert list(known.open_ids) == [OPERATION]
    assert known.take(replace(RESPONSE, state=OperationState.PENDING))
    assert list(known.open_ids) == [OPERATION]
    assert known.take(FINISHED)
    assert list(known.open_ids) == []


def test_repeated_updates_and_responses_are_recognised() -> None:
    known = with_one_begun()
    assert [known.take(each) for each in (FINISHED, FINISHED, RESPONSE)] == [True, False, False]


def test_a_response_that_was_requested_is_reported() -> None:
    known = KnownOperations(remembered_max=2)
    assert not known.take(RESPONSE)
    known.record_query([OPERATION])
    assert known.take(RESPONSE)
    known.record_query_for_all()
    assert known.take(RESPONSE)


def test_the_memory_is_limited() -> None:
    known = KnownOperations(remembered_max=2)
    updates = [replace(FINISHED, uuid=bytes([n]) * 16) for n in range(3)]
    assert [known.take(update) for update in (*updates, updates[2], updates[0])] == [
        True,
        True,
        True,
        False,
        True,
    ]


def test_operations_without_a_leader_are_dropped_if_they_have_an_id() -> None:
    [update] = make_dropped_updates(
        FRAMEWORK, AGENT, [reserve("db", cpus=1), RESERVE], "no master leads"
    )
    assert (update.operation_id, update.state) == (OPERATION, OperationState.DROPPED)
    assert update.message == "no master leads"
