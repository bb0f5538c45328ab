"""The routes that read the files and the usage of tasks from their agents.

They are for clients that cannot reach the agents, such as browsers. Agents keep sandboxes for a
while after the registry has forgotten their tasks, so the caller names the agent, or else an
instance of a job. What an agent does not deliver of a job is read from the job's result store.
"""

import asyncio
import errno
import json
from codecs import getincrementaldecoder
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal
from urllib.parse import quote

import msgspec
from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout, web

from trimast.auth.access_log import record_read, record_refused
from trimast.auth.call_limits import ClientCalls, usable_limit
from trimast.auth.http_guard import on_behalf_of
from trimast.auth.principal import current_principal
from trimast.master.api.attempt_results import (
    LocatedAttempt,
    StoredAttempt,
    find_instance,
    find_task,
    read_attempt,
)
from trimast.master.api.router import ApiError, Call, Count, route
from trimast.master.registry.ownership import owner_of_task
from trimast.model.access import Verb
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.jobs.choices import DELETED_HEADER
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.patterns import escape_pattern
from trimast.net.file_range import FileRange
from trimast.net.http_peer import HttpPeer, detail_in
from trimast.process.fair_slots import NoFreeSlot
from trimast.stores.result_store import NotStored, list_stored

if TYPE_CHECKING:  # See `master/auth/guard.py`.
    from trimast.auth.own_identity import OwnIdentity

PART_BYTES: Final = 64 * 1024
"""The largest part of a file that is returned at once, which is also the agents' limit."""
ENTRIES_MAX: Final = 500
DOWNLOADS_MAX: Final = 20
TIMEOUT: Final = ClientTimeout(total=5)
DOWNLOAD_TIMEOUT: Final = ClientTimeout(total=None, sock_connect=5, sock_read=60)
READER_TIMEOUT_S: Final = 60.0
OMITTED_HEADER: Final = "Trimast-Entries-Left-Off"
REPLACEMENT_CHARACTER: Final = "\ufffd"

_TASK: Final = "/v1/agents/{agent_id}/tasks/{framework_id}/{task_id}"
_INSTANCE: Final = "/v1/jobs/{name}/instances/{number}"


@dataclass(frozen=True, slots=True)
class FilePart:
    """A part of a text file.

    Attributes:
        text: At most 64 KiB of the file. Bytes that are not UTF-8 are replaced.
        begin: The offset of the part, in bytes.
        bytes: The size of the whole file.
    """

    text: str
    begin: int
    bytes: int


@dataclass(frozen=True, slots=True)
class AttemptFilePart:
    """A part of a text file that an attempt of a job's instance has written.

    Attributes:
        text: The part. Bytes that are not UTF-8 are replaced.
        begin: The offset of the part, in bytes.
        end: The offset of the next part.
        bytes: The size of the whole file, including `dropped`.
        dropped: How many bytes of a long stdout or stderr the agent has deleted.
        attempt: The number of the attempt. Pass it on, so that all parts are of one attempt.
        is_deciding: Whether this attempt is the result of its instance, which is done or failed.
        source: Where the part was read.
    """

    text: str
    begin: int
    end: int
    bytes: int
    dropped: int
    attempt: int
    is_deciding: bool
    source: Literal["agent", "store"]


@dataclass(frozen=True, slots=True)
class DirectoryEntry:
    """A file or directory in a sandbox.

    Attributes:
        name: Its name.
        bytes: Its size.
        changed_at_ms: When it was last modified, in milliseconds since the Unix epoch; 0 in a
            result store.
        kind: The first letter in the output of `ls -l`, such as `-`, `d` or `l`.
    """

    name: str
    bytes: int
    changed_at_ms: int
    kind: str


@dataclass(frozen=True, slots=True)
class Directory:
    """A directory in a sandbox.

    Attributes:
        entries: Its first 500 entries.
        omitted: The number of further entries.
    """

    entries: list[DirectoryEntry]
    omitted: int


