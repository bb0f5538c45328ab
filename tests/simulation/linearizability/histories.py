"""Histories that are known to be linearizable, or not to be."""

from tests.simulation.linearizability.checker import Operation
from tests.simulation.linearizability.models import Read, Write


def write(called: float, returned: float | None, value: int, key: str = "k") -> Operation:
    return Operation(called, returned, Write(value), None, key)


def read(called: float, returned: float, told: int | None, key: str = "k") -> Operation:
    return Operation(called, returned, Read(), told, key)


GOOD: dict[str, list[Operation]] = {
    "nothing": [],
    "in sequence": [write(0, 1, 1), read(2, 3, 1), write(4, 5, 2), read(6, 7, 2)],
    "a read during a write sees the old": [write(0, 9, 1), read(1, 2, None)],
    "a read during a write sees the new": [write(0, 9, 1), read(1, 2, 1)],
    "an unknown write that was seen": [write(0, None, 1), read(5, 6, 1)],
    "an unknown write that never was": [write(0, None, 1), read(5, 6, None), read(7, 8, None)],
    "an unknown write that came late": [write(0, None, 1), read(5, 6, None), read(7, 8, 1)],
    "keys apart": [write(0, 1, 1, "a"), write(2, 3, 2, "b"), read(4, 5, 1, "a")],
    "told at the moment of the next call": [write(0, 1, 1), read(1, 2, None)],
}
BAD: dict[str, list[Operation]] = {
    "a stale read": [write(0, 1, 1), write(2, 3, 2), read(4, 5, 1)],
    "a lost write": [write(0, 1, 1), read(2, 3, None)],
    "a read from nowhere": [read(0, 1, 7)],
    "back to the old": [write(0, 9, 1), read(1, 2, 1), read(3, 4, None)],
    "an unknown write comes and goes": [write(0, None, 1), read(1, 2, 1), read(3, 4, None)],
    "an unknown write before its call": [read(0, 1, 1), write(2, None, 1)],
    "two see two orders": [
        *(write(0, 1, 1), write(0, 1, 2)),
        *(read(2, 3, 1), read(4, 5, 2), read(6, 7, 1)),
    ],
}
