"""The faults that are put into functions: a flipped comparison, a dropped operand or call."""

import ast
from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass
from pathlib import Path
from types import CodeType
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
class Mutant:
    """A module in which one expression is replaced.

    Attributes:
        module: The syntax tree that contains `original`.
    """

    path: Path
    module: ast.Module
    original: ast.expr
    replacement: ast.expr

    @property
    def lines(self) -> range:
        assert self.original.end_lineno is not None
        return range(self.original.lineno, self.original.end_lineno + 1)

    def __str__(self) -> str:
        change = f"`{ast.unparse(self.original)}` -> `{ast.unparse(self.replacement)}`"
        return f"{self.path}:{self.original.lineno}: {change}"

    def compile(self) -> CodeType:
        """Return the code of the mutated module. This changes `module`, which mutants share."""
        _Replacer(self).visit(self.module)
        return compile(self.module, self.path, "exec")


class _Replacer(ast.NodeTransformer):
    def __init__(self, mutant: Mutant) -> None:
        self._mutant = mutant

    def visit(self, node: ast.AST) -> ast.AST:
        if node is self._mutant.original:
            return ast.copy_location(self._mutant.replacement, node)
        return self.generic_visit(node)


def list_mutants(path: Path) -> list[Mutant]:
    """Return all mutants of the functions in a source file."""
    module = ast.parse(path.read_text(encoding="utf-8"))
    return [
        Mutant(path, module, original, replacement)
        for node in _walk_functions(module, is_in_function=False)
        for original, replacement in _mutate(node)
    ]


def _walk_functions(node: ast.AST, *, is_in_function: bool) -> Iterator[ast.AST]:
    if isinstance(node, ast.Assert):
        return  # Assertions are no behavior: weakening one changes nothing.
    if is_in_function:
        yield node
    is_in_function = is_in_function or isinstance(node, ast.FunctionDef)
    for child in ast.iter_child_nodes(node):
        yield from _walk_functions(child, is_in_function=is_in_function)


def _mutate(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr]]:
    match node:
        case ast.Compare():
            for position, operator in enumerate(node.ops):
                flipped = copy(node)
                flipped.ops = list(node.ops)
                flipped.ops[position] = _FLIPPED[type(operator)]()
                yield node, flipped
        case ast.BoolOp():
            for dropped in node.values:
                operands = [operand for operand in node.values if operand is not dropped]
                if len(operands) == 1:
                    yield node, operands[0]
                else:
                    yield node, ast.BoolOp(node.op, operands)
        case ast.Expr(value=ast.Call() as call):
            yield call, ast.Constant(None)
        case _:
            pass
