"""The routes that read the files and the usage of tasks from their agents.

They are for clients that cannot reach the agents, such as browsers. Agents keep sandboxes for a
while after the registry has forgotten their tasks, so the caller names the agent.
"""

import asyncio
import errno
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import msgspec
from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout, web

from master.api.router import ApiError, Call, Count, route
from master.registry.ownership import owner_of_task
from trimast.auth.access_log import record_read, record_refused
from trimast.auth.call_limits import ClientCalls, TooManyCalls, usable_limit
from trimast.auth.http_guard import on_behalf_of
from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.jobs.info import JOBS
from trimast.net.http_peer import HttpPeer, detail_in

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
class DirectoryEntry:
    """A file or directory in a sandbox.

    Attributes:
        name: Its name.
        bytes: Its size.
        changed_at_ms: When it was last modified, in milliseconds since the Unix epoch.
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
        self._downloads_by_user = ClientCalls(DOWNLOADS_MAX // 2)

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
        query["limit"] = str(ENTRIES_MAX)
        async with self._get(call, agent_id, "/files/browse", query) as response:
            found = await response.json()
            omitted = int(response.headers.get(OMITTED_HEADER, 0))
        entries = [
            DirectoryEntry(
                each["path"].rpartition("/")[2],
                each["size"],
                round(each["mtime"] * 1000),
                each["mode"][:1],
            )
            for each in found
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
        size = (await self._get_json(call, agent_id, "/files/read", **query))["offset"]
        begin = max(0, size - PART_BYTES) if offset is None else min(offset, size)
        query |= {"offset": str(begin), "length": str(PART_BYTES)}
        text = (await self._get_json(call, agent_id, "/files/read", **query))["data"]
        # The part may begin in the middle of a character.
        return FilePart(text.lstrip(REPLACEMENT_CHARACTER) if begin else text, begin, size)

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
        if self._downloads >= usable_limit(current_principal(), DOWNLOADS_MAX):
            raise ApiError(503, "too many downloads at a time; use another master")
        self._downloads += 1
        try:
            with self._downloads_by_user.counting(current_principal()):
                async with self._get(
                    call, agent_id, "/files/download", query, DOWNLOAD_TIMEOUT
                ) as file:
                    return await _relay(call.request, file, path.rpartition("/")[2])
        except TooManyCalls as error:
            raise ApiError(429, str(error)) from None
        finally:
            self._downloads -= 1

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
        peer, principal = HttpPeer(agent.info.http_address, self._identity), current_principal()
        url = peer.url(endpoint).with_query(query)
        headers = on_behalf_of(principal.name) if principal.is_enrolled else {}
        try:
            async with self._session.get(
                url, headers=headers, allow_redirects=False, timeout=limits, **peer.options
            ) as response:
                if response.status != 200:
                    status = response.status if response.status in {400, 403, 404} else 503
                    detail = detail_in(await response.read()) or f"status {response.status}"
                    raise ApiError(status, f"the agent reported: {detail}")
                yield response
        except (ClientError, TimeoutError) as error:
            is_refused = getattr(error, "errno", None) == errno.ECONNREFUSED
            reason = "connection refused" if is_refused else str(error) or "no response in time"
            remedy = "if the task's job has a result store, use: trimast logs JOB"
            raise ApiError(
                503, f"the agent at {peer} cannot be read: {reason}; {remedy}"
            ) from error

    def _file_query(
        self, call: Call, framework_id: str, task_id: str, path: str, fence: int
    ) -> dict[str, str]:
        """Check the permission to read a file, and return its query for the agent's files API."""
        self._check_may_read(call, framework_id, task_id)
        path = f"/frameworks/{framework_id}/executors/{task_id}/latest/{path}"
        return {"path": path, **({"fence": str(fence)} if fence else {})}

    def _check_may_read(self, call: Call, framework_id: str, task_id: str) -> None:
        # A slash could reach another task's files.
        if "/" in framework_id + task_id or (framework_id == JOBS and task_id.count(".") < 2):
            raise ApiError(404, "there is no such task")
        principal, owner = current_principal(), None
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


async def _relay(request: web.Request, file: ClientResponse, name: str) -> web.StreamResponse:
    """Stream a file at the client's pace."""
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/octet-stream",
            "Content-Disposition": f"attachment; filename*=UTF-8''{quote(name, safe='')}",
            "Content-Length": file.headers["Content-Length"],
        }
    )
    await response.prepare(request)
    try:
        async for data in file.content.iter_any():
            async with asyncio.timeout(READER_TIMEOUT_S):
                await response.write(data)
    except (ClientError, ConnectionError, TimeoutError):
        # The headers are already sent. Abort, so that the client notices the truncation.
        if request.transport is not None:
            request.transport.abort()
    return response
