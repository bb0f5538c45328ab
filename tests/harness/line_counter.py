"""Measures work in lines or calls of Python, which do not depend on the speed of the machine.

Each pass through a loop or a comprehension counts. Work in C does not, such as copying a dict or
matching a regular expression, and neither does work in other threads.
"""

import gc
import sys
from collections import Counter
from collections.abc import Callable
from types import FrameType
from typing import Any


class OverBudget(BaseException):
    """The code has done more work than it may. No `except Exception` in it can hide that."""


def count_lines[Result](
    function: Callable[[], Result], *, lines_max: int = sys.maxsize
) -> tuple[Result, int]:
    """Call the function, and return its result and the number of lines that it has executed.

    Raises:
        OverBudget: The function was interrupted after `lines_max` lines.
    """
    lines = 0

    def trace(_frame: FrameType, event: str, _argument: object) -> Any:
        nonlocal lines
        if event == "line":
            lines += 1
            if lines > lines_max:
                raise OverBudget(f"executed more than {lines_max} lines")
        return trace

    was_collecting = gc.isenabled()
    gc.disable()  # A collection would run the finalizers of unrelated objects.
    previous_trace = sys.gettrace()
    sys.settrace(trace)
    try:
        result = function()
    finally:
        sys.settrace(previous_trace)
        if was_collecting:
            gc.enable()
    return result, lines


def count_calls(function: Callable[[], object]) -> Counter[str]:
    """Call the function, and return how often each function of the product has been entered.

    Libraries do not count, so that their upgrades change nothing. A generator counts each time
    that it is resumed.
    """
    calls: Counter[str] = Counter()

    def profile(frame: FrameType, event: str, _argument: object) -> None:
        module = frame.f_globals.get("__name__", "")
        if event == "call" and module.startswith("trimast."):
            calls[f"{module}.{frame.f_code.co_qualname}"] += 1

    previous_profile = sys.getprofile()
    gc.collect()  # Otherwise, the finalizers of unrelated objects could run meanwhile.
    sys.setprofile(profile)
    try:
        function()
    finally:
        sys.setprofile(previous_profile)
    return calls
