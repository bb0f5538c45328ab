"""Finds the Python with which the user runs code, which need not be the one that runs Trimast."""

import os
import re
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple
lazy import subprocess

from trimast.jobs.environments.programs import find_on_path
from trimast.jobs.script_files import read_script

INSPECTION_TIMEOUT_S: Final = 30
SYSTEM_LIBRARIES: Final = "/usr/lib"
"""The prefix of the directories with the packages of the operating system."""
_INSPECTION: Final = (
    "import sys; version = '%d.%d.%d' % sys.version_info[:3];"
    " sys.stdout.write('\\0'.join(['', sys.executable, version, sys.prefix] + sys.path))"
)
"""It runs with any version of Python, and imports nothing that the current directory could hide."""


class Interpreter(NamedTuple):
    """An installation of Python, or an environment.

    Attributes:
        version: Such as "3.12.4".
        paths: The absolute paths from which it imports.
    """

    executable: str
    version: str
    prefix: Path
    paths: tuple[str, ...]

    @property
    def minor(self) -> str:
        return self.version.rpartition(".")[0]

    @property
    def is_isolated(self) -> bool:
        return is_isolated(self.prefix)

    def select_installed(self, modules: Iterable[str]) -> tuple[str, ...]:
        """Return those of some top-level modules that are installed, unless the system has all."""
        locations: dict[str, str] = {}
        for path in reversed(self.paths):
            with suppress(OSError):
                locations |= {name.partition(".")[0]: path for name in os.listdir(path)}
        found = sorted(locations.keys() & set(modules) - sys.stdlib_module_names)
        if all(locations[name].startswith(SYSTEM_LIBRARIES) for name in found):
            return ()
        return tuple(found)


def describe_running_python() -> Interpreter:
    version = ".".join(map(str, sys.version_info[:3]))
    paths = tuple(map(os.path.abspath, sys.path))
    return Interpreter(sys.executable, version, Path(sys.prefix), paths)


def inspect_python(program: str) -> Interpreter | None:
    """Return None if a program does not run. Only running it can see through a shim of pyenv."""
    try:
        output = subprocess.check_output(
            [program, "-c", _INSPECTION],
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            timeout=INSPECTION_TIMEOUT_S,
        )
        _, executable, version, prefix, *paths = os.fsdecode(output).split("\0")
    except OSError, subprocess.SubprocessError, ValueError:
        return None
    return Interpreter(
        executable, version, Path(prefix), tuple(os.path.abspath(path) for path in paths if path)
    )


def read_virtual_environment(prefix: Path) -> Interpreter | None:
    """Describe a virtual environment without starting its Python. Return None if it is none."""
    version = re.search(
        r"(?m)^version(?:_info)? *= *(3\.\d+)(\.\d+)?", read_script(str(prefix / "pyvenv.cfg"))
    )
    if version is None:
        return None
    site = prefix / f"lib/python{version[1]}/site-packages"
    executable = str(prefix / "bin/python")
    return Interpreter(executable, version[1] + (version[2] or ".0"), prefix, (str(site),))


def find_user_python(environments: Iterable[Path]) -> Interpreter:
    """Return the first of these environments that works, or else the Python on PATH."""
    for prefix in environments:
        if interpreter := inspect_python(str(prefix / "bin/python")):
            return interpreter
        if (prefix / "conda-meta").is_dir():  # It may hold R instead of Python.
            return describe_running_python()._replace(prefix=prefix, paths=())
    for program in ("python", "python3"):
        interpreter = inspect_python(program)
        if interpreter is not None and interpreter.version.startswith("3."):
            return interpreter
    return describe_running_python()._replace(paths=())


def find_active_prefix() -> Path | None:
    """Return the virtual or conda environment that is activated, or that comes first on PATH."""
    python = find_on_path("python")
    on_path = python.absolute().parent.parent if python else None
    if on_path is not None and is_isolated(on_path):
        return on_path
    active = os.environ.get("VIRTUAL_ENV") or os.environ.get("CONDA_PREFIX")
    return Path(active) if active else None


def is_isolated(prefix: Path) -> bool:
    """Return whether a prefix is an environment that the user has made, unlike conda's base."""
    if os.path.isdir(prefix / "conda-meta"):
        return not os.path.isdir(prefix / "condabin")
    return os.path.isfile(prefix / "pyvenv.cfg")


def is_dedicated(prefix: Path) -> bool:
    """Return whether a prefix can only have been made for the user's code, and not for Trimast."""
    return is_isolated(prefix) and os.path.realpath(prefix) != os.path.realpath(sys.prefix)


def is_installed_program(name: str) -> bool:
    """Return whether PATH leads to a program of an environment or of a package, such as pytest."""
    path = find_on_path(name)
    if path is None or path.parent in (Path("/usr/bin"), Path("/bin")):
        return False
    is_in_environment = path.with_name("python3").exists() or is_isolated(path.parent.parent)
    return is_in_environment or "python" in read_script(str(path)).partition("\n")[0]
