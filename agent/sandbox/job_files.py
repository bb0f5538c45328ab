"""Serves the files and output of all instances of a job in one response.

For each file, the response has a line of JSON, `{"number": 3, "attempt": 0, "fence": 52, "path":
"a.npy", "size": 17}`, followed by the file's contents; see trimast/jobs/agent_files.py.
A line without a path ends the files of a sandbox, and says whether they are complete.

The pattern `*` selects the results. Others also match scratch, but only a name selects input.
In a pattern, `*` also matches `/`. `numbers=0,7` selects instances, and `attempt` one of their
attempts instead of the newest. With `list`, the contents are omitted.

`since` is the log index of the job. An earlier job with the same name has lower fences.

stdout and stderr include their rotated parts. `dropped` counts the bytes that rotation deleted.
With `length`, and optionally `offset`, only that `FileRange` follows; `size` is still the file's.
"""

import asyncio
import errno
import json
import os
import re
import stat
import threading
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from itertools import count
from pathlib import Path
from typing import Final

from aiohttp import web

from trimast.agent.sandbox.contents import TMP, Contents, FileKind, validate_not_deleted
from trimast.agent.sandbox.log_rotation import NAMES, dropped_bytes
from trimast.agent.sandbox.machine_crash import EXPLANATION, is_unsynced
from trimast.agent.sandbox.sandboxes import Sandboxes, owner_of, validate_read_access
from trimast.auth.access_log import record_read, record_refused
from trimast.auth.principal import current_principal
from trimast.model.command import is_output_name
from trimast.model.ids import JobName, TaskKey
from trimast.model.jobs.choices import DELETED_HEADER, ROTATED
from trimast.model.jobs.info import JOBS, InstanceId, task_id_of
from trimast.model.jobs.patterns import has_wildcard, validate_pattern
from trimast.net.file_range import FileRange
from trimast.net.http_server import json_error
from trimast.process.user_paths import open_beneath, open_directory, walk_tree


@dataclass(frozen=True, slots=True)
class Run:
    """An attempt of an instance."""

    attempt: int
    fence: int
    sandbox: Path


_File = tuple[Mapping[str, object], Iterable[bytes]]
"""The fields of a file's header, and its contents, which must be consumed before the next file."""
_Found = Mapping[int, Run]
_WHOLE: Final = FileRange(0, 2**63)


def add_job_files_route(
    app: web.Application,
    sandboxes: Sandboxes,
    rotation: threading.Lock,
    explain_deletion: Callable[[JobName, int], str] = lambda _job, _since: "",
) -> None:
    """Add the endpoint for the files of a job.

    Args:
        rotation: The lock of the log rotation.
        explain_deletion: Returns why sandboxes of the job with a log index were deleted, or "".
    """

    async def files(request: web.Request) -> web.StreamResponse:
        chosen = request.query.get("numbers", "")
        if not re.fullmatch(r"(\d{1,9}(,\d{1,9})*)?", chosen, re.ASCII):
            raise web.HTTPBadRequest(text="numbers: must look like 0,7")
        since = request.query.get("since", "0")
        if not re.fullmatch(r"\d{1,19}", since, re.ASCII):
            raise web.HTTPBadRequest(text="since: must be a log index")
        attempt = request.query.get("attempt")
        if attempt is not None and not (chosen and re.fullmatch(r"\d{1,19}", attempt, re.ASCII)):
            raise web.HTTPBadRequest(text="attempt: must be a number, and needs `numbers`")
        offset = request.query.get("offset")
        length = request.query.get("length")
        if not all(re.fullmatch(r"\d{1,19}", text or "0", re.ASCII) for text in (offset, length)):
            raise web.HTTPBadRequest(text="offset, length: must be numbers")
        part = _WHOLE
        if length:
            start = int(offset) if offset else None
            part = FileRange(start, int(length))
        numbers: set[int] | None = None
        if chosen:
            numbers = {int(number) for number in chosen.split(",")}
        job = JobName(request.match_info["name"])
        if attempt is None:
            found, denial = newest_runs(sandboxes, job, int(since), numbers)
        else:
            found, denial = find_runs(sandboxes, job, int(since), numbers or (), int(attempt))
        pattern = request.query.get("pattern", "*")
        if error := validate_pattern(pattern):
            raise web.HTTPBadRequest(text=f"pattern: {error}")
        what = f"{pattern} in the sandboxes of job {job}"
        if denial and (attempt is not None or not found):
            record_refused(f"read {what}", denial)
            return json_error(403, denial)
        if current_principal().kind is not None:  # Without certificates, no owner is known.
            for owner in sorted({owner_of(run.sandbox) for run in found.values()}):
                record_read(what, owner)
        explanation = explain_deletion(job, int(since))
        if unsynced := await asyncio.to_thread(_find_unsynced, found):
            found = {number: run for number, run in found.items() if number not in unsynced}
            explanation = ", or ".join(filter(None, (EXPLANATION, explanation)))
        parts = _response_parts(
            sandboxes=sandboxes,
            job=job,
            found=found,
            pattern=pattern,
            rotation=rotation,
            part=part,
            is_listing="list" in request.query,
        )
        batch = await asyncio.to_thread(_batch, parts)
        headers = {DELETED_HEADER: explanation}
        if len(batch) < BATCH_BYTES:
            return web.Response(body=batch, headers=headers)
        response = web.StreamResponse(headers=headers)
        response.content_type = "application/octet-stream"
        await response.prepare(request)
        while batch:
            await response.write(batch)
            batch = await asyncio.to_thread(_batch, parts)
        await response.write_eof()
        return response

    app.router.add_get("/jobs/{name}/files", files)


