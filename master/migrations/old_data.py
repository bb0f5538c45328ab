"""Recognizes data that only the rules of releases 1.0 and 1.1 can interpret.

A cluster that began with one of them has such commands in its log, until a snapshot of release 1.2
replaces them. See docs/decisions/0162-upgrades-only-from-1-2.md.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.master.registry.command import Command
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.versions import AdoptRules
from trimast.master.server.registry_codec import SnapshotDecoder, command_from_bytes
from trimast.model.releases import OLDEST_DATA_VERSION
from trimast.replication.recovery.inspection import (
    READ_ERRORS,
    read_first_commands,
    read_newest_snapshot,
)
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.identity import DataDirectoryRefused

OLD_DATA: Final = (
    "has commands from before all masters ran release 1.2, which this release cannot replay; take a"
    ' backup with release 1.2, and restore it (docs/reference/compatibility.md, "Stored data")'
)
OLD_BACKUP: Final = (
    "is from before all masters ran release 1.2; restore it with release 1.2, and take a new backup"
)


def may_begin_log(command: Command) -> bool:
    """Return whether a command has the same result under all rules, in an empty registry."""
    if isinstance(command, AdoptRules):
        return command.version >= OLDEST_DATA_VERSION
    return isinstance(command, BeginEpoch)


def check_data_directory(path: Path) -> None:
    """Raise DataDirectoryRefused if a replay would meet old data. This changes nothing."""
    is_old = False
    with suppress(*READ_ERRORS):  # The log reports damage, with the remedy for that.
        is_old = path.is_dir() and _begins_with_old_data(OsDirectory(path))
    if is_old:
        raise DataDirectoryRefused(f"{path} {OLD_DATA}; nothing was changed")


def _begins_with_old_data(directory: OsDirectory) -> bool:
    if first_chunk := next(read_newest_snapshot(directory), b""):
        decoder = SnapshotDecoder()
        decoder.take(first_chunk)
        return decoder.state.rules_version < OLDEST_DATA_VERSION
    for data in read_first_commands(directory):
        command = command_from_bytes(data).command
        if not isinstance(command, BeginEpoch):
            return not may_begin_log(command)
    return False
