"""Budgets that are linear in the size of an input.

Tests count lines, which is the same on every machine. `make fuzz` limits the CPU time, which
includes work in C.
"""

import gc
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NoReturn

from tests.harness.line_counter import OverBudget, count_lines

BASE_LINES: Final = 1_000_000
"""Enough for lazy imports."""
LINES_PER_BYTE: Final = 100
BASE_S: Final = 1.0
"""Enough for lazy imports."""
PER_BYTE_S: Final = 20e-6
"""About ten times what the slowest linear parser needs."""


def call_with_line_budget(function: Callable[[], object], size_bytes: int) -> None:
    """Call the function, and raise `OverBudget` when it has executed too many lines."""
    count_lines(function, lines_max=BASE_LINES + LINES_PER_BYTE * size_bytes)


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