def find_runs(
    sandboxes: Sandboxes, job: JobName, since: int, numbers: Collection[int], attempt: int
) -> tuple[dict[int, Run], str]:
    """Return one attempt of each instance, like `newest_runs`. Later jobs have later fences."""
    found: dict[int, Run] = {}
    for number in sorted(numbers):
        key = TaskKey(JOBS, task_id_of(job, number, attempt))
        fences = (fence for fence in sandboxes.fences_of(key) if fence >= since)
        fence = min(fences, default=None)
        if fence is not None and (path := sandboxes.find(key, fence)) is not None:
            if denial := validate_read_access(path):
                return {}, denial
            found[number] = Run(attempt, fence, path)
    return found, ""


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
        name = instance.job
        number = instance.number
        attempt = instance.attempt
        run = Run(attempt, int(path.name), path)
        is_wanted = name == job and (numbers is None or number in numbers)
        if is_wanted and run.fence >= max(since, newest.get(number, run).fence):
            denial = validate_read_access(path)
            if denial is None:
                newest[number] = run
            else:
                last_denial = denial
    return dict(sorted(newest.items())), last_denial


def _find_unsynced(found: _Found) -> set[int]:
    return {number for number, run in found.items() if is_unsynced(run.sandbox)}


def _batch(parts: Iterator[bytes]) -> bytes:
    """Return the next batch of data, so that small files are sent together."""
    batch = bytearray()
    for part in parts:
        batch += part
        if len(batch) >= BATCH_BYTES:
            break
    return bytes(batch)


def _response_parts(
    sandboxes: Sandboxes,
    job: JobName,
    found: _Found,
    pattern: str,
    rotation: threading.Lock,
    part: FileRange,
    *,
    is_listing: bool,
) -> Iterator[bytes]:
    for number, run in found.items():
        head = f'{{"number": {number}, "attempt": {run.attempt}, "fence": {run.fence}'
        files = read_results(run.sandbox, pattern, rotation, part=part)
        error = ""
        may_lack_files = pattern not in NAMES
        while True:
            try:
                file = next(files, None)
                if file is None:
                    error = (may_lack_files and validate_not_deleted(run.sandbox, pattern)) or ""
                    break
            except OSError as problem:
                error = f"a file cannot be read: {problem.strerror}"
                break
            fields, contents = file
            may_lack_files = has_wildcard(pattern)
            yield f"{head}, {json.dumps(fields)[1:]}\n".encode()
            if not is_listing:
                yield from contents  # An error aborts the response, whose framing is broken.
        # The collector forgets a sandbox before it deletes the first file.
        key = TaskKey(JOBS, task_id_of(job, number, run.attempt))
        if sandboxes.find(key, run.fence) is not None:
            yield f'{head}, "error": {json.dumps(error)}}}\n'.encode()


