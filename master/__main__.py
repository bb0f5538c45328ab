"""Command line of a master: `python -m trimast.master`, or `trimast master`."""

import trimast.process.server_start  # noqa: F401

# isort: split
import asyncio
import gc
import sys
from typing import NoReturn

import click
from click.core import ParameterSource

from trimast.auth.identity_directory import TlsFilesRefused
from trimast.auth.policy_files import CredentialsRefused
from trimast.master.assembly import run_master
from trimast.master.config import OPTION_GROUPS, MasterConfig
from trimast.master.server.replication_settings import (
    check_members_known,
    follow_address,
    replication_config,
)
from trimast.model.policy import DEFAULTS
from trimast.net.errors import CannotListen
from trimast.process.background_writer import flush_writers
from trimast.process.logs import set_up_logs
from trimast.process.settings import settings_command
from trimast.replication.state_machine import SnapshotUnreadable
from trimast.replication.storage.checked_file import CheckedFileDamaged
from trimast.replication.storage.configuration_codec import ConfigurationUnreadable
from trimast.replication.storage.identity import DataDirectoryRefused
from trimast.replication.storage.snapshot_file import SnapshotDamaged
from trimast.replication.storage.term_file import TermFileDamaged
from trimast.replication.storage.wal_format import WalDamaged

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
    set_up_logs(config.log_level, config.log_json)
    try:
        config = follow_address(config)
        check_members_known(config)
        replication_config(config)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    source_of = click.get_current_context().get_parameter_source
    given = [name for name in DEFAULTS if source_of(name) is not ParameterSource.DEFAULT]
    try:
        asyncio.run(run_master(config, given))
        gc.freeze()  # Otherwise Python spends seconds on freeing a large registry as it exits.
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
            "this one with an empty directory: it catches up by itself. If not: trimast recover, "
            "or restore a backup"
        )


def _exit_with_error(text: str) -> NoReturn:
    flush_writers()  # The error must be the last line.
    sys.stderr.write(f"trimast master: {text}\n")
    sys.exit(1)


def main() -> None:
    command = settings_command(
        MasterConfig, start, name="master", about=ABOUT, option_groups=OPTION_GROUPS
    )
    command(prog_name="trimast master run")


if __name__ == "__main__":
    main()
