"""Reads the files in which projects and scripts declare their dependencies."""

import re
from pathlib import Path
from typing import Any, Final

from trimast.jobs.description import BadDescription

LOCK: Final = "uv.lock"
PYPROJECT: Final = "pyproject.toml"
REQUIREMENTS: Final = "requirements.txt"
CURRENT: Final = "current"
"""The entry of `requirements` that stands for the packages of the calling interpreter."""


class Unsatisfiable(BadDescription):
    """No versions satisfy the requirements. The message has the explanation of uv."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"requirements: {reason}")
        self.reason = reason


class PrivatePackage(BadDescription):
    """Agents could install a public package in the place of a private one."""


class CannotDescribe(BadDescription):
    """An environment cannot be described on this machine, although its requirements may be fine."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"requirements: {reason}")


class ConflictingUrls(CannotDescribe):
    """The requirements name two sources for one package."""


def read_text(path: Path) -> str:
    """Return the text of a regular file, or "" if there is none that can be read."""
    try:
        if not path.is_file():
            return ""
        return path.read_text(encoding="utf-8-sig", errors="replace")
    except (OSError, ValueError):
        return ""


def read_toml(path: Path) -> dict[str, Any]:
    """Return the contents of a TOML file, or {} if it is missing. Raises CannotDescribe."""
    return parse_toml(read_text(path), path)


def parse_toml(text: str, origin: Path) -> dict[str, Any]:
    import tomllib  # Most submissions read no TOML.

    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise CannotDescribe(f"{origin} has invalid TOML: {error}") from None


def read_inline_metadata(script: Path) -> str | None:
    """Return the TOML in the `script` block of PEP 723, or None if the file has no such block."""
    lines = [line.rstrip() for line in read_text(script).splitlines()]
    if "# /// script" not in lines:
        return None
    block: list[str] = []
    for line in lines[lines.index("# /// script") + 1 :]:
        if line == "# ///":
            return "\n".join(block)
        if not line.startswith("#"):
            break
        block.append(line[2:])
    return None


def declares_project(directory: Path) -> bool:
    """Return whether a directory has a pyproject.toml with more than the settings of tools."""
    return re.search(r"(?m)^\[project\]", read_text(directory / PYPROJECT)) is not None


def normalize_name(name: str) -> str:
    """Return the name of a distribution as PEP 503 compares it."""
    return re.sub(r"[-_.]+", "-", name).lower()


def find_lock(directory: Path) -> Path | None:
    """Return the lock file of a project: its own, or that of its workspace."""
    if (directory / LOCK).is_file():
        return directory / LOCK
    name = read_toml(directory / PYPROJECT).get("project", {}).get("name", "")
    for parent in directory.parents:
        members = read_toml(parent / LOCK).get("manifest", {}).get("members", ())
        if normalize_name(name) in members:
            return parent / LOCK
    return None
