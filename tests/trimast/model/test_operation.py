import pytest

from trimast.framework.operations import create_volume, destroy_volumes, reserve, unreserve
from trimast.model.operation import (
    PATH_CHARS_MAX,
    Operation,
    OperationKind,
    OperationState,
    validate_container_path,
    validate_operation,
)
from trimast.model.resource_kind import plain
from trimast.model.resources import NOTHING, Resources

RESERVE = reserve("db", cpus=1, disk_mib=64)
CREATE = create_volume("db", "files", "data", disk_mib=64)
ALL = [RESERVE, CREATE, unreserve(RESERVE.resources), destroy_volumes(CREATE.resources)]


@pytest.mark.parametrize("operation", ALL, ids=lambda each: each.kind)
def test_operations_do_not_change_the_total(operation: Operation) -> None:
    assert plain(operation.consumed) == plain(operation.converted)
    assert operation.consumed != operation.converted
    assert validate_operation(operation) is None


def test_operations_can_be_reversed() -> None:
    for done, undone in ((RESERVE, ALL[2]), (CREATE, ALL[3])):
        assert (done.consumed, done.converted) == (undone.converted, undone.consumed)


@pytest.mark.parametrize(
    ("operation", "fault"),
    [
        (Operation(OperationKind.RESERVE, NOTHING), "names no resources"),
        (Operation(OperationKind.RESERVE, Resources.of({"cpus": 1})), "not reserved for a role"),
        (Operation(OperationKind.RESERVE, CREATE.resources), "is a persistent volume"),
        (Operation(OperationKind.CREATE, RESERVE.resources), "is not a persistent volume"),
        (create_volume("db", "a/b", "data", disk_mib=1), "persistence ID is invalid"),
        (create_volume("db", "..", "data", disk_mib=1), "persistence ID is invalid"),
        (create_volume("db", "a", "/data", disk_mib=1), "relative to the sandbox"),
        (create_volume("db", "a", "x/../../y", disk_mib=1), "relative to the sandbox"),
        (create_volume("db", "a", "stdout", disk_mib=1), "reserved in the sandbox"),
        (
            Operation(
                OperationKind.CREATE,
                CREATE.resources + create_volume("db", "files", "b", disk_mib=1).resources,
            ),
            "names a persistence ID twice",
        ),
    ],
)
def test_impossible_operations_are_refused_with_the_reason(
    operation: Operation, fault: str
) -> None:
    assert fault in (validate_operation(operation) or "")


def test_pending_operations_are_not_terminal() -> None:
    open_states = [state for state in OperationState if not state.is_terminal]
    assert open_states == [
        OperationState.PENDING,
        OperationState.UNREACHABLE,
        OperationState.RECOVERING,
    ]


def test_the_path_of_a_volume_is_printable_and_of_limited_length() -> None:
    longest = "x" * PATH_CHARS_MAX
    assert validate_container_path(longest) is None
    for path in ("", "a\n", f"{longest}x"):
        assert "printable characters" in (validate_container_path(path) or "")
