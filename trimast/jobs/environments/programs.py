"""Finds the user's Python code: what a command runs, or the program that calls an engine."""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from trimast.jobs.project import can_be_project, find_project_root
from trimast.jobs.script_files import read_script

PYTHONS: Final = ("python", "python3")
_PLAIN_FLAGS: Final = ("-u", "-B", "-O", "-OO", "-b", "-i", "-q", "-s")
"""The options of Python that take no value, and leave PYTHONPATH in effect."""


class MainProgram(NamedTuple):
    """The user's program that runs in this process.

    Attributes:
        directory: The directory from which it imports its modules.
        script: None for a notebook or an interactive session.
    """

    directory: Path
    script: Path | None


def find_python_script(command: Sequence[str]) -> int | None:
    """Return the position of the local Python script that a command runs, if it runs one."""
    if not command:
        return None
    if position := _find_python_argument(command):
        return position if os.path.isfile(command[position]) else None
    if _is_portable_script(command[0]) and not is_on_path(command[0]):
        return 0
    return None


def find_on_path(program: str) -> Path | None:
    paths = (os.path.join(directory, program) for directory in os.get_exec_path())
    found = (path for path in paths if os.path.isfile(path) and os.access(path, os.X_OK))
    return None if "/" in program else next(map(Path, found), None)


def is_on_path(program: str) -> bool:
    return find_on_path(program) is not None


def names_python(interpreter: str) -> bool:
    """Return whether the `#!` line of a script starts Python, perhaps through env or uv."""
    programs = (os.path.basename(word) for word in interpreter.split())
    return any(program == "uv" or program.startswith("python") for program in programs)


def find_module(directory: Path, name: str) -> Path | None:
    if os.path.isdir(directory / name):
        return directory / name
    if os.path.isfile(directory / f"{name}.py"):
        return directory / f"{name}.py"
    return None


def find_main_program() -> MainProgram | None:
    """Return the program of this process, or None if it is an installed one, such as pytest."""
    main = sys.modules["__main__"]
    file = getattr(main, "__file__", None)
    if file is None or not os.path.isfile(file):
        return MainProgram(Path.cwd(), None)
    script = Path(file).resolve()
    if is_installed(script):
        return None
    spec = getattr(main, "__spec__", None)
    package_depth = 0 if spec is None else spec.name.count(".")  # As in `python -m lab.train`.
    return MainProgram(script.parents[package_depth], script)


def find_program_root(main: MainProgram) -> Path:
    """Return the project of a program, or else the directory that has its modules.

    That directory covers entries of `sys.path` such as ".." and "../lib".
    """
    if project := find_project_root(main.directory):
        return project
    root = main.directory
    for entry in sys.path:
        directory = Path(os.path.realpath(entry))
        common = Path(os.path.commonpath([root, directory]))
        is_near = common in (directory, directory.parent) and can_be_project(common)
        if not is_near or not os.path.isdir(directory) or is_installed(directory):
            continue
        if find_project_root(directory) is None:  # Another project travels as a package.
            root = common
    return root


def is_installed(path: Path) -> bool:
    """Return whether a path belongs to Python, or to a package that is installed in it."""
    if {"site-packages", "dist-packages"} & set(path.parts):
        return True
    standard_library = Path(os.__file__).parent
    user_programs = Path(os.path.expanduser("~/.local/bin"))
    places = (standard_library, Path(sys.executable).parent, user_programs, Path("/usr/local/bin"))
    return any(path.is_relative_to(os.path.realpath(place)) for place in places)


def _find_python_argument(command: Sequence[str]) -> int | None:
    """Return the position of the first word after `python3` and its flags."""
    if command[0] not in PYTHONS:
        return None
    for position, word in enumerate(command[1:], 1):
        if word not in _PLAIN_FLAGS:
            return position
    return None


def _is_portable_script(path: str) -> bool:
    """Return whether a file is a Python script that names no particular installation of Python."""
    head = read_script(path)
    if not head.startswith("#!"):
        return bool(head) and path.endswith(".py")
    words = head[2:].partition("\n")[0].split()
    names = (word.removeprefix("/usr/bin/").removeprefix("/bin/") for word in words)
    program = next((name for name in names if name not in ("env", "-S")), "")
    return program in (*PYTHONS, "uv")
