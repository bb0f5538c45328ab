"""Reads the files in which projects and scripts declare their dependencies."""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from trimast.jobs.description import NONE, BadDescription
from trimast.process.text_files import load_toml

LOCK: Final = "uv.lock"
PYPROJECT: Final = "pyproject.toml"
REQUIREMENTS: Final = "requirements.txt"
PIPFILE: Final = "Pipfile"
SETUP_SCRIPT: Final = "setup.py"
PYLOCK: Final = "pylock.toml"
TOOL_LOCKS: Final = (LOCK, "poetry.lock", "pdm.lock", "Pipfile.lock")
PIXI_LOCK: Final = "pixi.lock"
PIXI_MANIFEST: Final = "pixi.toml"
PIXI_FILES: Final = (PIXI_LOCK, PIXI_MANIFEST)
CONDA_LOCK: Final = "conda-lock.yml"
CONDA_FILES: Final = ("environment.yml", "environment.yaml", CONDA_LOCK)
CONDA_SUFFIXES: Final = (".yml", ".yaml")
CURRENT: Final = "current"
"""The entry of `requirements` that stands for the packages of the user's Python."""


class DependencySelection(NamedTuple):
    """The optional dependencies of a project that a job asks for, by their normalized names.

    Attributes:
        has_default_groups: Also install the groups that the project's tool installs by default.
    """

    extras: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    has_default_groups: bool = True

    @classmethod
    def from_names(cls, extras: Iterable[str], groups: Iterable[str]) -> Self:
        """Return the selection for the fields `extras` and `groups`."""
        extra_names = set(map(normalize_name, extras))
        group_names = set(map(normalize_name, groups))
        return cls(
            extras=tuple(sorted(extra_names)),
            groups=tuple(sorted(group_names - {NONE})),
            has_default_groups=NONE not in group_names,
        )

    def format_options(self) -> list[str]:
        """Return the options of `uv export`."""
        options = [f"--extra={extra}" for extra in self.extras]
        options += [f"--group={group}" for group in self.groups]
        if not self.has_default_groups:
            options.append("--no-default-groups")
        return options


class Unsatisfiable(BadDescription):
    """No versions satisfy the requirements. The message has the explanation of uv."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"requirements: {reason}")
        self.reason = reason


class CannotDescribe(BadDescription):
    """An environment cannot be described on this machine, although its requirements may be fine."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"requirements: {reason}")
        self.reason = reason


class ConflictingUrls(CannotDescribe):
    """The requirements name two sources for one package."""


def read_text(path: Path) -> str:
    """Return the text of a regular file, or "" if there is none that can be read."""
    try:
        if not path.is_file():
            return ""
        return path.read_text(encoding="utf-8-sig", errors="replace")
    except OSError, ValueError:
        return ""


def read_toml(path: Path) -> dict[str, Any]:
    """Return the contents of a TOML file, or {} if it is missing. Raises CannotDescribe."""
    return parse_toml(read_text(path), path)


def parse_toml(text: str, origin: Path) -> dict[str, Any]:
    try:
        return load_toml(text)
    except ValueError as error:
        raise CannotDescribe(f"{origin} has invalid TOML: {error}") from None


def read_pixi_manifest(directory: Path) -> dict[str, Any]:
    """Return the settings of pixi, or {} if there are none. Raises CannotDescribe."""
    manifest = read_toml(directory / PIXI_MANIFEST)
    return manifest or dict(read_toml(directory / PYPROJECT).get("tool", {}).get("pixi", {}))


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
    text = read_text(directory / PYPROJECT)
    return re.search(r"(?m)^\[(?:project|tool\.poetry)[\].]", text) is not None


def find_project_file(directory: Path) -> Path | None:
    """Return the pyproject.toml or the setup.py that has the dependencies of a project."""
    if declares_project(directory):
        return directory / PYPROJECT
    script = read_text(directory / SETUP_SCRIPT)
    if "setuptools" in script or "distutils" in script:  # Ordinary scripts have this name too.
        return directory / SETUP_SCRIPT
    if "[options]" in read_text(directory / "setup.cfg") and (directory / PYPROJECT).is_file():
        return directory / PYPROJECT
    return None


def find_declaration(directory: Path) -> Path | None:
    """Return the file of a directory that says most exactly which packages it needs.

    A file that cannot be obeyed is returned too. It is refused only if a job comes to use it.
    """
    locks = _list_locks(directory)
    if len(locks) > 1:
        return directory / PYPROJECT  # `find_lock` asks the user to choose.
    if locks:
        return locks[0]
    # A requirements.txt is usually an alternative to conda, unless it is the pip section.
    including = [name for name in CONDA_FILES if REQUIREMENTS in read_text(directory / name)]
    for name in (*PIXI_FILES, *including, REQUIREMENTS, PIPFILE, *CONDA_FILES):
        if (directory / name).is_file():
            is_workspace_member = declares_project(directory) and _find_workspace_lock(directory)
            return directory / (PYPROJECT if is_workspace_member else name)
    return find_project_file(directory)


def is_conda_file(path: Path) -> bool:
    return path.name in PIXI_FILES or path.suffix in CONDA_SUFFIXES


def is_lock(path: Path) -> bool:
    return path.name in (*TOOL_LOCKS, PYLOCK) or path.match("pylock.*.toml")


def is_unlocked(declaration: Path) -> bool:
    """Return whether a file declares the packages of a project for pip, and has no lock."""
    is_for_pip = declaration.name in (REQUIREMENTS, PYPROJECT, SETUP_SCRIPT)
    return is_for_pip and find_lock(declaration.parent) is None


def normalize_name(name: str) -> str:
    """Return the name of a distribution as PEP 503 compares it."""
    return re.sub(r"[-_.]+", "-", name).lower()


def find_lock(directory: Path) -> Path | None:
    """Return the lock file of a project: its own, or that of its workspace.

    Raises:
        CannotDescribe: The project has several.
    """
    locks = _list_locks(directory)
    if len(locks) > 1:
        options = " or ".join(f"--requirements {lock}" for lock in locks)
        raise CannotDescribe(
            f"{directory} has several lock files; delete the unused ones, or pass {options}"
        )
    return locks[0] if locks else _find_workspace_lock(directory)


def _list_locks(directory: Path) -> list[Path]:
    """Return the locks of a directory. Beside that of a tool, a pylock.toml is only an export."""
    for names in (TOOL_LOCKS, (PYLOCK,)):
        if locks := [directory / name for name in names if (directory / name).is_file()]:
            return locks
    return []


def _find_workspace_lock(directory: Path) -> Path | None:
    name = read_toml(directory / PYPROJECT).get("project", {}).get("name", "")
    for parent in directory.parents:
        members = read_toml(parent / LOCK).get("manifest", {}).get("members", ())
        if normalize_name(name) in members:
            return parent / LOCK
    return None
