"""A function travels to an agent, and its results travel back."""

import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from trimast.jobs.calls import payload
from trimast.jobs.calls.payload import (
    START,
    RemoteTraceback,
    chunks_of,
    pack_calls,
    result_of,
    unpack_outcomes,
)


def called(
    sandbox: Path, function: Callable[[Any], Any], items: Sequence[Any], retries: int = 0
) -> list[Any]:
    """The results of a process, or the exceptions."""
    (sandbox / "calls").write_bytes(pack_calls(function, [items], retries))
    variables = {"MESOS_SANDBOX": str(sandbox), "TRIMAST_TASK_NUMBER": "0"}
    subprocess.run([sys.executable, "-c", START], env=variables, cwd=sandbox, check=True)
    results: list[Any] = []
    for outcome in unpack_outcomes((sandbox / "results.0.last").read_bytes()):
        try:
            results.append(result_of(outcome))
        except Exception as error:
            results.append(error)
    return results


def test_results_and_exceptions_return(tmp_path: Path) -> None:
    factor = 2
    results = called(tmp_path, lambda item: factor / item, [1, 0, 4])
    assert (results[0], results[2]) == (2.0, 0.5)
    assert isinstance(results[1], ZeroDivisionError)
    assert isinstance(results[1].__cause__, RemoteTraceback)
    assert "test_packing" in str(results[1].__cause__) or "lambda" in str(results[1].__cause__)


class Odd(Exception):
    """Cannot be created from its arguments."""

    def __init__(self, one: str, two: str) -> None:
        super().__init__(one + two)


def test_an_exception_that_cannot_return_is_described(tmp_path: Path) -> None:
    def fail(_item: Any) -> None:
        raise Odd("no", "thing")

    [error] = called(tmp_path, fail, [1])
    assert isinstance(error, RuntimeError)
    assert str(error).endswith("Odd: nothing")


def test_a_call_that_raises_is_repeated(tmp_path: Path) -> None:
    def count(path: str) -> int:
        with open(path, "a") as file:
            file.write("x")
        size = os.path.getsize(path)
        if size < 3:
            raise OSError("not yet")
        return size

    assert called(tmp_path, count, [str(tmp_path / "tries")], retries=2) == [3]


def test_items_are_dealt_to_as_many_processes_as_can_run() -> None:
    assert chunks_of(range(5), 1, None) == [range(0, 5, 2), range(1, 5, 2)]
    assert len(chunks_of(range(10_000), 8, None)) == 16
    assert [len(chunk) for chunk in chunks_of(range(5), 8, 2)] == [2, 2, 1]
    assert chunks_of([1, 2], 0, None) == [[1], [2]]


def test_large_functions_are_refused_with_the_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(payload, "CONTENT_BYTES_MAX", 1000)
    data = os.urandom(1000)
    with pytest.raises(ValueError, match="write large data to a file"):
        pack_calls(lambda _item: data, [[1]], 0)
