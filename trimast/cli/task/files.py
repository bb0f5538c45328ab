"""`trimast task files`: lists and downloads files of a task's sandbox."""

import json
import os
import stat
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Final

import click

from trimast.cli.connection import Target, masters_options, resolve_masters
from trimast.cli.errors import Failed
from trimast.cli.output import Row, json_option, print_rows
from trimast.cli.task.agent_http import open_from_agent
from trimast.cli.task.lookup import framework_option, locate_task
from trimast.cli.task.stored import StoredTask, read_task
from trimast.jobs.locations import TRUNCATED
from trimast.stores.result_store import (
    CHUNK_BYTES,
    StoredFile,
    find_file,
    list_stored,
    read_verified,
)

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
    "destination",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    metavar="FILE",
    help="Download the file at PATH to this file; - is stdout.",
)
def files(
    task_id: str,
    path: str,
    target: Target,
    framework_id: str,
    as_json: bool,
    destination: Path | None,
) -> None:
    """List a directory of a task's sandbox, or download a file.

    PATH is relative to the sandbox; default: the sandbox itself. If the agent no longer has the
    sandbox, this reads the job's result store, which has only the results.
    """
    masters = resolve_masters(target, waits=True)
    download = None if destination is None else _Download(destination)

    def from_agent() -> None:
        row, agent = locate_task(masters, task_id, framework_id)
        full_path = f"/frameworks/{row['framework_id']}/executors/{row['id']}/latest"
        if path:
            full_path += f"/{path}"
        launch = {"fence": row["fence"]} if row["fence"] else {}
        if download is not None:
            with open_from_agent(agent, "/files/download", path=full_path, **launch) as response:
                chunks = iter(lambda: response.read(CHUNK_BYTES), b"")
                download.write(chunks, int(response.headers["Content-Length"]))
            return
        with open_from_agent(agent, "/files/browse", path=f"{full_path}/", **launch) as response:
            entries: list[dict[str, Any]] = json.load(response)
            left_off = response.headers.get(OMITTED_HEADER)
        _print_entries(entries, as_json)
        if left_off is not None:
            click.echo(f"trimast: {left_off} more entries are not listed", err=True)

    def from_store(stored: StoredTask) -> None:
        if download is not None:
            file = find_file(stored.manifest, path)
            if file.dropped:
                raise Failed(f"{path} is incomplete: {TRUNCATED}")
            download.write(read_verified(stored.store, stored.prefix, file), file.size)
            return
        entries = list_stored(stored.manifest, path).items()
        _print_entries([_describe_stored(name, file) for name, file in entries], as_json)
        click.echo("trimast: these are the results in the store, and not the sandbox", err=True)

    read_task(masters, task_id, framework_id, from_agent, from_store)


def _print_entries(entries: list[dict[str, Any]], as_json: bool) -> None:
    rows = [_row(entry, as_json) for entry in entries]
    print_rows(rows, COLUMNS, as_json=as_json, empty_message="empty directory")


def _describe_stored(name: str, file: StoredFile | None) -> dict[str, Any]:
    """Return an entry like those of an agent. A store keeps neither owners nor times."""
    if file is None:
        mode = stat.S_IFDIR | 0o755
        size = 0
    else:
        file_type = stat.S_IFLNK if file.link else stat.S_IFREG
        mode = file_type | (file.mode & 0o777)
        size = file.size
    return {**dict.fromkeys(COLUMNS), "path": name, "mode": stat.filemode(mode), "size": size}


def _row(entry: dict[str, Any], as_json: bool) -> Row:
    name = entry["path"].rpartition("/")[2]
    # File names may contain terminal escape sequences.
    if not as_json and not name.isprintable():
        name = repr(name)
    return {**entry, "name": name}


class _Download:
    """The destination of a download, which a second source may replace unless it was printed."""

    def __init__(self, destination: Path) -> None:
        self._destination = destination
        self._is_stdout = str(destination) == "-"
        self._written = 0

    def write(self, chunks: Iterable[bytes], size: int) -> None:
        """Write a whole file. Raises Failed, and the errors of `chunks`."""
        if self._is_stdout and self._written:
            raise Failed(f"the download broke off after {self._written} bytes; try again")
        self._written = 0
        try:
            with self._open() as out:
                for chunk in chunks:
                    self._written += out.write(chunk)
                if self._written != size:
                    raise Failed(
                        f"{self._destination}: only {self._written} of {size} bytes received; "
                        "the file was truncated meanwhile"
                    )
        except OSError as error:
            raise Failed(f"{self._destination}: {error.strerror or error}") from error

    @contextmanager
    def _open(self) -> Iterator[BinaryIO]:
        """Open the destination. A regular file is replaced only by a complete download."""
        if self._is_stdout:
            yield sys.stdout.buffer
        elif self._destination.exists() and not self._destination.is_file():
            with self._destination.open("wb") as out:
                yield out
        else:
            destination = self._destination.resolve()
            draft = destination.with_name(f".trimast-{os.getpid()}")
            try:
                with draft.open("wb") as out:
                    yield out
                draft.replace(destination)
            finally:
                draft.unlink(missing_ok=True)
