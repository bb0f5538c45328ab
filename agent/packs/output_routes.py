"""Serves the output and the files of tasks, in the protocol of trimast/output/protocol.py."""

import asyncio
import json
import os
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final

from aiohttp import typedefs, web

from trimast.agent.packs.file_routes import OFFSET_MAX, STATUS_OF_ERRNO, BadQuery, parse_number
from trimast.agent.packs.files import SandboxPath, check_readable, find_key
from trimast.agent.packs.format import PackDamaged
from trimast.agent.packs.reader import INTERRUPTED, Reader, Run
from trimast.agent.packs.records import PackDeleted
from trimast.agent.sandbox.output_files import BATCH_BYTES, ResultFile
from trimast.agent.sandbox.sandboxes import Stage
from trimast.auth.access_log import record_read, record_refused
from trimast.auth.principal import current_principal
from trimast.model.agent_link import ExpectedResult
from trimast.model.ids import FrameworkId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, name_of_job
from trimast.model.jobs.patterns import unescape_pattern, validate_pattern
from trimast.net.server.http_server import json_error
from trimast.output.protocol import (
    DELETED_HEADER,
    PEER_PREFIX,
    STREAMS,
    WHOLE,
    Attempts,
    FileQuery,
    FileRange,
)

NO_SANDBOX: Final = "this agent has no sandbox for this task"
OF_ANOTHER_USER: Final = "a sandbox belongs to another user"
RECOVERY_WAIT_S: Final = 20.0
_SANDBOX_PATHS: Final = ("/jobs/", "/sandbox/", "/files/", PEER_PREFIX)
CHANGES_WAIT_S: Final = 5.0
CHANGES_POLL_S: Final = 0.02


_Found = Mapping[int, Run]
_EndMark = dict[str, object]
"""The fields of the `Entry` that follows the files of a sandbox."""
_ValidateAccess = Callable[[Run], str | None]
"""Returns why the caller may not read the files of a launch, or None."""
OnDamaged = Callable[[JobName, int, list[ExpectedResult]], object]
"""Receives a job, the fence of one of its attempts, and its damaged attempts, in any thread."""


