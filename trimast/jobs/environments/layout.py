"""Maps the paths of this machine to those in the sandbox of a job."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from trimast.jobs.description import as_list

_FIELDS_WITH_PATHS: Final = ("cwd", "outputs", "input_from", "uris", "gang")
"""A job with one of these has chosen its directory, or expects files at the top of its sandbox."""


def find_sandbox_path(file: str, project: Path | None) -> str:
    """Return the path that an entry of `files` has in the sandbox."""
    path = Path(os.path.abspath(file))
    return str(path.relative_to(find_base(path, project)))


def find_base(path: Path, project: Path | None) -> Path:
    """Return the directory that stands for the top of the sandbox, for an absolute path."""
    bases = [Path.cwd()]
    if project is not None:
        bases = [project, project.resolve(), *bases]
    return next(filter(path.is_relative_to, bases), path.parent)


def find_start_directory(fields: Mapping[str, Any], project: Path | None) -> str:
    """Return the directory of the sandbox that stands for the current one, or else "."."""
    if project is None or any(fields.get(name) for name in _FIELDS_WITH_PATHS):
        return "."
    return find_sandbox_path(".", project)


def find_task_path(fields: Mapping[str, Any], file: str, project: Path | None) -> str:
    """Return the path of an entry of `files`, relative to the directory where the task starts."""
    start = find_start_directory(fields, project)
    return os.path.relpath(f"/{find_sandbox_path(file, project)}", f"/{start}")


def moves_files(fields: Mapping[str, Any], project: Path) -> bool:
    """Return whether a project would change the path at which a task finds one of its `files`."""
    return any(
        find_task_path(fields, file, project) != find_task_path(fields, file, None)
        for file in as_list(fields.get("files"))
    )
