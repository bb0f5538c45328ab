"""Changes the functions of this process, to watch or to replace expressions in them.

This also changes the syntax trees of the mutants, so it is done only in forked processes.
"""

import ast
import builtins
import gc
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from types import CodeType, FunctionType
from typing import Final

from tests.mutants.mutations import Mutant

Functions = dict[Path, list[FunctionType]]
_PROBE: Final = "__probe__"


def install_mutant(mutant: Mutant, functions: Functions) -> None:
    mutation = mutant.mutation

    def replace(node: ast.expr) -> ast.expr:
        if node is mutation.original:
            return ast.copy_location(mutation.replacement, node)
        return node

    _Rewriter(replace).visit(mutant.module)
    _install(mutant.path, mutant.module, functions)


def install_probes(mutants: list[Mutant], functions: Functions) -> set[int]:
    """Return a set that receives the index of a mutant whenever it may have changed a result."""
    reached: set[int] = set()
    values: list[list[object]] = [[None] * len(mutant.mutation.watched) for mutant in mutants]
    watchers: dict[ast.expr, list[tuple[int, int]]] = defaultdict(list)
    for index, mutant in enumerate(mutants):
        for position, node in enumerate(mutant.mutation.watched):
            watchers[node].append((index, position))

    def probe(index: int, position: int, value: object) -> object:
        if index not in reached:
            operands = values[index]
            operands[position] = value
            if position == len(operands) - 1 and mutants[index].mutation.matters(*operands):
                reached.add(index)
        return value

    def wrap(node: ast.expr) -> ast.expr:
        for index, position in watchers.get(node, ()):
            arguments = [ast.Constant(index), ast.Constant(position), node]
            node = ast.copy_location(ast.Call(ast.Name(_PROBE, ast.Load()), arguments, []), node)
        return node

    setattr(builtins, _PROBE, probe)
    for path, module in {mutant.path: mutant.module for mutant in mutants}.items():
        _Rewriter(wrap).visit(module)
        _install(path, ast.fix_missing_locations(module), functions)
    return reached


class _Rewriter(ast.NodeTransformer):
    def __init__(self, rewrite: Callable[[ast.expr], ast.expr]) -> None:
        self._rewrite = rewrite

    def visit(self, node: ast.AST) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node, ast.expr):
            return self._rewrite(node)
        return node


def find_functions() -> Functions:
    """Return all functions of this process by their source file."""
    by_filename: dict[str, list[FunctionType]] = defaultdict(list)
    for candidate in gc.get_objects():
        if type(candidate) is FunctionType:
            by_filename[candidate.__code__.co_filename].append(candidate)
    by_path: Functions = defaultdict(list)
    for filename, functions in by_filename.items():
        by_path[Path(filename).resolve()] += functions
    return by_path


def _install(path: Path, module: ast.Module, functions: Functions) -> None:
    """Change the functions in place, because other modules have imported them already."""
    mutated = {_identify(code): code for code in _walk_code(compile(module, path, "exec"))}
    for function in functions[path.resolve()]:
        code = mutated.get(_identify(function.__code__))
        # A mutant may drop the last use of a variable of a closure.
        if code is not None and code.co_freevars == function.__code__.co_freevars:
            function.__code__ = code


def _identify(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno


def _walk_code(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            if constant.co_name != "<lambda>":  # Several may share a name and a line.
                yield constant
            yield from _walk_code(constant)
