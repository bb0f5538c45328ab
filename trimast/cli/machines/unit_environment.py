"""Points the environment file of a systemd unit to its settings. The operator owns that file."""

import os
import shlex
import stat
from pathlib import Path
from typing import Final

import click

from trimast.auth.identity_directory import write_private

_CONFIG: Final = "TRIMAST_CONFIG"
_CLUSTER_ADDRESSES: Final = frozenset({"TRIMAST_MASTERS", "TRIMAST_PEERS"})
_MANUAL_SETUP: Final = _CLUSTER_ADDRESSES | {
    "TRIMAST_ATTRIBUTES",
    "TRIMAST_BACKUP_DIR",
    "TRIMAST_CLUSTER",
    "TRIMAST_DATA_DIR",
    "TRIMAST_HOST",
    "TRIMAST_HTTP_HOST",
    "TRIMAST_ID",
    "TRIMAST_IDENTITY",
    "TRIMAST_ISOLATION",
    "TRIMAST_JOIN",
    "TRIMAST_LOG_JSON",
    "TRIMAST_WORK_DIR",
}
"""The variables of the examples in deploy/systemd, which a machine may have unchanged."""


def points_to(file: Path, settings: Path) -> bool:
    """Return whether the unit uses these settings. Raises OSError."""
    assignments = [line for line in _read_lines(file) if _variable_of(line) == _CONFIG]
    if not assignments:
        return False
    value = assignments[-1].partition("=")[2]
    return value.strip() in {str(settings), f'"{settings}"', f"'{settings}'"}


def point_to(file: Path, settings: Path) -> None:
    """Make the unit use these settings. Lines of another setup become comments. Raises OSError."""
    if points_to(file, settings):
        return
    lines = _read_lines(file)
    variables = {_variable_of(line) for line in lines}
    superseded = variables & {_CONFIG}
    if not superseded and variables & _CLUSTER_ADDRESSES:
        superseded = variables & _MANUAL_SETUP
    for index, line in enumerate(lines):
        if _variable_of(line) in superseded:
            lines[index] = f"# {line}"
    lines.append(f"{_CONFIG}={shlex.quote(str(settings))}")
    _write_lines(file.resolve(), lines)
    if superseded:
        names = ", ".join(sorted(superseded))
        click.echo(f"commented out {names} in {file}, so that {settings} applies", err=True)


def _variable_of(line: str) -> str:
    return line.partition("=")[0].strip()


def _read_lines(file: Path) -> list[str]:
    try:
        return [os.fsdecode(line) for line in file.read_bytes().splitlines()]
    except FileNotFoundError:
        return []


def _write_lines(file: Path, lines: list[str]) -> None:
    """Replace the file, and keep its owner and permissions."""
    previous = file.stat() if file.exists() else None
    write_private(file, os.fsencode("\n".join(lines) + "\n"))
    if previous is not None:
        os.chown(file, previous.st_uid, previous.st_gid)
        file.chmod(stat.S_IMODE(previous.st_mode))
