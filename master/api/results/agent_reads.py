"""Runs the blocking reader of trimast/output for the master's clients, such as browsers.

A master reads a store with its own rights. So it checks the user's permission first, and reads only
below the directory of a recorded attempt.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from trimast.auth.access_log import record_read, record_refused
from trimast.auth.principal import current_principal, current_user
from trimast.master.api.errors import ApiError
from trimast.master.api.results.attempt_results import LocatedAttempt, find_task
from trimast.master.api.router import Call
from trimast.model.access import Verb
from trimast.model.ids import AgentId
from trimast.net.client.http_peer import HttpPeer
from trimast.net.server.http_guard import on_behalf_of
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.errors import ReadError
from trimast.output.protocol import Attempts, FileRange, Launch
from trimast.output.reader import OtherHolder, Reader
from trimast.output.stored_job import StoredJob, read_verified_range
from trimast.process.fair_threads import FairThreads
from trimast.stores.confined_store import open_confined
from trimast.stores.result_store import Manifest, StoredFile, StoreReader, read_manifest

if TYPE_CHECKING:  # See `master/auth/guard.py`.
    from trimast.auth.own_identity import OwnIdentity

AGENT_TIMEOUT_S: Final = 5.0
TIMEOUT_S: Final = 40.0
"""The time for one step of a reader, which may wait for a thread, the agent and the store."""
THREADS_PER_USER: Final = 20
VERIFIED_BYTES_MAX: Final = 256 * 1024 * 1024
"""The largest file of which a part is served. Its checksum requires reading all of it."""
MANIFEST_BYTES_MAX: Final = 4 * 1024 * 1024
"""As much as the body of a request, since the JSON parser blocks all threads while it runs."""
CACHED_BYTES_MAX: Final = 64 * 1024

ResultT = TypeVar("ResultT")


class AgentReads:
    """Creates readers for the user of the current request, and runs them. Methods raise ApiError.

    Args:
        identity: This master's identity, or None to connect without TLS.
    """

    def __init__(self, identity: OwnIdentity | None) -> None:
        self._identity = identity
        self._pool = ConnectionPool()
        self._agent_threads = FairThreads("agent-read", THREADS_PER_USER, current_user=current_user)
        # A store that hangs must not occupy the threads that read from running tasks.
        self._store_threads = FairThreads("store", THREADS_PER_USER, current_user=current_user)

    def close(self) -> None:
        self._pool.close()

    def attempt_reader(
        self, call: Call, found: LocatedAttempt, timeout_s: float = AGENT_TIMEOUT_S
    ) -> Reader:
        """Return the reader of an attempt of a job."""
        job = found.job
        location = found.location
        store = None
        if location.is_stored:
            check_access = partial(
                _check_store_access, asyncio.get_running_loop(), found.task_id, job.owner
            )
            store = _ConfinedJob(job.info.run.store, job.store_prefix, check_access)
        first = self._find_holder(call, location.agent_id, location.agent_state, timeout_s)
        others = (
            self._find_holder(call, holder.agent_id, holder.agent_state, timeout_s)
            for holder in location.other_holders
        )
        return Reader(
            **first._asdict(),
            other_holders=tuple(others),
            is_empty=location.is_empty,
            attempts=Attempts(job.info.name, job.index, location.numbers, location.attempt),
            store=store,
            has_output=location.has_output and location.state != "running",
            is_retryable=location.state == "done" and not job.info.policy.is_service,
            may_be_partial=location.is_interrupted or location.state not in ("done", "failed"),
        )

    def launch_reader(
        self, call: Call, agent_id: str, launch: Launch, timeout_s: float = AGENT_TIMEOUT_S
    ) -> Reader:
        """Return the reader of a task of any framework, which the registry may have forgotten."""
        found = find_task(call, agent_id, launch.framework_id, launch.task_id, launch.fence)
        if found is not None:
            return replace(self.attempt_reader(call, found, timeout_s), launch=launch)
        agent = self._require_agent(call, agent_id, timeout_s)
        return Reader(agent=agent, agent_id=agent_id, launch=launch, may_be_partial=True)

    async def run(self, reader: Reader, step: Callable[[], ResultT]) -> ResultT:
        """Return the result of a blocking call of `reader`, or of the contents that it returned."""
        if reader.store is None:
            return await _run(self._agent_threads, step, "try again")
        remedy = f"to read it with your own rights: trimast job fetch {reader.attempts.job}"
        return await _run(self._store_threads, step, remedy)

    async def get_json(self, call: Call, agent_id: str, path: str) -> Any:
        """Return a document from an agent. `path` is URL-quoted."""
        agent = self._require_agent(call, agent_id, AGENT_TIMEOUT_S)
        return await _run(self._agent_threads, partial(agent.get_json, path), "try again")

    def _find_holder(self, call: Call, agent_id: str, state: str, timeout_s: float) -> OtherHolder:
        if state != "removed" and _is_revoked(call, agent_id):
            state = "revoked"
        return OtherHolder(self._find_agent(call, agent_id, timeout_s), agent_id, state)

    def _require_agent(self, call: Call, agent_id: str, timeout_s: float) -> AgentClient:
        if agent := self._find_agent(call, agent_id, timeout_s):
            return agent
        if agent_id in call.registry.agents and _is_revoked(call, agent_id):
            raise ApiError(503, f"{agent_id} cannot be read: this agent was revoked")
        raise ApiError(404, f"no agent {agent_id!r} is registered; see: trimast agents")

    def _find_agent(self, call: Call, agent_id: str, timeout_s: float) -> AgentClient | None:
        agent = call.registry.agents.get(AgentId(agent_id))
        if agent is None or not agent.info.http_port or _is_revoked(call, agent_id):
            return None
        key = call.registry.access.key_of_agent(agent_id)
        peer = HttpPeer(agent.info.http_address, self._identity, key=key)
        principal = current_principal()
        headers = on_behalf_of(principal.name) if principal.is_enrolled else {}
        return AgentClient(peer, self._pool, timeout_s, headers)


def _is_revoked(call: Call, agent_id: str) -> bool:
    return call.registry.access.key_of_agent(agent_id) == ""


async def _run[ResultT](threads: FairThreads, step: Callable[[], ResultT], remedy: str) -> ResultT:
    try:
        async with asyncio.timeout(TIMEOUT_S):
            return await threads.run(step)
    except TimeoutError:
        raise ApiError(503, f"this master has received no response in time; {remedy}") from None
    except ReadError as error:
        if error.status == 503:
            raise ApiError(503, f"{error}; {remedy}") from None
        raise ApiError(error.status, str(error)) from None


def _check_store_access(loop: asyncio.AbstractEventLoop, task_id: str, owner: str) -> None:
    """Raise ApiError unless the user may read a stored attempt. Only the loop writes the log."""
    what = f"the stored output of {task_id}"
    if refusal := current_principal().validate_permission(Verb.LOGS, owner):
        loop.call_soon_threadsafe(record_refused, f"read {what}", refusal)
        raise ApiError(403, refusal)
    loop.call_soon_threadsafe(record_read, what, owner)


@dataclass(frozen=True)
class _ConfinedJob(StoredJob):
    """A stored job that is read on behalf of a user."""

    check_access: Callable[[], None]

    def _open_store(self) -> StoreReader:
        self.check_access()
        return open_confined(self.url)

    def _read_manifest(self, store: StoreReader, prefix: str) -> Manifest:
        return read_manifest(store, prefix, MANIFEST_BYTES_MAX)

    def _read_range(
        self, store: StoreReader, prefix: str, file: StoredFile, part: FileRange
    ) -> bytes:
        if file.size > VERIFIED_BYTES_MAX:
            raise ReadError(f"{file.path} is too large to be read in parts; download it", 409)
        if part.length > CACHED_BYTES_MAX:
            return super()._read_range(store, prefix, file, part)
        return _read_cached(self.url, prefix, file, part)


@lru_cache(64)  # The web UI polls the same part.
def _read_cached(url: str, prefix: str, file: StoredFile, part: FileRange) -> bytes:
    return read_verified_range(open_confined(url), prefix, file, part)