@dataclass(frozen=True, slots=True)
class Launches:
    """The launches of a task whose sandboxes an agent still has.

    Attributes:
        fences: The log index of each launch, newest first.
    """

    fences: list[int]


@dataclass(frozen=True, slots=True)
class TaskUsage:
    """A sample of the resources that a running task uses.

    Attributes:
        at_s: The time of the sample, in seconds since the Unix epoch.
        asked: Its resources in thousandths, with memory and disk in MiB.
        cpu_s: Its total CPU time.
        throttled_s: The total time for which its CPU limit has held it back.
        mem_bytes: Its current memory.
        mem_peak_bytes: Its largest memory so far.
        mem_limit_bytes: Its memory limit, or null if it has none.
        disk_bytes: The size of its sandbox, or null if that is unknown.
        processes: The number of its processes and threads.
    """

    at_s: float
    asked: dict[str, int]
    cpu_s: float
    throttled_s: float
    mem_bytes: int
    mem_peak_bytes: int
    mem_limit_bytes: int | None
    disk_bytes: int | None
    processes: int


@dataclass(frozen=True, slots=True)
class Isolation:
    """How an agent enforces the limits of its tasks.

    Attributes:
        kind: The mechanism, such as a version of cgroups.
        reason: Why no limits are enforced, or "" if they are.
    """

    kind: str
    reason: str = ""