class OutputRoutes:
    """The handlers of the `/jobs` and `/sandbox` endpoints.

    The guard checks the owner for the routes with a `{file}`. The other handlers check it.

    Args:
        hold: Postpones the rotation of a sandbox.
        explain_deletion: Returns why results of the job with a log index were deleted, or "".
    """

    def __init__(
        self,
        reader: Reader,
        *,
        hold: Callable[[Path], None] = lambda _sandbox: None,
        explain_deletion: Callable[[JobName, int], str] = lambda _job, _since: "",
        on_damaged: OnDamaged = lambda _job, _fence, _results: None,
    ) -> None:
        self._reader = reader
        self._hold_sandbox = hold
        self._explain_deletion = explain_deletion
        self._on_damaged = on_damaged

    def mount(self, app: web.Application) -> None:
        task = "/sandbox/{framework_id}/{task_id}"
        app.router.add_get("/jobs/{name}/files", self._read_attempts)
        app.router.add_get(task + "/{file:files}", self._read_launch)
        app.router.add_get(task + "/{file:changes}", self._wait_for_changes)
        app.router.add_get(task, self._list_launches)

    async def _read_attempts(self, request: web.Request) -> web.StreamResponse:
        """Serve files of many instances of a job. The parameters are the fields of `Attempts`."""
        try:
            query = _parse_file_query(request)
            numbers = _parse_numbers(request)
            since = query_number(request, "since") or 0
            attempt = query_number(request, "attempt")
        except BadQuery as error:
            return json_error(400, str(error))
        if attempt is not None and numbers is None:
            return json_error(400, "attempt needs numbers")
        wanted = Attempts(request.match_info["name"], since, sorted(numbers or ()), attempt)
        validate = self._reader.validate_read_access
        found, denial = await asyncio.to_thread(self._find, wanted, validate)
        what = f"{query.pattern} in the sandboxes of job {wanted.job}"
        if denial and (attempt is not None or not found):
            record_refused(f"read {what}", denial)
            return json_error(403, denial)
        if current_principal().kind is not None:  # Without certificates, no owner is known.
            for owner in sorted(set(map(self._reader.owner_of, found.values()))):
                record_read(what, owner)
        return await self._send_runs(request, wanted, found, query, validate)

    async def send_results(self, request: web.Request, owner: str | None) -> web.StreamResponse:
        """Serve only the results of a job, to an agent that may read those of this owner.

        Args:
            owner: None in a cluster without certificates, and so without owners.
        """
        try:
            wanted = parse_attempts(request)
        except BadQuery as error:
            return json_error(400, str(error))

        def validate_owner(run: Run) -> str | None:
            return None if owner in (None, self._reader.owner_of(run)) else OF_ANOTHER_USER

        found, denial = await asyncio.to_thread(self._find, wanted, validate_owner)
        if denial:
            return json_error(403, denial)
        query = FileQuery("*", has_directories="directories" in request.query)
        return await self._send_runs(request, wanted, found, query, validate_owner)

    def _find(self, wanted: Attempts, validate: _ValidateAccess) -> tuple[dict[int, Run], str]:
        """Return a run of each instance by number, and why any were omitted. This blocks.

        Without an attempt, that is the newest local run, unless it belongs to another user's
        earlier or later job with the same name.
        """
        job = JobName(wanted.job)
        if wanted.attempt is None:
            runs = self._reader.list_all(job, set(wanted.numbers) or None)
            runs.sort(key=lambda run: (run.number, run.fence))
        else:
            found = self._reader.find_attempts(job, wanted.since, wanted.numbers, wanted.attempt)
            runs = list(found.values())
        allowed: dict[int, Run] = {}
        last_denial = ""
        for run in runs:
            if run.fence < wanted.since:
                continue
            if denial := validate(run):
                last_denial = denial
            else:
                allowed[run.number] = run
        return allowed, last_denial

    async def _send_runs(
        self,
        request: web.Request,
        wanted: Attempts,
        found: _Found,
        query: FileQuery,
        validate: _ValidateAccess,
    ) -> web.StreamResponse:
        reasons = [self._explain_deletion(JobName(wanted.job), wanted.since)]
        if len(found) < len(wanted.numbers):
            reasons.append(await asyncio.to_thread(self._explain_missing, wanted, found))
        may_be_partial = query.may_be_partial
        whole = {n: run for n, run in found.items() if run.can_serve(may_be_partial=may_be_partial)}
        if len(whole) < len(found):
            reasons.append(INTERRUPTED)
        if query.holds:
            for run in whole.values():
                self._hold(run)
        explanation = ", or ".join(filter(None, reversed(reasons)))
        body = self._encode(whole, query, validate=validate)
        return await respond(request, body, {DELETED_HEADER: explanation})

    def _explain_missing(self, wanted: Attempts, found: _Found) -> str:
        """Report the missing attempts as damaged, if a pack of their job cannot be read."""
        job = JobName(wanted.job)
        pack = self._reader.store.find_damaged(job, wanted.since)
        if pack is None or wanted.attempt is None:
            return ""
        missing = [ExpectedResult(n, wanted.attempt) for n in wanted.numbers if n not in found]
        self._on_damaged(job, pack.fence, missing)
        return "its pack is damaged"

    def _hold(self, run: Run) -> None:
        if run.sealed is None and run.sandbox is not None:
            self._hold_sandbox(run.sandbox.path)

    async def _read_launch(self, request: web.Request) -> web.StreamResponse:
        """Serve one file of a task of any framework. It refuses what the files API refuses."""
        try:
            query = _parse_file_query(request)
            run = self._find_launch(request)
        except BadQuery as error:
            return json_error(400, str(error))
        path = unescape_pattern(query.pattern)
        if path is None:
            return json_error(400, "pattern must name one file")
        if run is None:
            return web.Response(body=b"")
        if not run.can_serve(may_be_partial=query.may_be_partial):
            return json_error(410, INTERRUPTED)
        try:
            await asyncio.to_thread(check_readable, self._reader, SandboxPath(run, path))
        except PackDamaged, PackDeleted:
            pass  # The end mark reports that.
        except OSError as error:
            status = STATUS_OF_ERRNO.get(error.errno or 0, 500)
            if status != 404:  # The end mark reports a missing file, and why it was deleted.
                return json_error(status, (error.strerror or "").lower())
        if query.holds:
            self._hold(run)
        return await respond(request, self._encode({0: run}, query, is_launch=True), {})

    async def _wait_for_changes(self, request: web.Request) -> web.Response:
        """Return the version of both streams when it is not `seen`, or after `CHANGES_WAIT_S`."""
        try:
            run = self._find_launch(request)
        except BadQuery as error:
            return json_error(400, str(error))
        if run is None:
            return json_error(404, NO_SANDBOX)
        if "hold" in request.query:
            self._hold(run)
        deadline_s = time.monotonic() + CHANGES_WAIT_S
        while True:
            version = _version_of_streams(run)
            if version != request.query.get("seen") or time.monotonic() >= deadline_s:
                break
            await asyncio.sleep(CHANGES_POLL_S)
        return web.json_response({"version": version})

    async def _list_launches(self, request: web.Request) -> web.Response:
        """List the fences of the task's launches that the user may read, newest first."""
        runs = self._reader.list_launches(_key(request))
        readable = [run.fence for run in runs if self._reader.validate_read_access(run) is None]
        return web.json_response({"fences": readable})

    def _find_launch(self, request: web.Request) -> Run | None:
        """Return the launch that the path and `fence` select, or the newest. Raises BadQuery."""
        return self._reader.find_launch(_key(request), query_number(request, "fence") or None)

    def _encode(
        self,
        found: _Found,
        query: FileQuery,
        *,
        is_launch: bool = False,
        validate: _ValidateAccess = lambda _run: None,
    ) -> Iterator[bytes]:
        """Yield the body of a response. This blocks.

        Args:
            is_launch: Whether the request names a task, and not the instances of a job.
            validate: Checks each launch again before it is read, since a slow reader can keep the
                response open beyond a handover. `HttpAccess` does that for a single launch.
        """
        damaged: list[Run] = []
        try:
            for number, run in found.items():
                attempt = 0 if is_launch else run.attempt
                head = f'{{"number": {number}, "attempt": {attempt}, "fence": {run.fence}'
                end_mark: _EndMark | None
                if denial := validate(run):
                    end_mark = {"error": denial}
                else:
                    files = self._reader.read(run, query, checks_hard_links=is_launch)
                    with closing(files):
                        end_mark = yield from _encode_files(files, head, query)
                if end_mark is None or _has_vanished(run):
                    continue
                if "is_damaged" in end_mark:
                    damaged.append(run)
                yield f"{head}, {json.dumps(end_mark)[1:]}\n".encode()
        finally:
            if damaged:
                results = [ExpectedResult(run.number, run.attempt) for run in damaged]
                self._on_damaged(name_of_job(damaged[0].key.task_id), damaged[0].fence, results)


