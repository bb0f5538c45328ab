"""Finds the settings of conda and mamba, neither of which need be on the PATH.

Source: SEARCH_PATH in conda/base/constants.py, and `micromamba config sources`.
"""

import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from trimast.jobs.environments.declarations import read_text

_SYSTEM_DIRECTORIES: Final = (Path("/etc/conda"), Path("/var/lib/conda"))
_NAMES: Final = (".condarc", "condarc", "condarc.d", ".mambarc", "mambarc", "mambarc.d")
_CHANNEL_VARIABLES: Final = ("CHANNEL", "DEFAULT_CHANNELS", "CUSTOM_", "MIRRORED_CHANNELS")
"""The beginnings of the variables about channels, after CONDA_ or MAMBA_."""


def list_settings_files() -> list[Path]:
    """Return the settings files that exist. Later files take precedence."""
    files: list[Path] = []
    for path in _list_locations():
        if os.path.isdir(path):
            files += sorted([*path.glob("*.yml"), *path.glob("*.yaml")])
        elif os.path.isfile(path):
            files.append(path)
    return files


def list_settings_variables() -> dict[str, str]:
    """Return the environment variables about channels, which take precedence over all files."""
    prefixes = tuple(f"{tool}_{name}" for tool in ("CONDA", "MAMBA") for name in _CHANNEL_VARIABLES)
    return {name: value for name, value in sorted(os.environ.items()) if name.startswith(prefixes)}


def _list_locations() -> Iterator[Path]:
    home = Path(os.path.expanduser("~"))
    configuration = [*_read_paths("XDG_CONFIG_HOME"), home / ".config"]
    directories = [*_SYSTEM_DIRECTORIES, *_find_installations(home)]
    for tool in ("conda", "mamba"):
        directories += [*(parent / tool for parent in configuration), home / f".{tool}"]
    for directory in directories:
        yield from (directory / name for name in _NAMES)
    yield from (home / ".condarc", home / ".mambarc")
    for prefix in _read_paths("CONDA_PREFIX"):
        yield from (prefix / name for name in _NAMES)
    yield from _read_paths("CONDARC", "MAMBARC")


def _find_installations(home: Path) -> list[Path]:
    """Return the root prefixes of the user's conda and mamba."""
    programs = _read_paths("CONDA_EXE")
    programs += map(Path, filter(None, map(shutil.which, ("conda", "mamba"))))
    candidates = _read_paths("CONDA_ROOT")
    candidates += [program.resolve().parent.parent for program in programs]
    # Without an initialized shell, as under cron, only environments tell where conda is.
    registered = map(Path, read_text(home / ".conda/environments.txt").splitlines())
    for prefix in (*_read_paths("CONDA_PREFIX"), Path(sys.prefix), *registered):
        root = prefix.parent.parent if prefix.parent.name == "envs" else prefix
        if os.path.isdir(root / "conda-meta"):
            candidates.append(root)
    data = _read_paths("XDG_DATA_HOME") or [home / ".local/share"]
    mamba_roots = _read_paths("MAMBA_ROOT_PREFIX") or [home / "micromamba", data[0] / "mamba"]
    return list(dict.fromkeys([*reversed(candidates), *mamba_roots]))


def _read_paths(*variables: str) -> list[Path]:
    values = filter(None, map(os.environ.get, variables))
    return [Path(os.path.expanduser(value)) for value in values]
