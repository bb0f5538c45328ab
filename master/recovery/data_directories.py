"""Reads data directories and backups without a running master."""

import time
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Final

import click
from msgspec import Struct

from trimast.master.migrations.old_data import OLD_DATA
from trimast.master.recovery.registry_counts import RegistryCounts, count
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.registry_log import RegistryLog
from trimast.process.service_account import acting_as, find_account
from trimast.replication.recovery.inspection import Findings, inspect
from trimast.replication.storage.data_directory import IGNORED_FILES, check_data_format, is_in_use
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.identity import DataFormatUnsupported

_TRIES: Final = 5
_PAUSE_S: Final = 0.2


class InspectedDirectory(Struct, frozen=True):
    """An inspected data directory.

    Attributes:
        in_use: Whether a process uses the directory and may have written more since, or None if
            that is unknown.
    """

    path: Path
    in_use: bool | None
    findings: Findings


def inspect_directory(path: Path) -> InspectedDirectory:
    """Inspect a data directory, and retry while a running master changes it.

    Raises:
        Failed: The directory does not exist, cannot be read, or has another format.
    """
    try:
        is_directory = path.is_dir()
        names = OsDirectory(path).names() if is_directory else []
    except OSError as error:
        raise Failed(f"{path} cannot be read: {error.strerror}") from error
    if not is_directory:
        if path.exists():
            raise Failed(f"{path} is not a directory; name a master's data directory")
        raise Failed(f"{path} does not exist; name a master's data directory")
    if not any(name not in IGNORED_FILES for name in names):
        raise Failed(f"{path} is empty; name a master's data directory")
    try:
        check_data_format(path)
    except DataFormatUnsupported as error:
        raise Failed(str(error)) from error
    in_use = is_in_use(path)
    findings = inspect(OsDirectory(path))
    for _ in range(_TRIES - 1):
        if findings.is_sound or not is_in_use(path):
            break
        # The master may have written or removed a file while it was read.
        time.sleep(_PAUSE_S)
        findings = inspect(OsDirectory(path))
    return InspectedDirectory(path, in_use, findings)


def as_owner_of(directory: Path) -> AbstractContextManager[None]:
    """Make root change a master's directory with the rights of the account that controls it."""
    return acting_as(find_account(directory.absolute().parent, directory))


def registry_after(findings: Findings, index: int) -> RegistryState:
    """Return the registry after entry `index`.

    Raises:
        Failed: It needs rules that this release lacks.
        One of `READ_ERRORS`: It is damaged.
    """
    registry = RegistryLog()
    registry.met_old_data = _refuse_old_data
    findings.replay_to(index, registry)
    return registry.state


def _refuse_old_data() -> None:
    raise Failed(f"this directory {OLD_DATA}")


def count_records(state: RegistryState) -> RegistryCounts:
    return count(capture(state))


class Failed(click.ClickException):
    """A command failed. The message has the reason and the remedy."""

    exit_code = 1

    def show(self, file: Any = None) -> None:
        click.echo(f"trimast: {self.format_message()}", file=file, err=True)


class InvalidUsage(Failed):
    exit_code = 2
