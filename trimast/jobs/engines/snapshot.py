"""Copies the user's modules for workers without a project, so that later edits have no effect."""

import os
import pkgutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Final

from trimast.jobs.engines.bootstrap import BYTES_AS_TEXT, ModuleCopy
from trimast.jobs.environments.programs import find_main_program, find_program_root, is_installed

UNUSED_BYTES_MAX: Final = 2 << 20
"""The limit for packages that the caller has not imported, although its function may."""


def snapshot_modules() -> dict[str, ModuleCopy]:
    """Return the modules that can be imported from the project of this program, by name."""
    main = find_main_program()
    if main is None:
        return {}
    root = find_program_root(main)
    search_path = [str(main.directory), *map(os.path.realpath, sys.path)]
    directories = [entry for entry in search_path if _is_in_project(entry, root)]
    modules = {}
    unused_bytes = 0
    for top_name in _list_modules("", directories):
        spec = PathFinder.find_spec(top_name, search_path)
        if spec is None or top_name == "trimast":
            continue
        if spec.origin is not None and not _is_in_project(spec.origin, root):
            continue  # An installed package of this name comes first.
        for name, (path, source) in _copy_tree(top_name, search_path):
            if top_name not in sys.modules:
                unused_bytes += len(source or "")
                if unused_bytes > UNUSED_BYTES_MAX:
                    break
            modules[name] = (path, source)
    return modules


def _copy_tree(name: str, search_path: Sequence[str]) -> Iterator[tuple[str, ModuleCopy]]:
    """Yield a module and its submodules, without importing them."""
    spec = PathFinder.find_spec(name.rpartition(".")[2], search_path)
    if spec is None:
        return
    directories = list(spec.submodule_search_locations or ())
    if spec.origin is None:
        yield name, (directories[0], None)
    elif spec.origin.endswith(".py"):
        try:
            with open(spec.origin, "rb") as file:
                source = file.read().decode(BYTES_AS_TEXT)
        except OSError:
            return  # Workers cannot import it either.
        yield name, (spec.origin, source)
    else:
        return
    for submodule in _list_modules(f"{name}.", directories):
        yield from _copy_tree(submodule, directories)


def _list_modules(prefix: str, directories: Sequence[str]) -> list[str]:
    """Return full names. A directory without __init__.py counts only if it has been imported."""
    names = {module.name for module in pkgutil.iter_modules(directories, prefix)}
    for directory in directories:
        with suppress(OSError):
            children = (prefix + child for child in os.listdir(directory))
            names.update(name for name in children if name in sys.modules)
    return sorted(names)


def _is_in_project(path: str, root: Path) -> bool:
    return Path(path).is_relative_to(root) and not is_installed(Path(path))
