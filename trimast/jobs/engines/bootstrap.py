"""Makes the user's modules importable on an agent, and runs a worker of `map` or Dask.

This is the `__main__.py` of a worker's archive, so it uses only the standard library.
"""

import filecmp
import importlib
import json
import os
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import Any
from zipfile import ZipFile

PATHS = "paths.json"
WORKER_MODULE = "trimast_worker"


class SharedProjectFinder:
    """Imports a module from the user's own directory if it is there as it was submitted.

    The original may have files that were not uploaded, such as compiled extensions and large data.
    """

    def __init__(self, sandbox: Path, project: Path) -> None:
        self._sandbox = sandbox
        self._project = project

    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: object = None
    ) -> ModuleSpec | None:
        if path is not None:  # A submodule comes from where its package is.
            return None
        spec = PathFinder.find_spec(name)
        if spec is None:
            return None
        copy = Path(next(iter(spec.submodule_search_locations or ()), spec.origin or ""))
        if not copy.is_relative_to(self._sandbox) or not self._is_unchanged(copy):
            return None
        if spec.origin is None:  # A namespace package may have further parts elsewhere.
            parts = spec.submodule_search_locations or ()
            spec.submodule_search_locations = [str(self._original_of(copy)), *parts]
            return spec
        return PathFinder.find_spec(name, [str(self._original_of(copy).parent)])

    def _original_of(self, copy: Path) -> Path:
        return self._project / copy.relative_to(self._sandbox)

    def _is_unchanged(self, copy: Path) -> bool:
        paths = [path for path in (copy, *copy.rglob("*")) if path.parent.name != "__pycache__"]
        try:
            return all(
                path.is_dir() or filecmp.cmp(path, self._original_of(path)) for path in paths
            )
        except OSError:
            return False


def extend_imports(sandbox: Path, paths: dict[str, Any]) -> None:
    """Add the project to `sys.path`, and the caller's directories if nothing was built."""
    copies = [str(sandbox / relative) for relative in paths["import_paths"]]
    if os.environ.get("TRIMAST_PYTHON"):
        sys.path[:0] = copies
        return
    caller_path = paths["caller_path"]
    sys.path[:0] = [*copies, *caller_path[:1]]
    sys.path += [entry for entry in caller_path if entry not in sys.path]
    if paths["project"] and os.path.isdir(paths["project"]):
        finder = SharedProjectFinder(sandbox, Path(paths["project"]))
        sys.meta_path.insert(sys.meta_path.index(PathFinder), finder)


def main() -> None:
    archive_path = Path(__file__).parent
    with ZipFile(archive_path) as archive:
        paths = json.loads(archive.read(PATHS))
    worker = importlib.import_module(WORKER_MODULE)
    extend_imports(archive_path.parent, paths)
    worker.main(archive_path)


if __name__ == "__main__":
    main()
