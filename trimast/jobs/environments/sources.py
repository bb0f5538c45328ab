"""Chooses the project and the requirements of a job. These are the rules of docs/environments.md.

Every submission passes through here, so slow modules are imported only for jobs that need them.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from trimast.jobs.description import NONE, BadDescription, as_list
from trimast.jobs.environment import has_project, inherits_environment
from trimast.jobs.environments.declarations import (
    CURRENT,
    LOCK,
    PYPROJECT,
    REQUIREMENTS,
    declares_project,
    read_inline_metadata,
)
from trimast.jobs.environments.layout import moves_files
from trimast.jobs.environments.programs import MainProgram, find_project_code, find_python_script
from trimast.model.jobs.environments import NOT_WITH_IMAGE, validate_python_request

_INTERPRETER_VARIABLES: Final = (
    "CONDA_PREFIX",
    "HOME",
    "PATH",
    "PYTHONHOME",
    "PYTHONPATH",
    "PYTHONUSERBASE",
    "VIRTUAL_ENV",
)
"""A job that sets one of these gets its interpreter or its packages from a place on the agents."""


class Sources(NamedTuple):
    """The code and the packages that travel with a job.

    Attributes:
        project: The directory to upload.
        requirements: Entries as in the field of that name, or None for no environment.
        script_position: The word of the command that is a Python script to send along.
    """

    project: Path | None = None
    requirements: tuple[str, ...] | None = None
    script_position: int | None = None


def choose_for_command(fields: Mapping[str, Any], *, is_local: bool) -> Sources:
    """Return the sources of a job with a command. Raises BadDescription."""
    inherits = inherits_environment(fields, is_local=is_local)
    command = fields.get("command") or ()
    if isinstance(command, str) or any(fields.get(name) for name in ("image", "cwd", "uris")):
        command = ()  # Its words need not name files of this machine.
    if _selects_interpreter(fields) and not (asks_for_environment(fields) or has_project(fields)):
        command = ()
    position = find_python_script(command)
    if position is not None and not inherits and _may_be_shared(command[position], position):
        position = None
    script = None
    if position is not None:
        script = Path(os.path.abspath(command[position]))

    project = _read_project(fields)
    declaration = None
    if script is not None and read_inline_metadata(script) is not None:
        if not inherits or asks_for_environment(fields) or not _runs_here(script):
            declaration = script
    elif project is not None:
        declaration = _find_declaration(project, project) or _find_requirements_file(project)
    elif not inherits and (code := script or find_project_code(command)):
        start = Path.cwd() if script is None else script.parent
        root = _find_root(start)
        if root is not None and not (_is_in_files(code, fields) or moves_files(fields, root)):
            declaration = _find_declaration(start, root)
        if declaration is not None and fields.get("project") != NONE:
            project = root

    requirements = _choose_requirements(fields, declaration)
    if project is None and requirements is None:
        return Sources()
    return Sources(project, requirements, position)


def choose_from_fields(fields: Mapping[str, Any]) -> Sources:
    """Return the sources that a job has whatever its command is. Raises BadDescription."""
    return choose_for_command({**fields, "command": None}, is_local=False)


def choose_for_engine(
    fields: Mapping[str, Any],
    main: MainProgram | None,
    *,
    is_local: bool,
    has_python: bool,
    sends_project: bool,
) -> Sources:
    """Return the sources for the workers of an engine such as `map`. Raises BadDescription.

    Args:
        has_python: The user has named an interpreter on the agents.
        sends_project: False if workers get the user's code in another way, unless `project` is set.
    """
    is_asked = asks_for_environment(fields)
    if has_python and is_asked:
        raise BadDescription(
            "python: names an interpreter that the agents have, so nothing is installed; omit"
            " either it, or `requirements` and `python_version`"
        )
    if inherits_environment(fields, is_local=is_local) and not is_asked:
        return Sources()

    project = _read_project(fields)
    declaration = None
    if project is not None:
        declaration = _find_declaration(project, project) or _find_requirements_file(project)
    elif main is not None:
        root = _find_root(main.directory) or main.directory
        # Without a lock, the installed versions are a better match for the caller's pickles.
        if (root / LOCK).is_file():
            declaration = _find_declaration(main.directory, root)
        if sends_project and fields.get("project") != NONE:
            project = root
            here = Path.cwd()
            is_between = here.is_relative_to(root) and main.directory.is_relative_to(here)
            if is_between and moves_files(fields, root):
                project = here
    if has_python:
        return Sources(project)
    if main is not None and main.script and read_inline_metadata(main.script) is not None:
        declaration = main.script
    return Sources(project, _choose_requirements(fields, declaration or CURRENT))


def asks_for_environment(fields: Mapping[str, Any]) -> bool:
    """Return whether the user has asked for an environment, so that the job must not lack it."""
    entries = as_list(fields.get("requirements"))
    return bool(fields.get("python_version")) or entries not in ([], [NONE])


def is_environment_optional(fields: Mapping[str, Any]) -> bool:
    """Return whether a job could run without an environment in release 1.0, and so still may."""
    if environment := fields.get("environment"):
        return bool(environment.get("shared_python"))
    return not (asks_for_environment(fields) or has_project(fields))


def _choose_requirements(
    fields: Mapping[str, Any], default: Path | str | None
) -> tuple[str, ...] | None:
    entries = as_list(fields.get("requirements"))
    if asks_for_environment(fields):
        _check_request(fields)
    elif NONE in entries or fields.get("image") or fields.get("environment") or default is None:
        return None
    if entries or default is None:
        return tuple(entries)
    return (str(default),)


def _check_request(fields: Mapping[str, Any]) -> None:
    field = "requirements" if fields.get("requirements") else "python_version"
    if fields.get("image"):
        raise BadDescription(f"{field}: {NOT_WITH_IMAGE}")
    if fields.get("environment"):
        raise BadDescription(f"{field}: cannot be combined with `environment`; omit that")
    if NONE in as_list(fields.get("requirements")):
        raise BadDescription(
            "requirements: `none` cannot be combined with other entries, or with `python_version`"
        )
    version = fields.get("python_version")
    if version and (error := validate_python_request(version)):
        raise BadDescription(f"python_version: {error}")


def _read_project(fields: Mapping[str, Any]) -> Path | None:
    if not has_project(fields):
        return None
    path = os.path.realpath(os.path.expanduser(fields["project"]))
    if not os.path.isdir(path):
        raise BadDescription(f"project: must be a directory or `none`, not {fields['project']!r}")
    return Path(path)


def _selects_interpreter(fields: Mapping[str, Any]) -> bool:
    variables = fields.get("env") or {}
    return any(name in variables for name in _INTERPRETER_VARIABLES)


def _is_in_files(code: Path, fields: Mapping[str, Any]) -> bool:
    """Return whether the user sends the code by name, and so has chosen what the job needs."""
    return any(code.is_relative_to(os.path.abspath(file)) for file in as_list(fields.get("files")))


def _may_be_shared(script: str, position: int) -> bool:
    """Return whether a command would run as it is on agents that share this file system."""
    return os.path.isabs(script) and (position > 0 or os.access(script, os.X_OK))


def _find_declaration(start: Path, root: Path) -> Path | None:
    """Return the nearest lock file or pyproject.toml, which in a workspace is that of a member."""
    for directory in (start, *start.parents):
        if not directory.is_relative_to(root):
            break
        if (directory / LOCK).is_file():
            return directory / LOCK
        if declares_project(directory):
            return directory / PYPROJECT
    return None


def _find_requirements_file(project: Path) -> Path | None:
    path = project / REQUIREMENTS
    return path if path.is_file() else None


def _find_root(start: Path) -> Path | None:
    from trimast.jobs.project import find_project_root

    return find_project_root(start)


def _runs_here(script: Path) -> bool:
    from trimast.jobs.environments.installed import satisfies_script

    return satisfies_script("python3", script)
