"""Builds the command lines and environments of child processes that run Trimast's own modules.

Neither `site-packages` nor the current directory may precede the standard library in a child's
`sys.path`, since either can contain a module with a standard name.
"""

import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

IMPORT_ROOT: Final = str(Path(__file__).parents[2])
"""The directory that contains the package `trimast`: a checkout, or `site-packages`."""
LOG_FILE_VARIABLE: Final = "LOG_FILE_OF_TRIMAST"
"""The variable with the path of a detached process's stdout and stderr, which it then rotates."""
IS_INSTALLED: Final = not Path(IMPORT_ROOT, "trimast", "master").is_symlink()
"""False in a checkout: see docs/decisions/0020-packages-with-common-names.md."""

_BOOTSTRAP: Final = (
    "import runpy, sys; sys.path += sys.argv.pop(1).split(':');"
    " runpy.run_module(sys.argv.pop(1), run_name='__main__', alter_sys=True)"
)


def module_command(name: str) -> list[str]:
    """Return the command that runs a module. Use it with `child_environment`."""
    return [sys.executable, "-P", "-m", name]


def child_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of the environment in which a child imports the same Trimast as we do."""
    if IS_INSTALLED:
        return dict(environment)
    paths = filter(None, [IMPORT_ROOT, *environment.get("PYTHONPATH", "").split(os.pathsep)])
    return {**environment, "PYTHONPATH": os.pathsep.join(dict.fromkeys(paths))}


def isolated_module_command(name: str) -> list[str]:
    """Return the command that runs a module without `site` and without environment variables.

    The process runs no start-up hooks of other packages. It can import Trimast and msgspec.
    """
    import msgspec  # Short commands import this module, and must not pay for msgspec.

    paths = dict.fromkeys([IMPORT_ROOT, str(Path(msgspec.__file__).parents[1])])
    return [sys.executable, "-I", "-S", "-c", _BOOTSTRAP, ":".join(paths), name]


def find_modules(arguments: list[bytes]) -> Iterator[str]:
    """Yield the modules that a command line runs in either of the two forms above.

    A name in another position does not count, since it may be a word that `grep` looks for.
    """
    for position in range(len(arguments)):
        match arguments[position : position + 5]:
            case [b"-m", name, *_] | [b"-S", b"-c", _, _, name]:
                yield os.fsdecode(name)
            case _:
                pass
