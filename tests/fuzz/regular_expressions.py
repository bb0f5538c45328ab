"""Applies the reviewed regular expressions to long strings that almost match."""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from tests.fuzz.budgets import cpu_budget

REVIEW: Final = Path(__file__).with_name("regular_expressions.txt")
_parser: Any = import_module("re._parser")
_compiler: Any = import_module("re._compiler")


@dataclass(frozen=True, slots=True)
class Expression:
    pattern: str
    is_anchored: bool

    def generate_near_matches(self, length: int) -> Iterator[str]:
        """Yield strings with a repetition of about this length, which fail to match at the end."""
        nodes = _parser.parse(self.pattern)
        samples: list[str] = []
        for optional_count in (0, 1):
            short, *variants = _samples(nodes, optional_count=optional_count, length=length)
            samples.append(short[:-1] * (length // len(short or "x")))
            samples += variants
        for sample in dict.fromkeys(samples):
            yield sample[: len(sample) * 9 // 10] + "\0\n\0"

    def apply(self, string: str) -> None:
        re.fullmatch(self.pattern, string)
        if not self.is_anchored:
            re.findall(self.pattern, string)


def check_cpu_time(expression: Expression) -> None:
    """Raise `OverBudget` if the expression is slow on a string that almost matches."""
    for string in expression.generate_near_matches(50_000):
        with cpu_budget(len(string), per_byte_s=1e-6):
            expression.apply(string)


def list_linear_expressions() -> list[Expression]:
    """Return the distinct expressions whose verdict is that they take linear time."""
    expressions = []
    for verdict, _, literal in read_review():
        if verdict in ("bounded", "trusted"):
            continue
        pattern = ast.literal_eval(literal)
        if isinstance(pattern, bytes):
            pattern = pattern.decode("latin-1")
        expressions.append(Expression(pattern, is_anchored=verdict == "anchored"))
    return list(dict.fromkeys(expressions))


def read_review() -> list[list[str]]:
    return [line.split(maxsplit=2) for line in REVIEW.read_text(encoding="ascii").splitlines()]


def _samples(nodes: Any, *, optional_count: int, length: int) -> list[str]:
    """Return a short match, and one long match for each unbounded repetition or alternative."""
    parts = [_samples_of_node(node, optional_count=optional_count, length=length) for node in nodes]
    short = [samples[0] for samples in parts]
    variants = [
        "".join([*short[:position], sample, *short[position + 1 :]])
        for position, samples in enumerate(parts)
        for sample in samples[1:]
    ]
    return ["".join(short), *variants]


def _samples_of_node(node: Any, *, optional_count: int, length: int) -> list[str]:
    kind, arguments = node
    match str(kind):
        case "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
            least, most, body = arguments
            short, *variants = _samples(body, optional_count=optional_count, length=length)
            if most is _parser.MAXREPEAT:
                return [short * max(least, 1), short * (length // len(short or "x")), *variants]
            return [short * max(least, optional_count), *variants]
        case "SUBPATTERN":
            return _samples(arguments[-1], optional_count=optional_count, length=length)
        case "BRANCH":
            branches = (
                _samples(body, optional_count=optional_count, length=length)
                for body in arguments[1]
            )
            return [sample for samples in branches for sample in samples]
        case _:
            single = _compiler.compile(_parser.SubPattern(_parser.State(), [node]))
            return [next(filter(single.fullmatch, "a1 " + "".join(map(chr, range(128)))), "")]