def _has_vanished(run: Run) -> bool:
    """Return whether the collector has taken the sandbox from which a run was read."""
    return run.sealed is None and run.sandbox is not None and run.sandbox.is_forgotten


def _encode_files(
    files: Generator[ResultFile, None, str], head: str, query: FileQuery
) -> Generator[bytes, None, _EndMark | None]:
    """Yield each file after `head` and its fields. Return None if the files were deleted."""
    while True:
        try:
            fields, contents = next(files)
        except StopIteration as end:
            return {"error": end.value}
        except PackDeleted:
            return None
        except OSError as problem:
            return _describe_problem(problem)
        yield f"{head}, {json.dumps(fields)[1:]}\n".encode()
        if not query.is_listing:
            yield from contents  # An error aborts the response, whose framing is broken.


def _describe_problem(problem: OSError) -> _EndMark:
    if isinstance(problem, PackDamaged):
        return {"error": problem.strerror, "is_damaged": True}
    return {"error": f"a file cannot be read: {problem.strerror or problem}"}


async def respond(
    request: web.Request, parts: Iterator[bytes], headers: Mapping[str, str]
) -> web.StreamResponse:
    """Send what a blocking iterator yields."""
    batch = await asyncio.to_thread(_batch, parts)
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


def _batch(parts: Iterator[bytes]) -> bytes:
    """Return the next batch of data, so that small files are sent together."""
    batch: list[bytes] = []
    size_bytes = 0
    for part in parts:
        batch.append(part)
        size_bytes += len(part)
        if size_bytes >= BATCH_BYTES:
            break
    return b"".join(batch)


