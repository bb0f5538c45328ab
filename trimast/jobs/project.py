"""Finds the project to which a script or a directory belongs."""

import os
import stat
from itertools import takewhile
from pathlib import Path
from typing import Final

_MARKERS: Final = ("uv.lock", "pyproject.toml", ".git")
"""The lock comes first, because each member of a workspace has its own pyproject.toml."""


def find_project_root(start: Path) -> Path | None:
    """Return the nearest directory with a uv.lock, else a pyproject.toml, else a .git."""
    directories = list_enclosing_directories(start)
    for marker in _MARKERS:
        for directory in directories:
            if os.path.exists(directory / marker):
                return directory
    return None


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
