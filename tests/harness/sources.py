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


def list_repository_files() -> list[Path]:
    """Return the files of the checkout, without what builds and tools have left."""
    paths = []
    for directory, subdirectories, names in ROOT.walk():
        subdirectories[:] = [name for name in subdirectories if not _is_generated(directory / name)]
        paths += [directory / name for name in names if name != ".git"]
    return sorted(path for path in paths if path.is_file())


def _is_generated(directory: Path) -> bool:
    name = directory.name
    if directory.parent == ROOT and name in {"build", "dist"}:
        return True
    is_hidden = name.startswith(".") and name != ".ci"
    return is_hidden or name == "__pycache__" or name.endswith(".egg-info")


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
