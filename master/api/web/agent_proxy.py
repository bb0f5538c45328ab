"""Reads task files and usage from agents on behalf of browsers, and serves downloads."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout, web

from master.registry.ownership import owner_of_task
from master.registry.state import RegistryState
from trimast.auth.access_log import record_read, record_refused
from trimast.auth.call_limits import ClientCalls, usable_limit
from trimast.auth.http_guard import on_behalf_of
from trimast.auth.principal import current_principal
from trimast.model.access import Verb
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.jobs.info import JOBS
from trimast.net.http_peer import HttpPeer
from trimast.net.http_server import json_error

if TYPE_CHECKING:  # See `master/auth/guard.py`.
    from trimast.auth.own_identity import OwnIdentity

PIECE_BYTES: Final = 64 * 1024
"""The largest part of a file that is shown at once, which is also the agents' limit."""
ENTRIES_MAX: Final = 500
TIMEOUT: Final = ClientTimeout(total=5)
OMITTED_HEADER: Final = "Trimast-Entries-Left-Off"
REPLACEMENT_CHARACTER: Final = "\ufffd"

Params = Mapping[str, Any]
"""Parameters that identify a task (`agent_id`, `framework_id`, `id`) and a `path` in its sandbox.

Task ids can be reused, so `fence` selects a launch. The default is the latest launch.
"""


class AgentUnavailable(Exception):
    """A request to an agent failed. The message is shown to the user."""


class AgentProxy:
    """A client of the agents' HTTP endpoints. All methods may raise AgentUnavailable.

    Agents keep sandboxes for a while after the registry has forgotten their tasks, so the caller
    names the agent.

    Args:
        identity: This master's identity, or None to connect without TLS. Without TLS, agents allow
            the master everything, so permissions are checked here by task name. With TLS, the
            master names the user, and the agent checks who owns the launch.
    """

    def __init__(self, registry: RegistryState, identity: "OwnIdentity | None" = None) -> None:
        self._registry = registry
        self._identity = identity
        self._session: ClientSession | None = None

    async def close(self, _app: web.Application) -> None:
        if self._session is not None:
            await self._session.close()

    async def file(self, params: Params) -> Any:
        """Return part of a text file, starting at `offset` or else showing its tail."""
        file_query = self.build_file_query(params)
        size = (await self._get_json(params, "/files/read", **file_query))["offset"]
        offset = params.get("offset")
        begin = max(0, size - PIECE_BYTES) if offset is None else min(int(offset), size)
        query = {**file_query, "offset": str(begin), "length": str(PIECE_BYTES)}
        text = (await self._get_json(params, "/files/read", **query))["data"]
        # The part may begin in the middle of a character.
        return {
            "text": text.lstrip(REPLACEMENT_CHARACTER) if begin else text,
            "begin": begin,
            "bytes": size,
        }

    async def directory(self, params: Params) -> Any:
        """Return the first entries of a directory."""
        query = {**self.build_file_query(params), "limit": str(ENTRIES_MAX)}
        query["path"] += "/"  # Otherwise a file would look like an empty directory.
        async with self.get(params, "/files/browse", TIMEOUT, query) as response:
            entries = await response.json()
            left_off = int(response.headers.get(OMITTED_HEADER, 0))
        rows = [
            {
                "name": entry["path"].rpartition("/")[2],
                "bytes": entry["size"],
                "changed_at_ms": entry["mtime"] * 1000,
                "kind": entry["mode"][:1],
            }
            for entry in entries
        ]
        return {"entries": rows, "left_off": left_off}

    async def launches(self, params: Params) -> Any:
        """Return the fences of the task's launches with a sandbox on the agent, newest first."""
        self._check_may_read(params)
        return await self._get_json(params, f"/sandbox/{_task_in_url(params)}")

    async def usage(self, params: Params) -> Any:
        """Return the resource usage of a task. This fails if the task is not running."""
        return await self._get_json(params, f"/usage/{_task_in_url(params)}")

    async def isolation(self, params: Params) -> Any:
        return await self._get_json(params, "/isolation")

    @asynccontextmanager
    async def get(
        self, params: Params, endpoint: str, limits: ClientTimeout, query: Mapping[str, str]
    ) -> AsyncIterator[ClientResponse]:
        """Send a GET request to the agent, and yield the response.

        Args:
            endpoint: The path of the agent's endpoint, already URL-quoted.
        """
        address = self._address(AgentId(params["agent_id"]))
        if self._session is None:
            self._session = ClientSession()
        peer = HttpPeer(address, self._identity)
        url = peer.url(endpoint).with_query(query)
        principal = current_principal()
        headers = on_behalf_of(principal.name) if principal.is_enrolled else {}
        try:
            async with self._session.get(
                url, headers=headers, allow_redirects=False, timeout=limits, **peer.options
            ) as response:
                if response.status != 200:
                    raise AgentUnavailable(await _read_error(response))
                yield response
        except (ClientError, TimeoutError) as error:
            reason = str(error) or "no answer in time"
            raise AgentUnavailable(f"the agent at {address} cannot be read: {reason}") from error

    def build_file_query(self, params: Params) -> Mapping[str, str]:
        """Check the permission to read a file, and return its query for the agent's files API."""
        framework_id, task_id = self._check_may_read(params)
        path = f"/frameworks/{framework_id}/executors/{task_id}/latest/{params['path']}"
        return {"path": path, **({"fence": str(params["fence"])} if params.get("fence") else {})}

    def _check_may_read(self, params: Params) -> tuple[FrameworkId, TaskId]:
        framework_id, task_id = FrameworkId(params["framework_id"]), TaskId(params["id"])
        if "/" in framework_id + task_id:  # A slash could reach another task's files.
            raise AgentUnavailable("there is no such task")
        if framework_id == JOBS and task_id.count(".") < 2:
            raise AgentUnavailable("there is no such task")
        principal, owner = current_principal(), None
        what = f"the output of task {task_id} of {framework_id}"
        if principal.is_enrolled and self._identity is not None:
            refusal = principal.validate_any_permission(Verb.LOGS)
        else:
            owner = owner_of_task(self._registry, framework_id, task_id)
            refusal = principal.validate_permission(Verb.LOGS, owner)
        if refusal is not None:
            record_refused(f"read {what}", refusal)
            raise AgentUnavailable(refusal)
        if owner is not None:  # Otherwise the agent knows the owner and logs the read.
            record_read(what, owner)
        return framework_id, task_id

    async def _get_json(self, params: Params, endpoint: str, **query: str) -> Any:
        async with self.get(params, endpoint, TIMEOUT, query) as response:
            return await response.json()

    def _address(self, agent_id: AgentId) -> str:
        agent = self._registry.agents.get(agent_id)
        if agent is None or not agent.info.http_port:
            raise AgentUnavailable("the agent of this task is no longer registered")
        return agent.info.http_address


