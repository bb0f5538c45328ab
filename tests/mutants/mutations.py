"""The faults that are put into functions: a flipped comparison, a dropped operand or call."""

import ast
import operator
from collections.abc import Callable, Iterator
from copy import copy
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

_FLIPPED: Final[dict[type[ast.cmpop], type[ast.cmpop]]] = {
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
    ast.Is: ast.IsNot,
    ast.IsNot: ast.Is,
    ast.In: ast.NotIn,
    ast.NotIn: ast.In,
    # An order changes only at its boundary, which is the likelier mistake and the harder to notice.
    ast.Lt: ast.LtE,
    ast.LtE: ast.Lt,
    ast.Gt: ast.GtE,
    ast.GtE: ast.Gt,
}


@dataclass(frozen=True)
class Mutation:
    """The replacement of one expression.

    Attributes:
        watched: Parts of `original`, in the order of their evaluation.
        matters: Takes their values, and returns whether the replacement may change the result.
    """

    original: ast.expr
    replacement: ast.expr
    watched: tuple[ast.expr, ...]
    matters: Callable[..., bool] = lambda _: True


@dataclass(frozen=True)
class Mutant:
    """A source file with one mutation. All mutants of a file share its syntax tree."""

    path: Path
    module: ast.Module
    mutation: Mutation

    def __str__(self) -> str:
        original = self.mutation.original
        change = f"`{ast.unparse(original)}` -> `{ast.unparse(self.mutation.replacement)}`"
        return f"{self.path}:{original.lineno}: {change}"


def list_mutants(path: Path) -> list[Mutant]:
    """Return all mutants of the functions in a source file."""
    module = ast.parse(path.read_text(encoding="utf-8"))
    nodes = _walk_functions(module, is_in_function=False)
    return [Mutant(path, module, mutation) for node in nodes for mutation in _mutate(node)]


def _walk_functions(node: ast.AST, *, is_in_function: bool) -> Iterator[ast.AST]:
    if isinstance(node, ast.Assert):
        return  # Assertions are no behavior: weakening one changes nothing.
    if is_in_function:
        yield node
    is_in_function = is_in_function or isinstance(node, ast.FunctionDef)
    for child in ast.iter_child_nodes(node):
        yield from _walk_functions(child, is_in_function=is_in_function)


def _mutate(node: ast.AST) -> list[Mutation]:
    match node:
        case ast.Compare():
            return [_flip_comparison(node, position) for position in range(len(node.ops))]
        case ast.BoolOp():
            return [_drop_operand(node, operand) for operand in node.values]
        case ast.Expr(value=ast.Call() as call):
            # The callee is watched, because the call itself may raise.
            return [Mutation(call, ast.Constant(None), watched=(call.func,))]
        case _:
            return []


def _flip_comparison(node: ast.Compare, position: int) -> Mutation:
    flipped = copy(node)
    flipped.ops = list(node.ops)
    flipped.ops[position] = _FLIPPED[type(node.ops[position])]()
    if isinstance(node.ops[position], ast.Lt | ast.LtE | ast.Gt | ast.GtE):
        operands = (node.left, *node.comparators)[position : position + 2]
        return Mutation(node, flipped, operands, operator.eq)
    return Mutation(node, flipped, watched=(node,))


def _drop_operand(node: ast.BoolOp, dropped: ast.expr) -> Mutation:
    operands = [operand for operand in node.values if operand is not dropped]
    replacement = operands[0]
    if len(operands) > 1:
        replacement = ast.BoolOp(node.op, operands)
    if any(isinstance(part, ast.NamedExpr) for part in ast.walk(dropped)):
        return Mutation(node, replacement, watched=(dropped,))
    # True in `and`, and False in `or`, leave the result to the other operands. This ignores side
    # effects, so the tests may kill a few more mutants than are counted.
    neutral = isinstance(node.op, ast.And)
    return Mutation(node, replacement, (dropped,), partial(operator.is_not, neutral))
