"""The line counter is exact, and interrupts code that exceeds its budget."""

import sys
from contextlib import suppress

import pytest

from tests.harness.line_counter import OverBudget, count_lines


def test_each_pass_through_a_comprehension_counts() -> None:
    _, few_lines = count_lines(lambda: [-number for number in range(10)])
    _, many_lines = count_lines(lambda: [-number for number in range(110)])
    assert many_lines - few_lines == 100


def test_an_endless_loop_is_interrupted_although_it_catches_exceptions() -> None:
    def loop_forever() -> None:
        with suppress(Exception):
            number = 0
            while True:
                number += 1

    previous_trace = sys.gettrace()
    with pytest.raises(OverBudget):
        count_lines(loop_forever, lines_max=100)
    assert sys.gettrace() is previous_trace