class SandboxRoutes:
    """Every master serves these routes, and stores nothing.

    Args:
        identity: This master's identity, or None to connect without TLS. Without TLS, agents allow
            the master everything, so permissions are checked here by task name. With TLS, the
            master names the user, and the agent checks who owns the launch.
    """

    def __init__(self, identity: "OwnIdentity | None" = None) -> None:
        self._identity = identity
        self._session: ClientSession | None = None
        self._downloads = 0
        self._downloads_by_user = ClientCalls(pool_size=DOWNLOADS_MAX)

    async def close(self, _app: web.Application) -> None:
        if self._session is not None:
            await self._session.close()

    @route("GET", "/v1/agents/{agent_id}/isolation", Verb.VIEW, is_local=True)
    async def show_isolation(self, call: Call, agent_id: str) -> Isolation:
        """Show how an agent enforces the limits of its tasks.

        Args:
            agent_id: The id of the agent.
        """
        return msgspec.convert(await self._get_json(call, agent_id, "/isolation"), Isolation)

    @route("GET", f"{_TASK}/usage", Verb.VIEW, is_local=True)
    async def show_task_usage(
        self, call: Call, agent_id: str, framework_id: str, task_id: str
    ) -> TaskUsage:
        """Show the resources that a running task uses.

        Args:
            agent_id, framework_id, task_id: The task. That of a job has the framework `jobs`.
        """
        endpoint = f"/usage/{_task_in_url(framework_id, task_id)}"
        return msgspec.convert(await self._get_json(call, agent_id, endpoint), TaskUsage)

    @route("GET", f"{_TASK}/launches", Verb.LOGS, is_local=True)
    async def list_launches(
        self, call: Call, agent_id: str, framework_id: str, task_id: str
    ) -> Launches:
        """List the launches of a task that have a sandbox. Task ids can be used again.

        Args:
            agent_id, framework_id, task_id: The task. That of a job has the framework `jobs`.
        """
        self._check_may_read(call, framework_id, task_id)
        endpoint = f"/sandbox/{_task_in_url(framework_id, task_id)}"
        return msgspec.convert(await self._get_json(call, agent_id, endpoint), Launches)

    @route("GET", f"{_TASK}/directory", Verb.LOGS, is_local=True)
    async def list_directory(
        self,
        call: Call,
        agent_id: str,
        framework_id: str,
        task_id: str,
        *,
        path: str = "",
        fence: Count = 0,
    ) -> Directory:
        """List a directory in the sandbox of a task.

        Args:
            agent_id, framework_id, task_id: The task. That of a job has the framework `jobs`.
            path: The directory, relative to the sandbox.
            fence: The log index of a launch, or 0 for the latest one.
        """
        # Without the slash, a file would look like an empty directory.
        query = self._file_query(call, framework_id, task_id, f"{path}/", fence)

        async def from_store(stored: StoredAttempt) -> Directory:
            try:
                found = await asyncio.to_thread(list_stored, await stored.read_manifest(), path)
            except NotStored as error:
                raise ApiError(404, str(error)) from None
            entries = []
            for name, file in islice(found.items(), ENTRIES_MAX):
                if not file:
                    entries.append(DirectoryEntry(name, 0, 0, "d"))
                elif file.link:
                    entries.append(DirectoryEntry(name, file.size, 0, "l"))
                else:
                    entries.append(DirectoryEntry(name, file.size, 0, "-"))
            return Directory(entries, len(found) - len(entries))

        attempt = find_task(call, agent_id, framework_id, task_id, fence)
        return await read_attempt(attempt, lambda: self._browse(call, agent_id, query), from_store)

    async def _browse(self, call: Call, agent_id: str, query: dict[str, str]) -> Directory:
        query["limit"] = str(ENTRIES_MAX)
        async with self._get(call, agent_id, "/files/browse", query) as response:
            found = await response.json()
            omitted = int(response.headers.get(OMITTED_HEADER, 0))
        entries = [
            DirectoryEntry(
                entry["path"].rpartition("/")[2],
                entry["size"],
                round(entry["mtime"] * 1000),
                entry["mode"][:1],
            )
            for entry in found
        ]
        return Directory(entries, omitted)

    @route("GET", f"{_TASK}/file", Verb.LOGS, is_local=True)
    async def read_file(
        self,
        call: Call,
        agent_id: str,
        framework_id: str,
        task_id: str,
        *,
        path: str,
        fence: Count = 0,
        offset: Count | None = None,
    ) -> FilePart:
        """Read a part of a text file in the sandbox of a task.

        Args:
            agent_id, framework_id, task_id: The task. That of a job has the framework `jobs`.
            path: The file, relative to the sandbox, such as stdout.
            fence: The log index of a launch, or 0 for the latest one.
            offset: Where the part begins, in bytes. By default, it is the end of the file.
        """
        query = self._file_query(call, framework_id, task_id, path, fence)
        wanted = FileRange(offset, PART_BYTES)

        async def from_agent() -> FilePart:
            size = (await self._get_json(call, agent_id, "/files/read", **query))["offset"]
            begin, _ = wanted.clip(size)
            part = query | {"offset": str(begin), "length": str(PART_BYTES)}
            text = (await self._get_json(call, agent_id, "/files/read", **part))["data"]
            return FilePart(_trim(text, begin), begin, size)

        async def from_store(stored: StoredAttempt) -> FilePart:
            file = await stored.find(path)
            begin, end = wanted.clip(file.size)
            text = (await stored.read_part(file, begin, end)).decode(errors="replace")
            return FilePart(_trim(text, begin), begin, file.size)

        attempt = find_task(call, agent_id, framework_id, task_id, fence)
        return await read_attempt(attempt, from_agent, from_store)

    @route(
        "GET",
        f"{_TASK}/download",
        Verb.LOGS,
        is_local=True,
        content_type="application/octet-stream",
    )
    async def download_file(
        self,
        call: Call,
        agent_id: str,
        framework_id: str,
        task_id: str,
        *,
        path: str,
        fence: Count = 0,
    ) -> web.StreamResponse:
        """Download a whole file from the sandbox of a task.

        Args:
            agent_id, framework_id, task_id: The task. That of a job has the framework `jobs`.
            path: The file, relative to the sandbox.
            fence: The log index of a launch, or 0 for the latest one.
        """
        query = self._file_query(call, framework_id, task_id, path, fence)

        async def from_agent() -> web.StreamResponse:
            async with self._get(
                call, agent_id, "/files/download", query, DOWNLOAD_TIMEOUT
            ) as file:
                size = int(file.headers["Content-Length"])
                return await _relay(call.request, path, size, file.content.iter_any())

        attempt = find_task(call, agent_id, framework_id, task_id, fence)
        with self._count_download():
            return await read_attempt(
                attempt, from_agent, lambda stored: _relay_stored(call, stored, path)
            )

    @route("GET", f"{_INSTANCE}/file", Verb.LOGS, is_local=True)
    async def read_instance_file(
        self,
        call: Call,
        name: str,
        number: str,
        *,
        path: str = "stdout",
        attempt: Count | None = None,
        offset: Count | None = None,
        length: Annotated[int, msgspec.Meta(ge=4, le=PART_BYTES)] = PART_BYTES,
    ) -> AttemptFilePart:
        """Read a part of a text file of an instance, from its agent or else from the result store.

        Args:
            name: The name of the job, or `last`.
            number: The number of the instance.
            path: The file, relative to the sandbox.
            attempt: The number of an attempt. By default, the deciding one, or else the latest.
            offset: Where the part begins, in bytes. By default, it is the end of the file.
            length: The largest size of the part, in bytes.
        """
        found = find_instance(call, name, number, attempt)
        return await self.read_part(call, found, path, FileRange(offset, length))

    async def read_part(
        self, call: Call, found: LocatedAttempt, path: str, wanted: FileRange
    ) -> AttemptFilePart:
        """Read a part of a file of an attempt whose output the caller may read."""

        def describe(
            data: bytes, size: int, dropped: int, source: Literal["agent", "store"]
        ) -> AttemptFilePart:
            begin, end = wanted.clip(size, dropped)
            # A character that the end of the part splits is left to the next part.
            decoder = getincrementaldecoder("utf-8")(errors="replace")
            text = decoder.decode(data, final=end == size and found.location.state != "running")
            if wanted.offset is None:
                text = _trim(text, begin)
            return AttemptFilePart(
                text=text,
                begin=dropped + begin,
                end=dropped + end - len(decoder.getstate()[0]),
                bytes=dropped + size,
                dropped=dropped,
                attempt=found.location.attempt or 0,
                is_deciding=found.is_deciding,
                source=source,
            )

        async def from_agent() -> AttemptFilePart:
            async with self._open_file(call, found, path, wanted) as (size, dropped, chunks):
                return describe(b"".join([chunk async for chunk in chunks]), size, dropped, "agent")

        async def from_store(stored: StoredAttempt) -> AttemptFilePart:
            file = await stored.find(path)
            data = await stored.read_part(file, *wanted.clip(file.size, file.dropped))
            return describe(data, file.size, file.dropped, "store")

        return await read_attempt(found, from_agent, from_store)

    @route(
        "GET",
        f"{_INSTANCE}/download",
        Verb.LOGS,
        is_local=True,
        content_type="application/octet-stream",
    )
    async def download_instance_file(
        self,
        call: Call,
        name: str,
        number: str,
        *,
        path: str = "stdout",
        attempt: Count | None = None,
    ) -> web.StreamResponse:
        """Download a whole file of an instance, from its agent or else from the result store.

        Args:
            name: The name of the job, or `last`.
            number: The number of the instance.
            path: The file, relative to the sandbox.
            attempt: The number of an attempt. By default, the deciding one, which must exist.
        """
        found = find_instance(call, name, number, attempt)
        if attempt is None and not (found.is_deciding or found.job.info.policy.is_service):
            raise ApiError(
                409,
                f"the instance has no result, since it is {found.location.state}; for what it has "
                f"written so far, pass attempt={found.location.attempt}",
            )

        async def from_agent() -> web.StreamResponse:
            async with self._open_file(call, found, path, None) as (size, dropped, chunks):
                _check_whole(path, dropped)
                return await _relay(call.request, path, size, chunks)

        with self._count_download():
            return await read_attempt(
                found, from_agent, lambda stored: _relay_stored(call, stored, path)
            )

    @contextmanager
    def _count_download(self) -> Iterator[None]:
        if self._downloads >= usable_limit(current_principal(), DOWNLOADS_MAX):
            raise ApiError(503, "too many downloads at a time; use another master")
        self._downloads += 1
        try:
            with self._downloads_by_user.counting(current_principal()):
                yield
        except NoFreeSlot as error:
            raise ApiError(429, str(error)) from None
        finally:
            self._downloads -= 1

    @asynccontextmanager
    async def _open_file(
        self, call: Call, found: LocatedAttempt, path: str, part: FileRange | None
    ) -> AsyncIterator[tuple[int, int, AsyncIterator[bytes]]]:
        """Yield the size, the dropped bytes and the contents of a file on the attempt's agent."""
        job = found.job
        location = found.location
        agent_id = found.location.agent_id
        if not location.has_output and location.state != "running":
            raise ApiError(404, f"{found.task_id} never started; see: trimast job attempts")
        remedy = ""
        if location.state == "done" and not (location.is_stored or job.info.policy.is_service):
            remedy = f"; to compute it again: trimast job retry --lost {job.info.name}"
        if location.agent_state == "removed":
            raise ApiError(404, f"agent {agent_id} was removed{remedy}")
        query: dict[str, object] = {
            "pattern": escape_pattern(path),
            "since": job.index,
            "numbers": location.numbers[0],
            "attempt": location.attempt,
        }
        limits = DOWNLOAD_TIMEOUT
        if part is not None:
            query |= part._asdict()
            limits = TIMEOUT
        texts = {key: str(value) for key, value in query.items() if value is not None}
        endpoint = f"/jobs/{quote(job.info.name, safe='')}/files"
        async with self._get(call, agent_id, endpoint, texts, limits) as response:
            line = await response.content.readline()
            if not line and location.state == "running":
                raise ApiError(404, f"agent {agent_id} has not created the sandbox yet; try again")
            if not line:
                cause = response.headers.get(DELETED_HEADER) or "see --sandboxes-max"
                raise ApiError(404, f"agent {agent_id} no longer has the sandbox: {cause}{remedy}")
            head = json.loads(line)
            if "path" not in head:
                raise ApiError(404, head["error"] or f"{found.task_id} has no file {path:.300}")
            if head.get("link"):
                raise ApiError(404, f"{path} is a symbolic link; name the file that it points to")
            size = head["size"]
            dropped = head.get("dropped", 0)
            length = size
            if part is not None:
                begin, end = part.clip(size, dropped)
                length = end - begin
            yield size, dropped, _read_exactly(response, length)

    async def _get_json(self, call: Call, agent_id: str, endpoint: str, **query: str) -> Any:
        async with self._get(call, agent_id, endpoint, query) as response:
            return await response.json()

    @asynccontextmanager
    async def _get(
        self,
        call: Call,
        agent_id: str,
        endpoint: str,
        query: Mapping[str, str],
        limits: ClientTimeout = TIMEOUT,
    ) -> AsyncIterator[ClientResponse]:
        """Send a GET request to the agent, and yield the response. `endpoint` is URL-quoted."""
        agent = call.registry.agents.get(AgentId(agent_id))
        if agent is None or not agent.info.http_port:
            raise ApiError(404, f"no agent {agent_id!r} is registered; see: trimast agents")
        if self._session is None:
            self._session = ClientSession()
        key = call.registry.access.key_of_agent(agent_id)
        if key == "":  # A pooled connection may date from before the revocation.
            raise ApiError(503, f"{agent_id} cannot be read: this agent was revoked")
        peer = HttpPeer(agent.info.http_address, self._identity, key=key)
        principal = current_principal()
        url = peer.url(endpoint).with_query(query)
        headers = on_behalf_of(principal.name) if principal.is_enrolled else {}
        try:
            async with self._session.get(
                url, headers=headers, allow_redirects=False, timeout=limits, **peer.options
            ) as response:
                if response.status != 200:
                    status = response.status
                    if status not in {400, 403, 404}:
                        status = 503
                    detail = detail_in(await response.read()) or f"status {response.status}"
                    raise ApiError(status, f"the agent reported: {detail}")
                yield response
        except (ClientError, TimeoutError) as error:
            if getattr(error, "errno", None) == errno.ECONNREFUSED:
                reason = "connection refused"
            else:
                reason = str(error) or "no response in time"
            raise ApiError(503, f"the agent at {peer} cannot be read: {reason}") from error

    def _file_query(
        self, call: Call, framework_id: str, task_id: str, path: str, fence: int
    ) -> dict[str, str]:
        """Check the permission to read a file, and return its query for the agent's files API."""
        self._check_may_read(call, framework_id, task_id)
        query = {"path": f"/frameworks/{framework_id}/executors/{task_id}/latest/{path}"}
        if fence:
            query["fence"] = str(fence)
        return query

    def _check_may_read(self, call: Call, framework_id: str, task_id: str) -> None:
        # A slash could reach another task's files.
        if "/" in framework_id + task_id or (framework_id == JOBS and task_id.count(".") < 2):
            raise ApiError(404, "there is no such task")
        principal = current_principal()
        owner = None
        what = f"the output of task {task_id} of {framework_id}"
        if principal.is_enrolled and self._identity is not None:
            refusal = principal.validate_any_permission(Verb.LOGS)
        else:
            owner = owner_of_task(call.registry, FrameworkId(framework_id), TaskId(task_id))
            refusal = principal.validate_permission(Verb.LOGS, owner)
        if refusal is not None:
            record_refused(f"read {what}", refusal)
            raise ApiError(403, refusal)
        if owner is not None:  # Otherwise the agent knows the owner and logs the read.
            record_read(what, owner)


