"""Prints what `pdm sync` would install. It runs beside PDM, without Trimast.

`tools.py` describes the input and the output. `pdm export` is not enough: it accepts a stale lock,
and for a pylock.toml it replaces the locked hashes by those that the index has now.
"""

import json
import sys
from functools import reduce
from operator import or_
from pathlib import Path
from typing import Any


def export(extras: list[str], groups: list[str], has_default_groups: bool) -> dict[str, Any]:
    from pdm.cli.filters import GroupSelection
    from pdm.core import Core
    from pdm.environments import PythonEnvironment
    from pdm.formats.pylock import PyLockConverter

    project = Core().create_project(Path.cwd())
    project.set_lockfile("pdm.lock")
    # PDM would otherwise create a virtual environment in the user's directory.
    project.environment = PythonEnvironment(project, python=sys.executable)
    if not project.is_lockfile_fresh():
        return {"remedy": "pdm lock --update-reuse"}
    if "inherit_metadata" not in project.lockfile.strategy:
        return {"remedy": "pdm lock --update-reuse --strategy inherit_metadata"}
    declared = list(project.iter_groups())
    selected = {"default", *extras, *groups}.intersection(declared)
    if project.lockfile.compare_groups(selected):
        return {"remedy": "pdm lock --update-reuse --group :all"}
    if has_default_groups:
        selected.update(GroupSelection(project))

    repository = project.get_locked_repository()
    converter = PyLockConverter(project, repository)
    packages = []
    for package in repository.evaluate_candidates(selected, evaluate_markers=False):
        requirement = package.candidate.req
        if requirement.extras:  # The lock also has the package without them.
            continue
        if requirement.is_named and project.pyproject.settings.get("source"):
            _locate_files(project, package.candidate)
        entry = converter.make_package(package)
        packages.append({**entry, "marker": str(requirement.marker or "")})
    pythons = [target.requires_python for target in repository.targets]
    python = reduce(or_, pythons or [project.python_requires])
    return {
        "requires-python": str(python).rpartition("||")[2],
        "environments": [str(target.markers_with_python()) for target in repository.targets],
        "extras": declared,
        "dependency-groups": declared,
        "packages": packages,
    }


def _locate_files(project: Any, candidate: Any) -> None:
    """Add the URLs of the locked files, since the lock does not say which source has them."""
    locked = list(candidate.hashes)
    if locked and all("url" in file for file in locked):
        return
    candidate.hashes.clear()
    digests = {file["hash"] for file in locked}
    offered = project.get_repository().get_hashes(candidate)
    candidate.hashes = [file for file in offered if file["hash"] in digests]
    if not candidate.hashes:
        sys.exit(f"no source has the locked files of {candidate.name}; run: pdm lock --refresh")


if __name__ == "__main__":
    sys.stdout.write("\n" + json.dumps(export(*json.loads(sys.argv[1]))))
