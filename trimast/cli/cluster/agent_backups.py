"""`trimast backup --find`: shows the backups in the work directory of an agent."""

from contextlib import suppress
from pathlib import Path

import click

from trimast.cli.errors import Failed
from trimast.model.agent_backups import BACKUPS_DIRECTORY, HOLDERS_FILE, parse_backup_name
from trimast.model.strings import printable
from trimast.model.units import format_duration, format_timestamp
from trimast.process.clock import wall_ms


def show_agent_backups(work_dir: Path) -> None:
    """Print the backups of this agent, newest first, and all holders. Raises Failed."""
    directory = work_dir / BACKUPS_DIRECTORY
    try:
        names = [parse_backup_name(path.name) for path in directory.iterdir()]
    except FileNotFoundError:
        raise Failed(
            f"{directory} does not exist: no agent here knows of a backup; if the agent has "
            "another work directory, pass --work-dir"
        ) from None
    except OSError as error:
        raise Failed(f"{directory}: {error.strerror}; run this as root") from error
    backups = sorted(filter(None, names), key=lambda name: name.made_at_ms, reverse=True)
    holders = "unknown"
    with suppress(OSError, ValueError):
        lines = (directory / HOLDERS_FILE).read_text(encoding="utf-8").splitlines()
        holders = printable(", ".join(lines))
    if not backups:
        raise Failed(f"this agent keeps no backup; run this on one of the holders: {holders}")
    for name in backups:
        age = format_duration(max(0, wall_ms() - name.made_at_ms))
        click.echo(directory / str(name))
        click.echo(f"  made     {format_timestamp(name.made_at_ms)}, {age} ago")
        click.echo(f"  log      after entry {name.log_index}")
        click.echo(f"  cluster  {name.cluster_uuid}")
    click.echo(f"Holders: {holders}")
    click.echo("Restore the one with the highest entry: trimast init --restore FILE")