def _task_in_url(params: Params) -> str:
    return "/".join(quote(str(params[name]), safe="") for name in ("framework_id", "id"))


async def _read_error(response: ClientResponse) -> str:
    try:
        return f"the agent reported: {(await response.json())['error']}"
    except (ClientError, ValueError, KeyError, TypeError):
        return f"the agent responded with {response.status}"


DOWNLOADS_MAX: Final = 20
AGENT_TIMEOUT: Final = ClientTimeout(total=None, sock_connect=5, sock_read=60)
READER_TIMEOUT_S: Final = 60.0
REQUIRED_PARAMS: Final = ("agent_id", "framework_id", "id", "path")


class DownloadRoute:
    """Serves `GET /download`, which streams a sandbox file from its agent at the client's pace.

    Browsers may be unable to reach the agents. The master stores no part of the file.
    """

    def __init__(self, agents: AgentProxy) -> None:
        self._agents = agents
        self._in_flight = 0

    def mount(self, app: web.Application) -> None:
        handler = ClientCalls(DOWNLOADS_MAX // 2).limiting(self._download)
        app.router.add_get("/download", handler, allow_head=False)

    async def _download(self, request: web.Request) -> web.StreamResponse:
        missing = [name for name in REQUIRED_PARAMS if not request.query.get(name)]
        if missing:
            return json_error(400, f"missing query parameters: {', '.join(missing)}")
        if self._in_flight >= usable_limit(current_principal(), DOWNLOADS_MAX):
            return json_error(503, "too many downloads at a time; use another master")
        self._in_flight += 1
        try:
            query = self._agents.build_file_query(request.query)
            async with self._agents.get(
                request.query, "/files/download", AGENT_TIMEOUT, query
            ) as file:
                return await _relay(request, file)
        except AgentUnavailable as error:
            return json_error(404, str(error))
        finally:
            self._in_flight -= 1


async def _relay(request: web.Request, file: ClientResponse) -> web.StreamResponse:
    name = quote(request.query["path"].rpartition("/")[2], safe="")
    response = web.StreamResponse(
        headers={
            "Content-Type": "application/octet-stream",
            "Content-Disposition": f"attachment; filename*=UTF-8''{name}",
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
