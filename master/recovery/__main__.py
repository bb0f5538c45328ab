"""The offline commands: `trimast inspect`, `restore`, `recover` and `backup --data-dir`."""

import json
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from trimast.master.recovery.archive import format_incomplete
from trimast.master.recovery.backup import LACKS_AUTHENTICATION, back_up_directory, open_backup
from trimast.master.recovery.data_directories import Failed, inspect_directory
from trimast.master.recovery.description import (
    backup_fields,
    backup_lines,
    directory_fields,
    directory_lines,
)
from trimast.master.recovery.encryption import key_option
from trimast.master.recovery.poisoned_log import find_entry_command, void_entry_command
from trimast.master.recovery.quorum_loss import apply_command, plan_command
from trimast.master.recovery.registry_counts import format_counts
from trimast.master.recovery.restore import first_master_command, restore_command
from trimast.model.jobs.results import is_in_store

INTERRUPTED = 130


@click.group(context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100})
def cli() -> None:
    """Work with data directories and backups, without a running master."""


@cli.command("inspect")
@click.argument("path", type=click.Path())
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@click.option("--backup", "is_backup", is_flag=True, hidden=True)
@key_option
def inspect(path: str, as_json: bool, is_backup: bool, key_file: str) -> None:
    """Show what a master's data directory holds and what is damaged in it, or check a backup.

    Changes nothing, so it can be used on a copy, a read-only disk or the directory of a running
    master. Exit code 1 if no master would start from it, or if a restore would lack anything.
    """
    if is_backup or is_in_store(path) or Path(path).is_file():
        with open_backup(path, key_file) as verified:
            fields = backup_fields(path, verified)
        _print(fields, backup_lines(fields), as_json=as_json)
        if verified.authorities and verified.authorities[0].not_after <= datetime.now(UTC):
            click.echo(
                "warning: the certificate authority in this backup has expired, so a restore "
                "replaces it; see: trimast init --help",
                err=True,
            )
        if verified.is_suspect:
            raise Failed(f"{path} {LACKS_AUTHENTICATION}; use another backup")
        if verified.incomplete_jobs:
            raise Failed(format_incomplete(verified.incomplete_jobs))
        return
    fields = directory_fields(inspect_directory(Path(path)))
    _print(fields, directory_lines(fields), as_json=as_json)
    if not fields["sound"]:
        sys.exit(1)


@cli.command("backup")
@click.option("--data-dir", required=True, type=click.Path(path_type=Path))
@click.option("--out", required=True, type=click.Path(path_type=Path))
@click.option("--force", is_flag=True)
@click.option("--identity", type=click.Path(path_type=Path))
def backup(data_dir: Path, out: Path, force: bool, identity: Path | None) -> None:
    """Make a backup from the data directory of a stopped master."""
    identity = identity or data_dir.absolute().parent / "identity"
    header, incomplete = back_up_directory(
        inspect_directory(data_dir), identity, out, overwrite=force
    )
    counts = format_counts(header.contents)
    click.echo(f"{out}: {header.cluster_id} after entry {header.index}: {counts}", err=True)
    if incomplete:
        raise Failed(format_incomplete(incomplete))


@cli.group("recover")
def recover() -> None:
    """Continue with one surviving master after the loss of a majority.

    First run `plan`, which changes nothing and shows what may be lost. Then run `apply` on one
    survivor. If one log entry stops every master, use `find-entry` and `void-entry` instead.
    """


cli.add_command(restore_command)
cli.add_command(first_master_command)
recover.add_command(plan_command)
recover.add_command(apply_command)
recover.add_command(find_entry_command)
recover.add_command(void_entry_command)


def _print(fields: dict[str, Any], lines: list[str], *, as_json: bool) -> None:
    if as_json:
        click.echo(json.dumps(fields, indent=2))
    else:
        click.echo("\n".join(lines))


def main() -> None:
    try:
        sys.exit(cli.main(prog_name="trimast", standalone_mode=False))
    except click.UsageError as error:
        where = error.ctx.command_path if error.ctx else "trimast"
        click.echo(f"{where}: {error.format_message().rstrip('.')}; see: {where} --help", err=True)
        sys.exit(error.exit_code)
    except click.ClickException as error:
        error.show()
        sys.exit(error.exit_code)
    except click.Abort, KeyboardInterrupt:
        sys.exit(INTERRUPTED)


if __name__ == "__main__":
    main()
