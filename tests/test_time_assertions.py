"""No test asserts on elapsed real time or CPU time; see "Tests" in STYLE.md.

The check follows names within one file. It allows deadlines, which stop a test that hangs, and the
clock of an event loop, which may be virtual.
"""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.harness.sources import ROOT, name_of

TIMERS = "monotonic|perf_counter|process_time|thread_time"
CLOCK = rf"(time\.time|(time\.)?({TIMERS})|wall_ms|datetime\.now)(_ms|_ns)?\(\w*\)"
STORED_READING = re.compile(rf"= {CLOCK}")


def name_in(node: ast.AST) -> str | None:
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return name
        case _:
            return None


def find_bindings(tree: ast.AST) -> Iterator[tuple[str | None, ast.expr]]:
    """Yield each value that is assigned to a name, appended to it, or returned by it."""
    for node in ast.walk(tree):
        match node:
            case ast.Assign(targets=[target]):
                yield name_in(target), node.value
            case ast.AnnAssign(value=ast.expr() as value):
                yield name_in(node.target), value
            case ast.Call(func=ast.Attribute(value=target, attr="append"), args=[value]):
                yield name_in(target), value
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                for child in ast.walk(node):
                    if isinstance(child, ast.Return) and child.value is not None:
                        yield node.name, child.value
            case _:
                pass


def is_inequality(node: ast.AST) -> bool:
    if not isinstance(node, ast.Compare):
        return False
    return isinstance(node.ops[0], ast.Lt | ast.LtE | ast.Gt | ast.GtE)


def find_time_assertions(source: str) -> list[int]:
    """Return the lines of the assertions that bound the time since a reading of a real clock."""
    if not STORED_READING.search(source):  # Parsing all files would take seconds.
        return []
    tree = ast.parse(source)
    bindings = [(name, value) for name, value in find_bindings(tree) if name is not None]
    readings = {name for name, value in bindings if re.fullmatch(CLOCK, ast.unparse(value))}
    durations: set[str] = set()

    def is_duration(node: ast.AST) -> bool:
        if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Sub):
            return name_in(node.right) in readings
        if isinstance(node, ast.Compare) and re.fullmatch(CLOCK, ast.unparse(node.left)):
            limit = node.comparators[0]
            return isinstance(limit, ast.BinOp) and name_in(limit.left) in readings
        return name_in(node) in durations

    def has_duration(expression: ast.AST) -> bool:
        return any(map(is_duration, ast.walk(expression)))

    while derived := {name for name, value in bindings if has_duration(value)} - durations:
        durations.update(derived)

    assertions = [node for node in ast.walk(tree) if isinstance(node, ast.Assert)]
    return [
        assertion.lineno
        for assertion in assertions
        if any(is_inequality(node) and has_duration(node) for node in ast.walk(assertion.test))
    ]


def test_only_benchmarks_assert_on_elapsed_time() -> None:
    paths = set(ROOT.glob("tests/**/*.py")) - set(ROOT.glob("tests/bench/**/*.py"))
    violations = [
        f"{name_of(path)}:{line}"
        for path in sorted(paths)
        for line in find_time_assertions(path.read_text(encoding="utf-8"))
    ]
    assert violations == []


@pytest.mark.parametrize(
    "source",
    [
        "start = time.monotonic()\nassert time.monotonic() - start < 2",
        "start = time.monotonic()\nassert time.monotonic() < start + 2",
        "start = time.process_time()\nassert time.process_time() - start < 2",
        "start = monotonic_ms()\ntook = monotonic_ms() - start\nassert 500 <= took < 1500",
        "start = time.time()\nself.waits.append(time.time() - start)\nassert max(user.waits) < 5",
        "def run():\n start = perf_counter()\n return perf_counter() - start\nassert run() < 1",
    ],
)
def test_a_bound_on_elapsed_time_is_found(source: str) -> None:
    assert find_time_assertions(source) == [len(source.splitlines())]


@pytest.mark.parametrize(
    "source",
    [
        "deadline = time.monotonic() + 60\nassert time.monotonic() < deadline",
        "start = loop.time()\nassert loop.time() - start < 2",
        "start = time.time()\nassert attempts < 3, time.time() - start",
    ],
)
def test_deadlines_virtual_time_and_messages_are_allowed(source: str) -> None:
    assert find_time_assertions(source) == []
