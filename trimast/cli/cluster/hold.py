"""`trimast hold`: lists and releases the work that is held after a restore."""

import json
import sys
import time

import click

from trimast.cli.connection import Target, masters_options, open_api
from trimast.cli.errors import InvalidUsage, cli_errors
from trimast.cli.output import print_rows
from trimast.model.units import format_duration
from trimast.net.client.responses import Hold

_NOTHING_HELD = "nothing is held after a restore"


@click.group()
def hold() -> None:
    """List and release the work that is held after a restore.

    Until the release, the masters neither repeat nor kill work of the lost cluster. New jobs run.
    """


@hold.command("list")
@masters_options
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def list_held(target: Target, as_json: bool) -> None:
    """List what the release would run again, roll back or kill."""
    with open_api(target) as api:
        held: Hold = api.get("/v1/hold")
    if as_json:
        click.echo(json.dumps(held, indent=2))
    elif not held["is_held"]:
        click.echo(_NOTHING_HELD)
    else:
        _print_hold(held)
        click.echo(
            "\nTo keep a job from running again: trimast job cancel NAME\n"
            "To do all of the above: trimast hold release"
        )


@hold.command()
@masters_options
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--force", is_flag=True, help="Do not wait for agents that may have volumes.")
def release(target: Target, yes: bool, force: bool) -> None:
    """Release the held jobs, and kill the tasks that the backup does not know."""
    with open_api(target) as api:
        held: Hold = api.get("/v1/hold")
    if not held["is_held"]:
        click.echo(_NOTHING_HELD)
        return
    _print_hold(held)
    if not yes and not sys.stdin.isatty():
        raise InvalidUsage("nothing was released: confirm this list with --yes")
    if not yes:
        click.confirm("Release the hold?", abort=True, err=True)
    with cli_errors(), api:
        api.write("DELETE", "/v1/hold", force=force or None)
    click.echo("released the hold")


def _print_hold(held: Hold) -> None:
    age = format_duration(round(time.time() * 1000) - held["backup_at_ms"])
    click.echo(
        f"The cluster was restored from a backup that is {age} old. Jobs that were submitted or "
        "changed\nsince must be submitted again. The release has these effects:\n"
    )
    columns = ("action", "kind", "name", "detail")
    print_rows(held["rows"], columns, as_json=False, empty_message="none")
