"""Runs a computation that yields between its steps."""

from collections.abc import Generator


def finish_steps[T](steps: Generator[None, None, T]) -> T:
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
