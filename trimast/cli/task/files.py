"""`trimast task files`: lists and downloads files of a task's sandbox."""

import json
import shutil
import sys
from pathlib import Path
from typing import Any, Final

import click

from trimast.cli.connection import masters_options, resolve_masters
from trimast.cli.errors import Failed
from trimast.cli.output import Row, json_option, print_rows
from trimast.cli.task.agent_http import open_from_agent
from trimast.cli.task.lookup import framework_option, locate_task
from trimast.net.http_peer import HttpPeer

COLUMNS: Final = ("mode", "uid", "gid", "size", "mtime", "name")
OMITTED_HEADER: Final = "Trimast-Entries-Left-Off"


@click.command("files")
@click.argument("task_id")
@click.argument("path", default="")
@masters_options
@framework_option
@json_option
@click.option(
    "--download",
    "target",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    metavar="FILE",
    help="Download the file at PATH to this file; - is stdout.",
)
def files(
    task_id: str,
    path: str,
    master: str | None,
    directory: Path | None,
    timeout_s: float,
    framework_id: str,
    as_json: bool,
    target: Path | None,
) -> None:
    """List a directory of a task's sandbox, or download a file.

    PATH is relative to the sandbox; default: the sandbox itself.
    """
    masters = resolve_masters(master, directory, timeout_s)
    row, agent = locate_task(masters, task_id, framework_id)
    sandbox = f"/frameworks/{row['framework_id']}/executors/{row['id']}/latest"
    full_path = f"{sandbox}/{path}" if path else sandbox
    launch = {"fence": row["fence"]} if row["fence"] else {}
    if target is not None:
        _download(agent, target, path=full_path, **launch)
        return
    with open_from_agent(agent, "/files/browse", path=f"{full_path}/", **launch) as response:
        entries: list[dict[str, Any]] = json.load(response)
        left_off = response.headers.get(OMITTED_HEADER)
    rows = [_row(entry, as_json) for entry in entries]
    print_rows(rows, COLUMNS, as_json=as_json, empty_message="empty directory")
    if left_off is not None:
        click.echo(f"trimast: {left_off} more entries are not listed", err=True)


def _row(entry: dict[str, Any], as_json: bool) -> Row:
    name = entry["path"].rpartition("/")[2]
    # File names may contain terminal escape sequences.
    return {**entry, "name": name if as_json or name.isprintable() else repr(name)}


def _download(agent: HttpPeer, target: Path, **query: str | int) -> None:
    with open_from_agent(agent, "/files/download", **query) as response:
        size = int(response.headers["Content-Length"])
        if str(target) == "-":
            shutil.copyfileobj(response, sys.stdout.buffer)
            return
        try:
            with target.open("wb") as file:
                shutil.copyfileobj(response, file)
                written = file.tell()
        except OSError as error:
            raise Failed(f"{target}: {error.strerror or error}") from error
    if written != size:
        raise Failed(
            f"{target}: only {written} of {size} bytes received; the file was truncated meanwhile"
        )
