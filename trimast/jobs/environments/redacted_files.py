"""Removes the credentials of package sources from the copies of files that a job gets."""

import os
import re
from collections.abc import Collection
from pathlib import Path
from typing import Final

from trimast.jobs.environments.credentials import redact_path_tokens
from trimast.jobs.environments.declarations import (
    CONDA_FILES,
    PIPFILE,
    PIXI_FILES,
    PYPROJECT,
    SETUP_SCRIPT,
    TOOL_LOCKS,
)
from trimast.jobs.packs import Entry
from trimast.jobs.selection import Cause, Omission, Selection
from trimast.model.units import MIB

_NAMES: Final = frozenset(
    (
        *(PYPROJECT, PIPFILE, SETUP_SCRIPT, *TOOL_LOCKS, *PIXI_FILES, *CONDA_FILES),
        *("auth.toml", "hatch.toml", "pdm.toml", "poetry.toml", "uv.toml"),
        *(".condarc", "pip.conf", "pip.ini", "setup.cfg", "tox.ini"),
    )
)
_BYTES_MAX: Final = 64 * MIB
"""A larger file is data, whatever its name."""
_LOGIN: Final = re.compile(r"(https?://)([^\s/\"'?#]{1,4096})@")
_TOKEN: Final = re.compile(r"([?&][\w-]{0,20}(?i:token|key|sig|signature)=)([^\s\"'&#]{1,4096})")
_PASSWORD: Final = re.compile(r"(password ?= ?[\"'])([^\n\"']{1,4096})")


def redact_files(
    selection: Selection, declarations: Collection[str], named: Collection[str]
) -> Selection:
    """Return a selection whose settings of package tools have no credentials. Raises OSError.

    Args:
        declarations: The paths of the files from which the job's environment was resolved.
        named: The sandbox paths of the job's `files`, which the user wants as they are.
    """
    entries = []
    omissions = list(selection.omissions)
    for entry in selection.entries:
        is_declaration = entry.path in declarations
        if is_declaration and _is_script(entry):
            entries.append(_redact_file(entry))  # Only comments change, so the job lacks nothing.
        elif (is_declaration or _has_settings(entry.name)) and entry.name not in named:
            redacted = _redact_file(entry)
            entries.append(redacted)
            if redacted != entry:
                omissions.append(Omission(entry.path, Cause.CREDENTIALS))
        else:
            entries.append(entry)
    return Selection(entries, omissions)


def _is_script(entry: Entry) -> bool:
    return entry.name.endswith(".py") and os.path.basename(entry.name) != SETUP_SCRIPT


def _has_settings(path: str) -> bool:
    if path.rpartition("/")[2] in _NAMES:
        return True
    if not path.endswith((".txt", ".in", ".toml", ".lock")):
        return False
    return any(word in path for word in ("requirements", "constraints", "pylock", ".py.lock"))


def _redact_file(entry: Entry) -> Entry:
    if not 0 < entry.size <= _BYTES_MAX:
        return entry
    text = Path(entry.path).read_bytes().decode("latin-1")  # This encoding preserves any bytes.
    if _is_script(entry):
        lines = [_redact(line) if line.startswith("#") else line for line in text.split("\n")]
        redacted = "\n".join(lines)
    else:
        redacted = _redact(text)
    if redacted == text:
        return entry
    return entry._replace(size=len(redacted), content=redacted.encode("latin-1"))


def _redact(text: str) -> str:
    # A search for a string is much faster than a pattern, and locks have megabytes.
    for sign, pattern in (("@", _LOGIN), ("?", _TOKEN), ("password", _PASSWORD)):
        if sign in text:
            text = pattern.sub(_drop_secret, text)
    return redact_path_tokens(text)


def _drop_secret(match: re.Match[str]) -> str:
    prefix, secret = match.groups()
    is_variable = secret.rpartition(":")[2].startswith("${")
    return match[0] if is_variable else prefix
