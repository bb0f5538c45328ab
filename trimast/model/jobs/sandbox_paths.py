"""The rules for paths in a sandbox, which clients check before agents enforce them."""

import posixpath
from typing import Final

from trimast.model.jobs.choices import ROTATED

RESERVED_NAMES: Final = frozenset({"stdout", "stderr"})
RESULT_FILE: Final = "result.json"
"""The file whose values appear in the table of a job's results."""
PLACEHOLDER_LIST: Final = ".trimast-placeholders"
"""The entry of `uris` that lists the placeholders of a job; see `placeholder_files.py`."""
STDIN_FILE: Final = ".trimast-stdin"
"""The entry of `uris` that becomes the stdin of a job's tasks."""
CWD_VARIABLE: Final = "TRIMAST_CWD"
"""Tells the agent the `cwd` of a job."""
KNOWN_HIDDEN_RESULTS: Final = frozenset({".RData", ".coverage", ".hydra"})
"""The hidden names under which programs write results instead of settings."""


def list_result_paths(cwd: str) -> list[str]:
    """Return where the `RESULT_FILE` of a task may be in its sandbox, in order of precedence."""
    path = posixpath.normpath(posixpath.join(cwd, RESULT_FILE))
    if path == RESULT_FILE or path.startswith(("/", "../")):
        return [RESULT_FILE]
    return [path, RESULT_FILE]


def is_output_name(name: str) -> bool:
    """Return whether this is stdout, stderr, or one of their rotated parts."""
    stream, infix, number = name.partition(ROTATED)
    return stream in RESERVED_NAMES and (not infix or number.isdecimal())


def is_link_inside(path: str, target: str) -> bool:
    """Return whether a symlink at this path of a sandbox is sure to stay within the sandbox.

    `..` is allowed only at the start, and only up to the sandbox. After a name, it could follow
    another symlink.
    """
    depth = sum(part not in {"", "."} for part in path.split("/")) - 1
    parts = [part for part in target.split("/") if part not in {"", "."}]
    up = 0
    while up < len(parts) and parts[up] == "..":
        up += 1
    return bool(target) and not target.startswith("/") and up <= depth and ".." not in parts[up:]


def is_within(path: str, directory: str) -> bool:
    """Return whether a normalized path is a directory, or is below that directory."""
    return path == directory or path.startswith(f"{directory}/")
