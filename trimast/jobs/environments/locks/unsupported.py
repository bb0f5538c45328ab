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
        script = "./pixi run --locked COMMAND"
    elif path.name in CONDA_FILES or path.suffix in (".yml", ".yaml"):
        tool = "micromamba"
        file = shlex.quote(os.path.relpath(path))
        script = f"./{tool} create -qy -p ./.mamba -f {file} && ./{tool} run -p ./.mamba COMMAND"
    else:
        return
    raise CannotDescribe(
        f"{path} has conda packages, which agents do not install. Name other --requirements, use an"
        f" --image, or send {tool} along and let the task install them:\n"
        f'  trimast run --requirements none --file "$(which {tool})" -- sh -c {shlex.quote(script)}'
    )


def find_required_tool(directory: Path) -> str | None:
    """Return the tool that must lock a project, because uv would ignore its settings."""
    tools = read_toml(directory / PYPROJECT).get("tool", {})
    poetry = tools.get("poetry", {})
    if "source" in poetry or ("dependencies" in poetry and not poetry.get("package-mode", True)):
        return "poetry"
    if tools.get("pdm", {}).keys() & {"source", "resolution"}:
        return "pdm"
    return None