def _task_in_url(framework_id: str, task_id: str) -> str:
    return f"{quote(framework_id, safe='')}/{quote(task_id, safe='')}"


def _trim(text: str, begin: int) -> str:
    """Remove the remains of a character in whose middle a part begins."""
    if not begin:
        return text
    return text.lstrip(REPLACEMENT_CHARACTER)


def _check_whole(path: str, dropped: int) -> None:
    if dropped:
        reason = f"its agent has deleted {dropped} bytes (see --log-files-max)"
        raise ApiError(409, f"{path} is incomplete, since {reason}; read the rest in parts")


async def _read_exactly(response: ClientResponse, left: int) -> AsyncIterator[bytes]:
    while left:
        data = await response.content.read(min(left, PART_BYTES))
        if not data:
            raise ClientError("the response was truncated")
        left -= len(data)
        yield data


async def _relay_stored(call: Call, stored: StoredAttempt, path: str) -> web.StreamResponse:
    file = await stored.find(path)
    _check_whole(path, file.dropped)
    return await _relay(call.request, path, file.size, stored.stream(file))


async def _relay(
    request: web.Request, path: str, size: int, chunks: AsyncIterator[bytes]
) -> web.StreamResponse:
    """Stream a file at the client's pace. Only an error in its first chunk is raised."""
    data = await anext(chunks, b"")
    name = path.rpartition("/")[2]
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/octet-stream",
            "Content-Disposition": f"attachment; filename*=UTF-8''{quote(name, safe='')}",
            "Content-Length": str(size),
        }
    )
    try:
        await response.prepare(request)
        while data:
            async with asyncio.timeout(READER_TIMEOUT_S):
                await response.write(data)
            data = await anext(chunks, b"")
    except (ApiError, ClientError, ConnectionError, TimeoutError):
        # The headers are already sent. Abort, so that the client notices the truncation.
        if request.transport is not None:
            request.transport.abort()
    return response
