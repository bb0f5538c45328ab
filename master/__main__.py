"""Command line of a master: `python -m master`, or `trimast master`."""

import trimast.edge.lean_imports  # noqa: F401

# isort: split
import asyncio
import sys
from typing import NoReturn

import click

from master.assembly import run_master
from master.config import MasterConfig
from master.edge.credentials import CredentialsRefused
from master.edge.replication_settings import replication_config
from replication.engine.disk.checked_file import CheckedFileDamaged
from replication.engine.disk.configuration_codec import ConfigurationUnreadable
from replication.engine.disk.identity import DataDirectoryRefused
from replication.engine.disk.snapshot_file import SnapshotDamaged
from replication.engine.disk.term_file import TermFileDamaged
from replication.engine.disk.wal_damage import WalDamaged
from replication.state_machine import SnapshotUnreadable
from trimast.edge.listening import CannotListen
from trimast.edge.logs import set_up_logs
from trimast.edge.settings import settings_command
from trimast.edge.tls.files import TlsFilesRefused

ABOUT = """Run one master.

A cluster has three or five masters, which elect a leader. A single master works, too.

To change the masters of a running cluster: trimast master add, remove, replace, list, transfer."""

_CORRUPTION_ERRORS = (
    CheckedFileDamaged,
    ConfigurationUnreadable,
    SnapshotDamaged,
    SnapshotUnreadable,
    TermFileDamaged,
    WalDamaged,
)
"""Damage to the data directory that a master cannot repair by itself."""


def start(config: MasterConfig) -> None:
    try:
        replication_config(config)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    set_up_logs(config.log_level, config.log_json)
    try:
        asyncio.run(run_master(config))
    except (
        CannotListen,
        CredentialsRefused,
        DataDirectoryRefused,
        TlsFilesRefused,
        OSError,
    ) as error:
        _exit_with_error(str(error))
    except _CORRUPTION_ERRORS as error:
        _exit_with_error(
            f"{config.data_dir}: {error}. Keep this directory. If other masters are running, start "
            "this one with an empty directory: it catches up by itself. If not: trimast recover or "
            "trimast restore"
        )


def _exit_with_error(text: str) -> NoReturn:
    sys.stderr.write(f"trimast master: {text}\n")
    sys.exit(1)


def main() -> None:
    settings_command(MasterConfig, start, name="master", about=ABOUT)(prog_name="trimast master")


if __name__ == "__main__":
    main()
