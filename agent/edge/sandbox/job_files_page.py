"""`GET /jobs/<name>/files?pattern=*.npy&since=41`: files of all instances of a job on this agent.

For each file, the response has a line of JSON, `{"number": 3, "attempt": 0, "fence": 52, "path":
"a.npy", "bytes": 17, "dropped": 0}`, followed by the file's contents. In a pattern, `*` also
matches `/`. `numbers=0,7` selects instances. With `list`, the contents are omitted, and each
instance without matching files also gets a line.

`since` is the log index of the job. An earlier job with the same name has lower fences.

stdout and stderr include their rotated parts. `dropped` counts the bytes that rotation deleted.
"""

import asyncio
import json
import os
import re
import stat
import threading
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from aiohttp import web

from agent.edge.sandbox.log_rotation import NAMES
from agent.edge.sandbox.open_beneath import open_beneath
from agent.edge.sandbox.owner_file import owner_of, validate_read_access
from agent.edge.sandbox.sandboxes import TMP, Sandboxes
from agent.edge.sandbox.whole_output import PORTION_BYTES, WholeOutput, is_rotated
from trimast.edge.access.access_log import note_read, note_refused
from trimast.edge.access.principal import current_principal
from trimast.edge.http_server import json_error
from trimast.model.ids import JobName
from trimast.model.job import JOBS, InstanceId


@dataclass(frozen=True, slots=True)
class Run:
    """An attempt of an instance."""

    attempt: int
    fence: int
    sandbox: Path


@dataclass(frozen=True, slots=True)
class _File:
    """A file to send.

    Attributes:
        dropped: The bytes of output that rotation has deleted.
        contents: The data, which must be consumed before the next file.
    """

    path: str
    size: int
    dropped: int
    contents: Iterator[bytes]


_Found = Mapping[int, Run]


def add_job_files_route(
    app: web.Application, sandboxes: Sandboxes, rotation: threading.Lock
) -> None:
    """Add the endpoint for the files of a job.

    Args:
        rotation: The lock of the log rotation.
    """

    async def files(request: web.Request) -> web.StreamResponse:
        chosen = request.query.get("numbers", "")
        if not re.fullmatch(r"(\d+(,\d+)*)?", chosen, re.ASCII):
            raise web.HTTPBadRequest(text="numbers: must look like 0,7")
        since = request.query.get("since", "0")
        if not re.fullmatch(r"\d{1,19}", since, re.ASCII):
            raise web.HTTPBadRequest(text="since: must be a log index")
        numbers = {int(number) for number in chosen.split(",")} if chosen else None
        job = JobName(request.match_info["name"])
        found, denial = newest_runs(sandboxes, job, int(since), numbers)
        pattern = request.query.get("pattern", "*")
        what = f"{pattern} in the sandboxes of job {job}"
        if denial and not found:
            note_refused(f"read {what}", denial)
            return json_error(403, denial)
        if current_principal().kind is not None:  # Without certificates, no owner is known.
            for owner in sorted({owner_of(run.sandbox) for run in found.values()}):
                note_read(what, owner)
        parts = _response_parts(found, pattern, rotation, is_listing="list" in request.query)
        response = web.StreamResponse()
        response.content_type = "application/octet-stream"
        await response.prepare(request)
        while portion := await asyncio.to_thread(_portion, parts):
            await response.write(portion)
        await response.write_eof()
        return response

    app.router.add_get("/jobs/{name}/files", files)


def newest_runs(
    sandboxes: Sandboxes, job: JobName, since: int, numbers: Collection[int] | None = None
) -> tuple[dict[int, Run], str]:
    """Return the newest local run of each instance by number, and why any were omitted.

    Runs are omitted if they belong to another user's earlier or later job with the same name.

    Args:
        since: The log index of the job.
        numbers: The instances to select; None for all.
    """
    newest: dict[int, Run] = {}
    last_denial = ""
    for key, path in sandboxes.all_of(JOBS):
        instance = InstanceId.parse(key.task_id)
        name, number, attempt = instance.job, instance.number, instance.attempt
        run = Run(attempt, int(path.name), path)
        is_wanted = name == job and (numbers is None or number in numbers)
        if is_wanted and run.fence >= max(since, newest.get(number, run).fence):
            denial = validate_read_access(path)
            if denial is None:
                newest[number] = run
            else:
                last_denial = denial
    return dict(sorted(newest.items())), last_denial


def _portion(parts: Iterator[bytes]) -> bytes:
    """Return the next batch of data, so that small files are sent together."""
    portion = bytearray()
    for part in parts:
        portion += part
        if len(portion) >= PORTION_BYTES:
            break
    return bytes(portion)


def _response_parts(
    found: _Found, pattern: str, rotation: threading.Lock, *, is_listing: bool
) -> Iterator[bytes]:
    for number, run in found.items():
        is_empty = True
        for file in _files(run.sandbox, pattern, rotation):
            is_empty = False
            yield _file_header(number, run, file)
            if not is_listing:
                yield from file.contents
        if is_empty and is_listing:
            yield _file_header(number, run, _File("", 0, 0, iter(())))


def _file_header(number: int, run: Run, file: _File) -> bytes:
    head = {
        "number": number,
        "attempt": run.attempt,
        "fence": run.fence,
        "path": file.path,
        "bytes": file.size,
        "dropped": file.dropped,
    }
    return json.dumps(head).encode() + b"\n"


def _files(sandbox: Path, pattern: str, rotation: threading.Lock) -> Iterator[_File]:
    """Yield the matching regular files. Symlinks are not followed, since sandboxes are
    untrusted.
    """
    try:
        root = os.open(sandbox, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError:
        return  # It was removed meanwhile.
    try:
        for path in _paths(root, pattern):
            if path in NAMES:
                try:
                    output = WholeOutput(root, path, rotation)
                except OSError:
                    continue
                yield _File(path, output.kept_bytes, output.dropped_bytes, output.contents())
                continue
            file = _try_open(root, path)
            if file is None:
                continue
            try:
                info = os.fstat(file)
                if stat.S_ISREG(info.st_mode):
                    yield _File(path, info.st_size, 0, _contents(file, path, info.st_size))
            finally:
                os.close(file)
    finally:
        os.close(root)


def _contents(file: int, path: str, end: int) -> Iterator[bytes]:
    begin = 0
    while begin < end:
        data = os.pread(file, min(PORTION_BYTES, end - begin), begin)
        if not data:
            raise OSError(f"{path} became shorter while it was read")
        begin += len(data)
        yield data


def _try_open(root: int, path: str) -> int | None:
    try:
        return open_beneath(root, path, os.O_RDONLY)
    except OSError:
        return None


def _paths(root: int, pattern: str) -> Iterator[str]:
    if not any(character in pattern for character in "*?["):
        yield pattern
        return
    for folder, folders, names, _ in os.fwalk(".", dir_fd=root):
        if folder == "." and TMP in folders and not pattern.startswith(TMP):
            folders.remove(TMP)  # `*` does not match temporary files.
        for name in sorted(names):
            path = os.path.normpath(os.path.join(folder, name))
            if fnmatchcase(path, pattern) and not is_rotated(path):
                yield path
