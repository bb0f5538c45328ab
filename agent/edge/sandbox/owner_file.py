"""Stores the owner of a launch in a file next to its sandbox, for as long as the sandbox exists.

The names of tasks, jobs and frameworks can be reused, even by other users, so ownership depends on
the launch and not on a name. Tasks cannot write to this file's directory, unless they run as the
agent's Unix user.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.edge.access.principal import current_principal
from trimast.model.access import Verb

SUFFIX: Final = ".owner"
_BYTES_MAX: Final = 4096


def write_owner(sandbox: Path, owner: str) -> None:
    """Record the owner of a sandbox. Raises OSError."""
    file = os.open(
        _owner_path(sandbox), os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600
    )
    with open(file, "wb") as output:
        output.write(owner.encode())


def owner_of(sandbox: Path) -> str:
    """Return the user who started the framework or job; "" if unknown (operators only)."""
    try:
        with open(_owner_path(sandbox), "rb") as file:
            return file.read(_BYTES_MAX).decode()
    except (OSError, ValueError):
        return ""


def remove_owner(sandbox: Path) -> None:
    with suppress(OSError):  # None was known, or the name is too long for any sandbox.
        os.unlink(_owner_path(sandbox))


def validate_read_access(sandbox: Path) -> str | None:
    """Return why the current user may not read a sandbox's files, or None if they may."""
    principal = current_principal()
    if principal.validate_permission(Verb.LOGS) is None:
        return None  # This user may read all files.
    return principal.validate_permission(Verb.LOGS, owner_of(sandbox))


def _owner_path(sandbox: Path) -> str:
    return f"{sandbox}{SUFFIX}"
