"""Refuses the declarations that uv cannot obey, each with what to do instead."""

import os
import shlex
from pathlib import Path

from trimast.jobs.environments.declarations import (
    CONDA_FILES,
    PIPFILE,
    PIXI_FILES,
    PYPROJECT,
    CannotDescribe,
    read_toml,
)


def check_supported(path: Path) -> None:
    """Raise CannotDescribe for a file of conda or pixi, and for a Pipfile."""
    if path.name == PIPFILE:
        raise CannotDescribe(f"only the lock of {path} can be used; run: pipenv lock")
    if path.name in PIXI_FILES:
        tool = "pixi"
        script = '"$MESOS_SANDBOX/pixi" run --locked COMMAND'
    elif path.name in CONDA_FILES or path.suffix in (".yml", ".yaml"):
        tool = "micromamba"
        file = shlex.quote(os.path.relpath(path))
        script = (
            f'm="$MESOS_SANDBOX/micromamba"; "$m" create -qy -p ./.conda-env -f {file}'
            ' && "$m" run -p ./.conda-env COMMAND'
        )
    else:
        return
    raise CannotDescribe(
        f"{path} has conda packages, which agents do not install. Name other --requirements, use an"
        f" --image, or send {tool} along and let the task install them:\n"
        f'  trimast run --requirements none --file "$(which {tool})" -- sh -c {shlex.quote(script)}'
    )


def check_resolvable(directory: Path) -> None:
    """Raise CannotDescribe if a project without a lock has settings that uv would ignore."""
    tools = read_toml(directory / PYPROJECT).get("tool", {})
    poetry = tools.get("poetry", {})
    needs_tool = {
        "poetry": "source" in poetry or not poetry.get("package-mode", True),
        "pdm": bool(tools.get("pdm", {}).keys() & {"source", "resolution"}),
    }
    for tool, is_needed in needs_tool.items():
        if is_needed:
            raise CannotDescribe(f"only {tool} can resolve {directory}; run: {tool} lock")
