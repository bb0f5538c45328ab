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

from tests.fuzz.cpu_budget import OverBudget, cpu_budget

ROOT: Final = Path(__file__).parents[2]
REVIEW: Final = Path(__file__).with_name("regular_expressions.txt")
_FUNCTIONS: Final = "compile match fullmatch search sub subn split findall finditer".split()  # noqa: SIM905
_REPEATS: Final = 50_000
_parser: Any = import_module("re._parser")
_compiler: Any = import_module("re._compiler")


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


def read_review() -> list[list[str]]:
    return [line.split(maxsplit=2) for line in REVIEW.read_text(encoding="ascii").splitlines()]


def _samples(nodes: Any, *, optional_count: int) -> list[str]:
    """Return a short match, and one long match for each unbounded repetition or alternative."""
    parts = [_samples_of_node(node, optional_count=optional_count) for node in nodes]
    short = [samples[0] for samples in parts]
    variants = [
        "".join([*short[:position], sample, *short[position + 1 :]])
        for position, samples in enumerate(parts)
        for sample in samples[1:]
    ]
    return ["".join(short), *variants]


def _samples_of_node(node: Any, *, optional_count: int) -> list[str]:
    kind, arguments = node
    match str(kind):
        case "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
            least, most, body = arguments
            short, *variants = _samples(body, optional_count=optional_count)
            if most is _parser.MAXREPEAT:
                return [short * max(least, 1), short * (_REPEATS // len(short or "x")), *variants]
            return [short * max(least, optional_count), *variants]
        case "SUBPATTERN":
            return _samples(arguments[-1], optional_count=optional_count)
        case "BRANCH":
            branches = (_samples(body, optional_count=optional_count) for body in arguments[1])
            return [sample for samples in branches for sample in samples]
        case _:
            single = _compiler.compile(_parser.SubPattern(_parser.State(), [node]))
            return [next(filter(single.fullmatch, "a1 " + "".join(map(chr, range(128)))), "")]


def check_linear(pattern: str | bytes, *, is_anchored: bool) -> None:
    """Apply an expression to long strings that almost match. Raises `OverBudget`."""
    text = pattern if isinstance(pattern, str) else pattern.decode("latin-1")
    expression = re.compile(text)
    for optional_count in (0, 1):
        short, *variants = _samples(_parser.parse(text), optional_count=optional_count)
        for sample in [short[:-1] * (_REPEATS // len(short or "x")), *variants]:
            broken = sample[: len(sample) * 9 // 10] + "\0\n\0"
            with cpu_budget(len(broken), per_byte_s=1e-6):
                expression.fullmatch(broken)
                if not is_anchored:
                    expression.findall(broken)


def test_every_expression_has_been_reviewed() -> None:
    reviewed = {(file, expression) for _, file, expression in read_review()}
    assert set(find_expressions()) == reviewed, f"review the changes, and update {REVIEW.name}"


def test_the_expressions_for_untrusted_text_take_linear_time() -> None:
    for verdict, file, expression in read_review():
        if verdict not in ("bounded", "trusted"):
            try:
                check_linear(ast.literal_eval(expression), is_anchored=verdict == "anchored")
            except OverBudget as error:
                pytest.fail(f"{file}: {expression}: {error}")


def test_the_expression_that_stopped_release_1_0_is_noticed() -> None:
    with pytest.raises(OverBudget):
        check_linear(r"!?\s*\w+\((?:\s*(?:`[^`]*`|\"[^\"\\]*\")\s*,?)*\)", is_anchored=True)


def test_the_registry_matches_only_short_names() -> None:
    for _, file, expression in read_review():
        if file.startswith("master/registry/"):
            _, longest = _parser.parse(ast.literal_eval(expression)).getwidth()
            assert longest <= 64, f"{file}: parse text before the proposal"
