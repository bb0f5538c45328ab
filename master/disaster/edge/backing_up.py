"""Makes a backup from the data directory of a stopped master, and checks backups."""

import sys
import time
from pathlib import Path
from typing import Final

import click

from master.disaster.edge.data_directories import InspectedDirectory
from master.disaster.edge.failing import Failed, InvalidUsage
from master.disaster.edge.registry_reading import capture_registry, count_records, registry_after
from master.registry.state import RegistryState
from replication.engine.rescue.backup_file import (
    BackupFile,
    BackupHeader,
    BackupInfo,
    BackupRefused,
    backup_parts,
    write_backup,
)
from replication.engine.rescue.inspecting import READ_ERRORS, Findings

_MIB: Final = 1024 * 1024


def verify_backup(path: Path) -> BackupInfo:
    """Verify a backup and return its description. Raises `Failed` if it is not intact."""
    try:
        return BackupFile(path).check()
    except BackupRefused as error:
        raise Failed(str(error)) from error


def back_up_directory(found: InspectedDirectory, out: Path, *, overwrite: bool) -> None:
    """Write a backup of all entries that this disk knows to be committed.

    Raises:
        Failed: The directory is damaged, or the backup cannot be written.
        InvalidUsage: The directory is in use, or the file already exists.
    """
    if found.in_use:
        raise InvalidUsage(
            f"{found.path} is in use by a running master; make the backup there: "
            "trimast backup --any --master HOST:PORT --out FILE"
        )
    findings = found.findings
    if not findings.is_sound or findings.log is None or findings.identity is None:
        raise Failed(f"{found.path} is damaged, or holds no log; see: trimast inspect {found.path}")
    header, state = _header_and_state(findings, found.path)
    try:
        parts = backup_parts(header, capture_registry(state).chunks())
        write_backup(out, parts, overwrite=overwrite, on_progress=_show_progress)
    except BackupRefused as error:
        raise InvalidUsage(str(error)) from error
    except OSError as error:
        raise Failed(f"{error.filename or out}: {error.strerror}") from error
    if sys.stderr.isatty():
        click.echo("\r\033[K", err=True, nl=False)


def _header_and_state(findings: Findings, path: Path) -> tuple[BackupHeader, RegistryState]:
    assert findings.log is not None
    assert findings.identity is not None
    index = findings.log.commit_index
    try:
        state = registry_after(findings, index)
    except READ_ERRORS as error:
        raise Failed(f"{path}: the registry cannot be read: {error}") from error
    header = BackupHeader(
        findings.identity.cluster_id,
        findings.configuration,
        index,
        findings.term_at(index) or 0,
        round(time.time() * 1000),
        findings.identity.replica_id,
        count_records(state).as_fields(),
    )
    return header, state


def _show_progress(size_bytes: int) -> None:
    if sys.stderr.isatty():
        click.echo(f"\r{size_bytes / _MIB:.1f} MiB", err=True, nl=False)