def read_results(
    sandbox: Path,
    pattern: str,
    rotation: threading.Lock,
    outputs: Collection[str] = (),
    entries_max: int | None = None,
    part: FileRange = _WHOLE,
) -> Generator[_File, None, None]:
    """Yield the matching files and links, without following the sandbox's untrusted symlinks.

    Args:
        pattern: `*` for the results. Another pattern also selects scratch, and a name any file.
        outputs: The job's `outputs`, if the caller knows them.
        entries_max: The most files and directories to examine.
        part: The range of each file whose contents are wanted.

    Raises:
        OSError: The sandbox, or a file that exists, cannot be read, or there are too many.
    """
    root = open_directory(sandbox)
    try:
        paths: Iterable[str] = [pattern]
        if has_wildcard(pattern):
            paths = _paths(sandbox, root, pattern, outputs, entries_max)
        for path in paths:
            file = _open_or_read_link(root, path)
            if not isinstance(file, int):
                if file:
                    yield {"path": path, "link": file}, ()
                continue
            try:
                info = os.fstat(file)
                if not stat.S_ISREG(info.st_mode):
                    continue
                if path in NAMES and (data := _read_short(root, path, file, rotation)) is not None:
                    yield (
                        {"path": path, "size": len(data), "dropped": 0},
                        (data[slice(*part.clip(len(data)))],),
                    )
                    continue
                if path in NAMES:
                    whole = WholeOutput(root, path, rotation)
                    sizes = {"size": whole.kept_bytes, "dropped": whole.dropped_bytes}
                    yield {"path": path, **sizes}, whole.contents(part)
                    continue
                fields = {"path": path, "size": info.st_size}
                if info.st_mode & stat.S_IXUSR:
                    fields["is_executable"] = True
                yield fields, _contents(file, path, *part.clip(info.st_size))
            finally:
                os.close(file)
    finally:
        os.close(root)


def _read_short(root: int, name: str, file: int, rotation: threading.Lock) -> bytes | None:
    """Return an output at once if it is short and was never rotated, as most are."""
    with rotation:
        is_rotated = os.access(f"{name}{ROTATED}1", os.F_OK, dir_fd=root, follow_symlinks=False)
        if is_rotated or dropped_bytes(file):
            return None
        data = os.pread(file, SHORT_BYTES, 0)
    if len(data) < SHORT_BYTES:
        return data
    return None


