"""Finds the project to which a script or a directory belongs."""

import os
import stat
from functools import lru_cache
from itertools import takewhile
from pathlib import Path
from typing import Final

from trimast.jobs.description import BadDescription
from trimast.jobs.environments.declarations import PYPROJECT, parse_toml, read_text
from trimast.jobs.shared_steps import run_once

_MARKERS: Final = (
    ("uv.lock",),
    ("pyproject.toml", "Pipfile", "Pipfile.lock", "pylock.toml", "pixi.toml"),
    (".git",),
    ("requirements.txt", "setup.py", "environment.yml", "environment.yaml"),
)
"""The files that mark the root of a project, by rank.

Each member of a workspace has its own pyproject.toml, and docs/ often has a requirements.txt.
"""


def find_current_directory() -> Path:
    try:
        return Path.cwd()
    except FileNotFoundError:
        return Path("/")  # A deleted directory is in no project.


def find_project_root(start: Path) -> Path | None:
    """Return the nearest directory with a marker of the highest rank, unless it has opted out."""
    return run_once(("root", start), lambda: _find_root(start))


def _find_root(start: Path) -> Path | None:
    directories = list_enclosing_directories(start)
    for markers in _MARKERS:
        for directory in directories:
            if any(os.path.exists(directory / marker) for marker in markers):
                return directory if _is_managed(directory) else None
    return None


def has_opted_out(start: Path) -> bool:
    key = ("opted out", start)
    return run_once(key, lambda: not all(map(_is_managed, list_enclosing_directories(start))))


def _is_managed(root: Path) -> bool:
    text = read_text(root / PYPROJECT)
    if "tool.trimast" not in text:
        return True  # Every submission comes here, and the TOML parser is slow to import.
    return _parse_managed(text, root / PYPROJECT)


@lru_cache(maxsize=16)  # A submission asks several times.
def _parse_managed(text: str, origin: Path) -> bool:
    settings = parse_toml(text, origin).get("tool", {}).get("trimast", {})
    managed = settings.get("managed", True)
    if not isinstance(managed, bool):
        raise BadDescription(
            f"{origin}: tool.trimast.managed must be true or false, not {managed!r}"
        )
    return managed


def list_enclosing_directories(start: Path) -> list[Path]:
    """Return a path and its parents, as far as they can be parts of one project."""
    start = Path(os.path.abspath(start))
    directories = []
    for directory in takewhile(can_be_project, (start, *start.parents)):
        directories.append(directory)
        if os.path.isdir(directory / ".git"):  # In a submodule, it is a file.
            break
    return directories


def can_be_project(directory: Path) -> bool:
    """Return False for the home directory, its parents, and shared directories such as /tmp."""
    home = Path(os.path.realpath(os.path.expanduser("~")))
    if home.is_relative_to(os.path.realpath(directory)):
        return False
    try:
        return not directory.stat().st_mode & stat.S_ISVTX
    except OSError:
        return True
