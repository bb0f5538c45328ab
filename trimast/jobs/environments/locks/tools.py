"""Reads the locks of Poetry and PDM with the library of that tool, in another interpreter.

An exporter gets the selection as JSON. Its last line of output is the data of a pylock.toml as
JSON, or `{"remedy": COMMAND}` if the lock must be written again.
"""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any, Final

from trimast.jobs.environments.declarations import CannotDescribe, DependencySelection
from trimast.jobs.environments.public_index import PYPI
from trimast.jobs.environments.uv_commands import OPTIONAL_TIMEOUT_S, Uv

_TESTED_RELEASES: Final = {"poetry": "poetry>=2.5,<2.6", "pdm": "pdm[locked]>=2.29,<2.30"}
"""Without its extra `locked`, PDM 2.29 gets hishel 2, with which it cannot open a session."""


def export_with_tool(lock: Path, selection: DependencySelection, uv: Uv) -> dict[str, Any]:
    """Return the selected packages of a poetry.lock or a pdm.lock. Raises CannotDescribe."""
    tool = lock.stem
    exporter = Path(__file__).with_name(f"export_{tool}.py")
    arguments = ["-I", str(exporter), json.dumps(selection)]
    output = _run_installed(tool, arguments, lock.parent)
    if output is None:
        purpose = (
            f"read {lock} with {tool} (you can also export a requirements file, and name it with"
            " --requirements)"
        )
        output = uv.run_python(_TESTED_RELEASES[tool], arguments, lock.parent, purpose)
    exported: dict[str, Any] = json.loads(output.splitlines()[-1])
    if remedy := exported.get("remedy"):
        raise CannotDescribe(f"{lock} is out of date or incomplete; run: {remedy}")
    for package in exported["packages"]:
        files = filter(None, [package.get("sdist"), *package.get("wheels", ())])
        if lock.stem == "poetry" and any(files):
            package.setdefault("index", PYPI)  # Poetry records every other source.
    return exported


def _run_installed(tool: str, arguments: list[str], directory: Path) -> str | None:
    """Return the output with the user's own copy of a tool, or None if there is none that works."""
    program = shutil.which(tool)
    if program is None:
        return None
    python = Path(program).resolve().with_name("python3")
    try:
        return subprocess.check_output(
            [python, *arguments],
            cwd=directory,
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            encoding="utf-8",
            timeout=OPTIONAL_TIMEOUT_S,
        )
    except OSError, subprocess.SubprocessError:
        return None
