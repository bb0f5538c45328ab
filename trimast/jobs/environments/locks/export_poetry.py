"""Prints what `poetry install` would install. It runs beside Poetry 2, without Trimast.

`tools.py` describes the input and the output.
"""

import json
import sys
from pathlib import Path
from typing import Any


def export(extras: list[str], groups: list[str], has_default_groups: bool) -> dict[str, Any]:
    from poetry.factory import Factory

    poetry = Factory().create_poetry(Path.cwd(), disable_plugins=True)
    root = poetry.package
    # This fails in Poetry 1, before it can misjudge a lock of Poetry 2.
    has_markers = poetry.locker.is_locked_groups_and_markers()
    if not has_markers:
        root = _read_as_poetry_1(poetry)
    if not poetry.locker.is_fresh():
        if has_markers:
            return {"remedy": "poetry lock"}
        return {"remedy": "poetry lock --no-update  # With Poetry 2, omit the option."}
    selected = {"main", *groups}
    if has_default_groups:
        selected |= root.dependency_group_names()
    locked = poetry.locker.locked_packages() if has_markers else _compute_markers(poetry, root)
    packages = []
    for package, usage in locked.items():
        marker = usage.get_marker(selected).apply({"extra": extras})
        if usage.groups & selected and not marker.is_empty():
            packages.append({**_describe_package(package), "marker": str(marker)})
    return {
        "requires-python": _describe_python(root.python_constraint),
        "extras": sorted(root.extras),
        "dependency-groups": sorted(root.dependency_group_names(include_optional=True)),
        "packages": packages,
    }


def _read_as_poetry_1(poetry: Any) -> Any:
    """Drop the standard tables, which Poetry 1 neither installs nor hashes. Return the package."""
    from poetry.factory import Factory

    settings = poetry.pyproject.data
    settings.pop("project", None)
    settings.pop("dependency-groups", None)
    poetry.locker.set_pyproject_data(settings)
    root = Factory.get_package(poetry.package.name, poetry.package.version.text)
    Factory.configure_package(root, poetry.pyproject, Path.cwd())
    return root


def _compute_markers(poetry: Any, root: Any) -> Any:
    """Let Poetry derive the groups and markers that a lock of Poetry 1 lacks, from that lock."""
    from cleo.io.null_io import NullIO
    from poetry.puzzle.solver import Solver
    from poetry.repositories import RepositoryPool

    locked = poetry.locker.locked_repository().packages
    pool = RepositoryPool.from_packages(locked, poetry.config)
    solver = Solver(root, pool, [], locked, NullIO())
    solver.provider.load_deferred(False)
    return solver.solve().get_solved_packages()


def _describe_package(package: Any) -> dict[str, Any]:
    entry: dict[str, Any] = {"name": package.name, "version": package.version.text}
    files = [
        {"name": file["file"], "hashes": dict([file["hash"].split(":")])} for file in package.files
    ]
    location = {"url": package.source_url}
    if package.source_type in ("directory", "file"):
        location = {"path": package.source_url}
    if package.source_subdirectory:
        location["subdirectory"] = package.source_subdirectory
    if package.source_type == "git":
        entry["vcs"] = {**location, "type": "git", "commit-id": package.source_resolved_reference}
    elif package.source_type == "directory":
        entry["directory"] = location
    elif package.source_type in ("file", "url"):
        entry["archive"] = {**location, "hashes": files[0]["hashes"] if files else {}}
    else:
        if package.source_url:
            entry["index"] = package.source_url
        entry["wheels"] = [file for file in files if file["name"].endswith(".whl")]
        for file in files:
            if file["name"].endswith((".tar.gz", ".tar.bz2", ".zip")):
                entry.setdefault("sdist", file)
    return entry


def _describe_python(constraint: Any) -> str:
    """Return a range as in PEP 440, which has no unions, so the newest alternative is taken."""
    newest = constraint.flatten()[-1]
    bounds = []
    if newest.min is not None:
        operator = ">=" if newest.include_min else ">"
        bounds.append(f"{operator}{newest.min.stable}")
    if newest.max is not None:
        operator = "<=" if newest.include_max else "<"
        bounds.append(f"{operator}{newest.max.stable}")
    return ",".join(bounds)


if __name__ == "__main__":
    sys.stdout.write("\n" + json.dumps(export(*json.loads(sys.argv[1]))))
