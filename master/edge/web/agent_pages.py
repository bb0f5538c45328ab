"""Reads files and figures of tasks from their agents, for browsers that cannot reach the agents."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout, web

from master.registry.access.owners import owner_of_task
from master.registry.state import RegistryState
from trimast.edge.access.access_log import note_read, note_refused
from trimast.edge.access.http_access import on_behalf_of
from trimast.edge.access.principal import current_principal
from trimast.edge.http_peer import HttpPeer
from trimast.model.access import Verb
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.job import JOBS

if TYPE_CHECKING:  # See `access/guarding.py`.
    from trimast.edge.tls.own_identity import OwnIdentity

PIECE_BYTES: Final = 64 * 1024
"""Most of a file that is shown at a time. Agents do not send more either."""
ENTRIES_MAX: Final = 500
TIMEOUT: Final = ClientTimeout(total=5)
LEFT_OFF_HEADER: Final = "Trimast-Entries-Left-Off"
REPLACED: Final = "\ufffd"

About = Mapping[str, Any]
"""Names a task: `agent_id`, `framework_id` and `id`; and a `path` in its sandbox.

Ids are used again: `fence` chooses a launch, and the default is the newest."""


class AgentUnavailable(Exception):
    """The text is shown to the user."""


class AgentPages:
    """All methods raise AgentUnavailable.

    Agents keep sandboxes for a while after the registry has forgotten their tasks, so the agent is
    given and not looked up.

    Args:
        identity: identity of this master; None to connect without TLS. Then agents allow it
            everything, and the permission is checked here, by the name of the task. Otherwise they
            learn for whom the master asks, and check whose launch it is.
    """

    def __init__(self, registry: RegistryState, identity: "OwnIdentity | None" = None) -> None:
        self._registry = registry
        self._identity = identity
        self._session: ClientSession | None = None

    async def close(self, _app: web.Application) -> None:
        if self._session is not None:
            await self._session.close()

    async def file(self, about: About) -> Any:
        """A part of a text file: from `offset`, or its end."""
        place = self.place(about)
        size = (await self._ask(about, "/files/read", **place))["offset"]
        offset = about.get("offset")
        begin = max(0, size - PIECE_BYTES) if offset is None else min(int(offset), size)
        query = {**place, "offset": str(begin), "length": str(PIECE_BYTES)}
        text = (await self._ask(about, "/files/read", **query))["data"]
        # The part may begin in the middle of a character.
        return {"text": text.lstrip(REPLACED) if begin else text, "begin": begin, "bytes": size}

    async def folder(self, about: About) -> Any:
        """The first entries of a folder."""
        query = {**self.place(about), "limit": str(ENTRIES_MAX)}
        query["path"] += "/"  # Otherwise a file would look like an empty folder.
        async with self.get(about, "/files/browse", TIMEOUT, query) as response:
            entries = await response.json()
            left_off = int(response.headers.get(LEFT_OFF_HEADER, 0))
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

    async def launches(self, about: About) -> Any:
        """The fences of all launches of the task that have a sandbox there, newest first."""
        self._check_may_read(about)
        return await self._ask(about, f"/sandbox/{_task_in_url(about)}")

    async def usage(self, about: About) -> Any:
        """Fails if the task does not run."""
        return await self._ask(about, f"/usage/{_task_in_url(about)}")

    async def isolation(self, about: About) -> Any:
        return await self._ask(about, "/isolation")

    @asynccontextmanager
    async def get(
        self, about: About, page: str, limits: ClientTimeout, query: Mapping[str, str]
    ) -> AsyncIterator[ClientResponse]:
        """
        Args:
            page: path of the agent's page, already URL-quoted.
        """
        address = self._address(AgentId(about["agent_id"]))
        if self._session is None:
            self._session = ClientSession()
        peer = HttpPeer(address, self._identity)
        url = peer.url(page).with_query(query)
        principal = current_principal()
        headers = on_behalf_of(principal.name) if principal.is_enrolled else {}
        try:
            async with self._session.get(
                url, headers=headers, allow_redirects=False, timeout=limits, **peer.options
            ) as response:
                if response.status != 200:
                    raise AgentUnavailable(await _fault_in(response))
                yield response
        except (ClientError, TimeoutError) as error:
            reason = str(error) or "no answer in time"
            raise AgentUnavailable(f"the agent at {address} cannot be read: {reason}") from error

    def place(self, about: About) -> Mapping[str, str]:
        """The query by which the agent's files API finds a file. Fails without the permission to
        read it."""
        framework_id, task_id = self._check_may_read(about)
        path = f"/frameworks/{framework_id}/executors/{task_id}/latest/{about['path']}"
        return {"path": path, **({"fence": str(about["fence"])} if about.get("fence") else {})}

    def _check_may_read(self, about: About) -> tuple[FrameworkId, TaskId]:
        framework_id, task_id = FrameworkId(about["framework_id"]), TaskId(about["id"])
        if "/" in framework_id + task_id:  # It could lead to the files of another task.
            raise AgentUnavailable("there is no such task")
        if framework_id == JOBS and task_id.count(".") < 2:
            raise AgentUnavailable("there is no such task")
        principal, owner = current_principal(), None
        what = f"the output of task {task_id} of {framework_id}"
        if principal.is_enrolled and self._identity is not None:
            why_not = principal.validate_any_permission(Verb.LOGS)
        else:
            owner = owner_of_task(self._registry, framework_id, task_id)
            why_not = principal.validate_permission(Verb.LOGS, owner)
        if why_not is not None:
            note_refused(f"read {what}", why_not)
            raise AgentUnavailable(why_not)
        if owner is not None:  # Otherwise the agent knows, and notes it.
            note_read(what, owner)
        return framework_id, task_id

    async def _ask(self, about: About, page: str, **query: str) -> Any:
        async with self.get(about, page, TIMEOUT, query) as response:
            return await response.json()

    def _address(self, agent_id: AgentId) -> str:
        agent = self._registry.agents.get(agent_id)
        if agent is None or not agent.info.http_port:
            raise AgentUnavailable("the agent of this task is no longer registered")
        return f"{agent.info.hostname}:{agent.info.http_port}"


def _task_in_url(about: About) -> str:
    return "/".join(quote(str(about[name]), safe="") for name in ("framework_id", "id"))


async def _fault_in(response: ClientResponse) -> str:
    try:
        return f"the agent answers: {(await response.json())['error']}"
    except (ClientError, ValueError, KeyError, TypeError):
        return f"the agent answers {response.status}"
