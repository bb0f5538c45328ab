"""Every regular expression and glob of the product has been reviewed for its running time.

`regular_expressions.txt` has a line for each: a verdict, the file, and the expression. Verdicts:

    linear    It takes linear time however it is used. This is tested.
    anchored  It takes linear time with `match` or `fullmatch`, its only uses. This is tested.
    bounded   Its input, or the glob of a user, is limited or validated first.
    trusted   No other user chooses the input.
"""

import ast
import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import pytest

from tests.fuzz.regular_expressions import (
    REVIEW,
    Expression,
    check_cpu_time,
    list_linear_expressions,
    read_review,
)
from tests.harness.line_counter import OverBudget

ROOT: Final = Path(__file__).parents[2]
_FUNCTIONS: Final = "compile match fullmatch search sub subn split findall finditer".split()  # noqa: SIM905
LENGTH: Final = 250_000
"""Matching happens in C, where no lines count. At this length, a linear expression takes
milliseconds, and a quadratic expression exceeds the timeout of the test."""
_parser: Any = import_module("re._parser")


def find_expressions() -> Iterator[tuple[str, str]]:
    """Yield each file with an expression: its literal, or its source if it is not constant."""
    for top in ("agent", "master", "replication", "trimast"):
        for path in sorted((ROOT / top).rglob("*.py")):
            source = path.read_text(encoding="utf-8")
            name = str(path.relative_to(ROOT))
            assert not re.search(r"from re import|import re as|import regex\b", source), name
            if re.search(r"\bre\.|fnmatch|pattern=", source):
                calls = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call))
                yield from ((name, found) for call in calls for found in _patterns_of(call, name))


def _patterns_of(call: ast.Call, file: str) -> Iterator[str]:
    function = ast.unparse(call.func)
    if function.startswith("re.") and function.removeprefix("re.") in _FUNCTIONS:
        yield _evaluate(call.args[0], file)
    elif function.startswith("fnmatch"):
        yield f"glob {ast.unparse(call.args[-1])}"
    elif function.endswith("Meta"):
        yield from (_evaluate(word.value, file) for word in call.keywords if word.arg == "pattern")


def _evaluate(pattern: ast.expr, file: str) -> str:
    if isinstance(pattern, ast.Constant):
        return ascii(pattern.value)
    path = file.removeprefix("trimast/").removesuffix(".py")
    module = import_module(f"trimast.{path}".replace("/", "."))
    try:
        return ascii(eval(ast.unparse(pattern), vars(module)))
    except NameError:
        names = {node.id for node in ast.walk(pattern) if isinstance(node, ast.Name)}
        return f"built from {', '.join(sorted(names))}"


def test_every_expression_has_been_reviewed() -> None:
    reviewed = {(file, expression) for _, file, expression in read_review()}
    assert set(find_expressions()) == reviewed, f"review the changes, and update {REVIEW.name}"


@pytest.mark.timeout(20)
@pytest.mark.parametrize("expression", list_linear_expressions())
def test_the_expressions_for_untrusted_text_take_linear_time(expression: Expression) -> None:
    for string in expression.generate_near_matches(LENGTH):
        expression.apply(string)


def test_the_expression_that_stopped_release_1_0_is_noticed() -> None:
    """It takes exponential time, so no machine is fast enough to pass."""
    pattern = r"!?\s*\w+\((?:\s*(?:`[^`]*`|\"[^\"\\]*\")\s*,?)*\)"
    with pytest.raises(OverBudget):
        check_cpu_time(Expression(pattern, is_anchored=True))


def test_the_registry_matches_only_short_names() -> None:
    for _, file, expression in read_review():
        if file.startswith("master/registry/"):
            _, longest = _parser.parse(ast.literal_eval(expression)).getwidth()
            assert longest <= 64, f"{file}: parse text before the proposal"
