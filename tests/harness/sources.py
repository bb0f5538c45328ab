"""Finds and reads the source files of the product."""

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]


def sources() -> list[Path]:
    """Return all Python files of the project, without generated ones and tests."""
    tops = ("agent", "master", "protos", "replication", "trimast")
    paths = (path for top in tops for path in (ROOT / top).rglob("*.py"))
    return sorted(p for p in paths if not p.stem.endswith(("_pb2", "_pb2_grpc")))


def name_of(path: Path) -> str:
    return str(path.relative_to(ROOT))


def texts_of(path: Path) -> Iterator[str]:
    """Yield all strings in a file but docstrings, with … for the values in them."""
    nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if node in docstrings:
            continue
        if isinstance(node, ast.JoinedStr):
            yield "".join(
                str(part.value) if isinstance(part, ast.Constant) else "…" for part in node.values
            )
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