def _version_of_streams(run: Run) -> str:
    if run.sandbox is None or run.sandbox.stage is Stage.SEALED:
        return "sealed"
    return ",".join(_version_of(f"{run.sandbox.path}/{name}") for name in STREAMS)


def _version_of(path: str) -> str:
    try:
        info = os.lstat(path)
    except OSError:
        return ""
    return f"{info.st_size}-{info.st_mtime_ns}"


def wait_for_recovery(app: web.Application, reader: Reader) -> None:
    """Delay requests for files until the agent can find them without waiting for its disk."""
    sandboxes = reader.sandboxes

    @web.middleware
    async def wait(request: web.Request, handler: typedefs.Handler) -> web.StreamResponse:
        if not sandboxes.is_complete.is_set() and request.path.startswith(_SANDBOX_PATHS):
            try:
                await asyncio.wait_for(sandboxes.is_complete.wait(), RECOVERY_WAIT_S)
            except TimeoutError:
                return json_error(503, "the agent is still looking for its sandboxes; try again")
        if request.path.startswith(("/sandbox/", "/files/")):
            # The guard looks for the owner in the event loop.
            key = (
                _key(request)
                if "task_id" in request.match_info
                else find_key(request.query.get("path", ""))
            )
            if key is not None and key.framework_id == JOBS:
                await asyncio.to_thread(reader.list_launches, key)
        return await handler(request)

    app.middlewares.append(wait)


def _key(request: web.Request) -> TaskKey:
    """Return the requested task's key. It is only looked up, and never becomes part of a path."""
    names = request.match_info
    return TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))


def query_number(request: web.Request, name: str, maximum: int = OFFSET_MAX) -> int | None:
    """Return a non-negative integer parameter, or None if it is missing. Raises BadQuery."""
    if name not in request.query:
        return None
    return parse_number(name, request.query[name], 0, maximum)


def parse_attempts(request: web.Request) -> Attempts:
    """Return the attempts that another agent asks for. Raises BadQuery."""
    return Attempts(
        job=request.match_info["name"],
        since=query_number(request, "since") or 0,
        numbers=sorted(_parse_numbers(request) or ()),
        attempt=query_number(request, "attempt") or 0,
    )


def _parse_numbers(request: web.Request) -> set[int] | None:
    text = request.query.get("numbers")
    if not text:
        return None
    return {parse_number("numbers", number, 0, OFFSET_MAX) for number in text.split(",")}


def _parse_file_query(request: web.Request) -> FileQuery:
    pattern = request.query.get("pattern", "*")
    if error := validate_pattern(pattern):
        raise BadQuery(f"pattern {error}")
    if "\0" in pattern:
        raise BadQuery("pattern must not contain a null character")
    offset = query_number(request, "offset", WHOLE.length)
    length = query_number(request, "length", WHOLE.length)
    part = WHOLE
    if length is not None:
        part = FileRange(offset, length)
    return FileQuery(
        pattern,
        part,
        is_listing="list" in request.query,
        holds="hold" in request.query,
        may_be_partial="partial" in request.query,
        is_result="result" in request.query,
        has_directories="directories" in request.query,
    )
