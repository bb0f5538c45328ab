"""Budgets that are linear in the size of an input.

Tests count lines and bytes, which are the same on every machine. `make fuzz` limits the CPU time,
which includes all work in C.
"""

import gc
import signal
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final, NoReturn

from tests.harness.line_counter import OverBudget, count_lines

BASE_LINES: Final = 1_000_000
"""Enough for lazy imports."""
LINES_PER_BYTE: Final = 100
BASE_MEMORY_BYTES: Final = 500_000
MEMORY_BYTES_PER_BYTE: Final = 100
BASE_S: Final = 1.0
"""Enough for lazy imports."""
PER_BYTE_S: Final = 20e-6
"""About ten times what the slowest linear parser needs."""


def call_with_line_budget(function: Callable[[], object], size_bytes: int) -> None:
    """Call the function, and raise `OverBudget` when it has executed too many lines."""
    count_lines(function, lines_max=BASE_LINES + LINES_PER_BYTE * size_bytes)


class CountedString(str):
    """A string whose comparisons execute a line each, even in a loop in C such as `x in a_list`.

    The methods with which parsers take a name out of a string return counted strings too.
    """

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return str.__eq__(self, other)

    def __lt__(self, other: str) -> bool:
        return str.__lt__(self, other)

    def __hash__(self) -> int:
        return str.__hash__(self)

    def strip(self, chars: str | None = None, /) -> str:
        return CountedString(super().strip(chars))

    def removesuffix(self, suffix: str, /) -> str:
        return CountedString(super().removesuffix(suffix))


def make_strings_counted(value: object) -> Any:
    """Return a copy of a JSON value in which each string is a `CountedString`."""
    if isinstance(value, str):
        return CountedString(value)
    if isinstance(value, list):
        return [make_strings_counted(item) for item in value]
    if isinstance(value, dict):
        return {CountedString(key): make_strings_counted(item) for key, item in value.items()}
    return value


@contextmanager
def memory_budget(size_bytes: int) -> Iterator[None]:
    """Raise `OverBudget` after a block that has held too much memory at any time."""
    tracemalloc.start()
    try:
        yield
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    if peak_bytes > BASE_MEMORY_BYTES + MEMORY_BYTES_PER_BYTE * size_bytes:
        raise OverBudget(f"{size_bytes} bytes took {peak_bytes} bytes of memory")


@contextmanager
def cpu_budget(size_bytes: int, *, per_byte_s: float = PER_BYTE_S) -> Iterator[None]:
    """Interrupt the block when it has used its CPU time. Other processes do not count."""
    budget_s = BASE_S + per_byte_s * size_bytes

    def interrupt(_number: int, _frame: object) -> NoReturn:
        raise OverBudget(f"{size_bytes} bytes took more than {budget_s:.1f} s of CPU time")

    previous = signal.signal(signal.SIGVTALRM, interrupt)
    was_collecting = gc.isenabled()
    gc.disable()  # The cost of a collection depends on earlier tests.
    signal.setitimer(signal.ITIMER_VIRTUAL, budget_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)
        if was_collecting:
            gc.enable()
