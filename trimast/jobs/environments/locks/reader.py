"""Reads any supported lock file."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from trimast.jobs.environments.contents import Contents
from trimast.jobs.environments.declarations import (
    LOCK,
    PIPFILE,
    PYPROJECT,
    CannotDescribe,
    DependencySelection,
    normalize_name,
    read_toml,
)
from trimast.jobs.environments.locks.pipenv import read_pipenv_lock
from trimast.jobs.environments.locks.pylock import may_hold_on_linux, read_pylock
from trimast.jobs.environments.locks.tools import export_with_tool
from trimast.jobs.environments.locks.uv_check import check_lock
from trimast.jobs.environments.uv_commands import Uv


def read_lock(
    lock: Path, project: Path, selection: DependencySelection, contents: Contents, uv: Uv
) -> dict[str, Any]:
    """Return the selected packages of a lock, as the data of a pylock.toml.

    Paths start at the project, and markers name no extras or groups. A file lacks its
    URL, and for Pipenv also its name, if the tool does not record it.

    Raises:
        CannotDescribe: The lock is stale or invalid, or lacks a part of the selection.
    """
    contents.depend_on("text", lock, lock.with_name(PYPROJECT))
    if lock.name == LOCK:
        output = uv.export(project, *selection.format_options())
        check_lock(lock, read_toml(lock), project, contents, selection.extras)
        return output
    try:
        if lock.suffix == ".toml":
            locked = read_pylock(lock, selection)
        elif lock.stem == PIPFILE:
            contents.depend_on("text", lock.with_name(PIPFILE))
            locked = read_pipenv_lock(lock, selection)
        else:
            locked = export_with_tool(lock, selection, uv)
    except CannotDescribe:
        raise
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise CannotDescribe(f"{lock} is malformed ({error!r}); write it again") from None
    _check_known(lock, "extra", selection.extras, locked.get("extras", ()))
    _check_known(lock, "group", selection.groups, locked.get("dependency-groups", ()))
    environments = locked.get("environments")
    if environments and not any(map(may_hold_on_linux, environments)):
        raise CannotDescribe(f"{lock} is only for {' or '.join(environments)}; lock for Linux too")
    return locked


def _check_known(lock: Path, kind: str, names: Iterable[str], offered: Iterable[str]) -> None:
    known = sorted(map(normalize_name, offered))
    for name in names:
        if name not in known:
            raise CannotDescribe(
                f"{lock} has no {kind} {name!r}; choose among {known}, or lock again with it"
            )
