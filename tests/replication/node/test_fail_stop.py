"""A fatal error has a cause, and a remedy if there is one."""

import errno

import pytest

from trimast.replication.node.fail_stop import FailStop, Fatal, FatalCause
from trimast.replication.raft.applier import StateMachineRaised


def end_of(error: Exception) -> Fatal:
    told: list[Fatal] = []
    with FailStop(told.append):
        raise error
    [fatal] = told
    return fatal


def while_applying() -> StateMachineRaised:
    raised = StateMachineRaised("at entry 7: MemoryError()")
    raised.__cause__ = MemoryError()
    return raised


@pytest.mark.parametrize("error", [MemoryError(), while_applying()])
def test_out_of_memory_is_reported_with_a_remedy(error: Exception) -> None:
    fatal = end_of(error)
    assert fatal.cause is FatalCause.OUT_OF_MEMORY
    assert "ran out of memory" in str(fatal)
    assert "limit of its unit" in str(fatal)


def test_an_error_without_a_text_is_named() -> None:
    assert str(end_of(ValueError())) == "ValueError()"


def test_a_full_disk_and_a_broken_one_have_different_causes() -> None:
    causes = [end_of(OSError(number, "x")).cause for number in (errno.ENOSPC, errno.EIO)]
    assert causes == [FatalCause.DISK_FULL, FatalCause.DISK_FAILED]
