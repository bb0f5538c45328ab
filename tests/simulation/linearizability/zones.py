"""Checks histories of a register fast, if all written values are different.

Source: Gibbons & Korach, "Testing Shared Memories", SIAM Journal on Computing 1997, section 5.1. In
every valid order, a write is followed directly by the reads of its value. So each such group has a
time zone, and only two kinds of pairs of zones conflict.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from itertools import pairwise

from tests.simulation.linearizability.checker import Operation
from tests.simulation.linearizability.models import Read, Write

_INFINITE = float("inf")


@dataclass(slots=True)
class _Group:
    """The write of one value, and the reads that returned the value.

    Attributes:
        written_s: when its write was called; infinite while no write is known.
        first_return_s: at least one operation of the group took effect before this.
        last_call_s: at least one operation of the group took effect after this.
    """

    written_s: float = _INFINITE
    first_read_s: float = _INFINITE
    first_return_s: float = _INFINITE
    last_call_s: float = -_INFINITE


def fits_some_order(history: Iterable[Operation]) -> bool:
    """For reads and writes only. None is the value before all writes. Unanswered writes are
    allowed; they count if their value was read."""
    by_key: dict[Hashable, list[Operation]] = defaultdict(list)
    for operation in history:
        by_key[operation.key].append(operation)
    return all(_fits(part) for part in by_key.values())


def _fits(history: list[Operation]) -> bool:
    groups = _groups(history)
    if any(group.first_read_s < group.written_s for group in groups):
        return False  # The value was read before it was written, or was never written.
    forward = sorted(
        (group.first_return_s, group.last_call_s)
        for group in groups
        if group.first_return_s < group.last_call_s
    )
    if any(begin_s < end_s for (_, end_s), (begin_s, _) in pairwise(forward)):
        return False
    backward = [group for group in groups if group.first_return_s >= group.last_call_s]
    return not any(
        begin_s < group.last_call_s and group.first_return_s < end_s
        for group in backward
        for begin_s, end_s in forward
    )


def _groups(history: list[Operation]) -> list[_Group]:
    groups: dict[object, _Group] = defaultdict(_Group)
    groups[None] = _Group(-_INFINITE, _INFINITE, -_INFINITE, -_INFINITE)
    for operation in history:
        returned_s = _INFINITE if operation.returned is None else operation.returned
        if isinstance(operation.asked, Write):
            group = groups[operation.asked.value]
            assert group.written_s == _INFINITE, "a value was written twice"
            group.written_s = operation.called
        elif isinstance(operation.asked, Read) and operation.returned is not None:
            group = groups[operation.told]
            group.first_read_s = min(group.first_read_s, returned_s)
        else:
            continue
        group.first_return_s = min(group.first_return_s, returned_s)
        group.last_call_s = max(group.last_call_s, operation.called)
    # An unanswered write whose value was never read may not have happened.
    return [group for group in groups.values() if group.first_return_s < _INFINITE]