def _open_or_read_link(root: int, path: str) -> int | str | None:
    """Return a descriptor, the target of a symlink, or None if there is no such file.

    Raises:
        OSError: The file cannot be read, or one of its parents is a symlink.
    """
    try:
        return open_beneath(root, path, os.O_RDONLY)
    except OSError as error:
        if error.errno in _NOT_A_FILE:
            return None
        if error.errno != errno.ELOOP:
            raise
    parent, name = os.path.split(path)
    directory = open_beneath(root, parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        return os.readlink(name, dir_fd=directory)
    finally:
        os.close(directory)


def _contents(file: int, path: str, begin: int, end: int) -> Iterator[bytes]:
    while begin < end:
        data = os.pread(file, min(BATCH_BYTES, end - begin), begin)
        if not data:
            raise OSError(f"{path} became shorter while it was read")
        begin += len(data)
        yield data


def _paths(
    sandbox: Path, root: int, pattern: str, outputs: Collection[str], entries_max: int | None
) -> Iterator[str]:
    rule = Contents.load(sandbox)
    rule = replace(rule, outputs=outputs or rule.outputs)
    entries = 0
    for directory, directories, names, parent in walk_tree(".", dir_fd=root, onerror=_raise):
        entries += len(directories) + len(names)
        if entries_max is not None and entries > entries_max:
            raise OSError(errno.E2BIG, "too many files")
        if directory == "." and TMP in directories and not pattern.startswith(TMP):
            directories.remove(TMP)  # `*` does not match temporary files.
        links = [name for name in directories if _is_link(parent, name)]
        directories[:] = sorted(set(directories) - set(links))
        for name in sorted(names + links):
            path = os.path.normpath(os.path.join(directory, name))
            is_rotated = path not in NAMES and is_output_name(path)
            if is_rotated or not fnmatchcase(path, pattern):
                continue
            info = _lstat(parent, name)
            if info is None:
                continue
            kind = rule.kind_of(path, info)
            if kind is FileKind.RESULT or (kind is FileKind.SCRATCH and pattern != "*"):
                yield path


def _is_link(directory: int, name: str) -> bool:
    info = _lstat(directory, name)
    return info is not None and stat.S_ISLNK(info.st_mode)


def _lstat(directory: int, name: str) -> os.stat_result | None:
    try:
        return os.lstat(name, dir_fd=directory)
    except FileNotFoundError:  # The task or the collector has deleted it.
        return None


def _raise(error: OSError) -> None:
    if not isinstance(error, FileNotFoundError):  # A running task may remove its directories.
        raise error


_NOT_A_FILE: Final = {errno.ENOENT, errno.ENOTDIR, errno.ENXIO}
BATCH_BYTES: Final = 1024 * 1024
SHORT_BYTES: Final = 32 * 1024


@dataclass(frozen=True, slots=True)
class _Part:
    """An open file with the output from `begin` to `end`, counted from the start of the task."""

    file: int
    begin: int
    end: int


class WholeOutput:
    """The retained output of one stream.

    Args:
        sandbox: The descriptor of the sandbox directory.
        name: "stdout" or "stderr".
        rotation: The lock of the log rotation.

    Attributes:
        kept_bytes: The total size of the current files.
        dropped_bytes: The output that rotation has deleted before or between these files.

    Raises:
        OSError: The file does not exist.
    """

    def __init__(self, sandbox: int, name: str, rotation: threading.Lock) -> None:
        self._sandbox = sandbox
        self._name = name
        self._rotation = rotation
        with ExitStack() as files:
            self._ranges = [(part.begin, part.end) for part in self._parts(files)]
        self.kept_bytes = sum(end - begin for begin, end in self._ranges)
        self.dropped_bytes = self._ranges[-1][1] - self.kept_bytes

    def contents(self, part: FileRange = _WHOLE) -> Iterator[bytes]:
        """Yield the kept output in chunks. Raises OSError if a part is deleted meanwhile."""
        first, last = part.clip(self.kept_bytes, self.dropped_bytes)
        for start, stop in self._ranges:
            begin = start + max(0, first)
            end = min(stop, start + last)
            first = first - (stop - start)
            last = last - (stop - start)
            while begin < end:
                data = self._read(begin, min(BATCH_BYTES, end - begin))
                begin += len(data)
                yield data

    def _read(self, begin: int, length: int) -> bytes:
        """Read a range, locating its part each time because a rotation moves it to another file."""
        with ExitStack() as files:
            for part in self._parts(files):
                is_there = part.begin <= begin < part.end
                if is_there and (data := os.pread(part.file, length, begin - part.begin)):
                    return data
        raise OSError(f"{self._name} became shorter while it was read")

    def _parts(self, files: ExitStack) -> list[_Part]:
        """Return the parts, oldest first. They stay open and unrotated until `files` is closed."""
        files.enter_context(self._rotation)
        opened = [self._open(self._name, files)]
        for number in count(1):
            try:
                opened.append(self._open(f"{self._name}{ROTATED}{number}", files))
            except OSError:
                break
        parts: list[_Part] = []
        for file in reversed(opened):
            # Some file systems cannot store what was dropped: there, one file follows the other.
            previous_end = parts[-1].end if parts else 0
            begin = max(dropped_bytes(file), previous_end)
            parts.append(_Part(file, begin, begin + os.fstat(file).st_size))
        return parts

    def _open(self, name: str, files: ExitStack) -> int:
        file = open_beneath(self._sandbox, name, os.O_RDONLY)
        files.callback(os.close, file)
        if not stat.S_ISREG(os.fstat(file).st_mode):
            raise FileNotFoundError(2, "not a regular file")
        return file
