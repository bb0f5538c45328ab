"""Keeps the owner of a launch in a file beside its sandbox, for as long as that exists.

Names of tasks, jobs and frameworks are used again, also by other clients. So whose files these are
depends on the launch, and not on a name. Tasks cannot write to the folder of this file, unless they
run as the user of the agent.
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
    """Raises OSError."""
    file = os.open(_beside(sandbox), os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    with open(file, "wb") as writing:
        writing.write(owner.encode())


def owner_of(sandbox: Path) -> str:
    """The client that has started the framework or job; "" if unknown, so only operators may read
    the files."""
    try:
        with open(_beside(sandbox), "rb") as file:
            return file.read(_BYTES_MAX).decode()
    except (OSError, ValueError):
        return ""


def remove_owner(sandbox: Path) -> None:
    with suppress(OSError):  # None was known, or the name is too long for any sandbox.
        os.unlink(_beside(sandbox))


def why_not_read(sandbox: Path) -> str | None:
    """Why the client of this request may not read the files; None if it may."""
    principal = current_principal()
    if principal.validate_permission(Verb.LOGS) is None:
        return None  # It may read all files.
    return principal.validate_permission(Verb.LOGS, owner_of(sandbox))


def _beside(sandbox: Path) -> str:
    return f"{sandbox}{SUFFIX}"
