"""Finds the results of an attempt, and reads them from a store for clients such as browsers.

A master reads with its own rights. So it checks the user's permission first, and reads only below
the directory of a recorded attempt.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, TypeVar

from trimast.auth.access_log import record_read, record_refused
from trimast.auth.principal import current_principal, current_user
from trimast.master.api.job_routes import find_with_attempts, parse_number
from trimast.master.api.router import ApiError, Call
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.views.attempts import OutputLocation, locate_attempt
from trimast.model.access import Verb
from trimast.model.ids import TaskId
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.process.fair_threads import FairThreads
from trimast.stores.confined_store import open_confined
from trimast.stores.result_store import (
    Manifest,
    NotStored,
    ObjectLost,
    StoredFile,
    StoreError,
    find_file,
    is_agent_asked,
    read_manifest,
    read_verified,
)

TIMEOUT_S: Final = 30.0
VERIFIED_BYTES_MAX: Final = 256 * 1024 * 1024
"""The largest file of which a part is served. Its checksum requires reading all of it."""
CACHED_BYTES_MAX: Final = 64 * 1024
_POOL: Final = FairThreads("store", 8, current_user=current_user)
"""A store that hangs must not occupy the threads that the rest of the master uses."""

ResultT = TypeVar("ResultT")


@dataclass(frozen=True, slots=True)
class StoredAttempt:
    """The results of one attempt in a store. Methods raise ApiError."""

    job: str
    url: str
    prefix: str

    @classmethod
    def of(cls, job: JobRecord, number: int, attempt: int) -> "StoredAttempt":
        return cls(job.info.name, job.info.run.store, f"{job.store_prefix}/{number}/{attempt}")

    async def read_manifest(self) -> Manifest:
        return await self._run(self._read_manifest)

    async def find(self, path: str) -> StoredFile:
        return await self._run(lambda: find_file(self._read_manifest(), path))

    async def read_part(self, file: StoredFile, begin: int, end: int) -> bytes:
        if file.size > VERIFIED_BYTES_MAX:
            raise ApiError(409, f"{file.path} is too large to be read in parts; download it")
        read = _read_part if end - begin <= CACHED_BYTES_MAX else _read_part.__wrapped__
        return await self._run(lambda: read(self.url, self.prefix, file, begin, end))

    async def stream(self, file: StoredFile) -> AsyncIterator[bytes]:
        """Yield the contents of a file. The last chunk comes only if all of them are right."""
        chunks = await self._run(lambda: read_verified(open_confined(self.url), self.prefix, file))
        while chunk := await self._run(lambda: next(chunks, b"")):
            yield chunk

    def _read_manifest(self) -> Manifest:
        return read_manifest(open_confined(self.url), self.prefix)

    async def _run(self, work: Callable[[], ResultT]) -> ResultT:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                return await _POOL.run(work)
        except NotStored as error:
            raise ApiError(404, f"in {self.url}, {error}") from None
        except ObjectLost as error:
            remedy = f"to compute lost results again: trimast job retry --lost {self.job}"
            raise ApiError(404, f"in {self.url}, {error}; {remedy}") from None
        except (StoreError, TimeoutError) as error:
            raise ApiError(
                503,
                f"this master cannot read the result store {self.url}: "
                f"{str(error) or 'no response in time'}; to read it with your own rights: "
                f"trimast job fetch {self.job}",
            ) from None


@lru_cache(64)  # The web UI polls the same part.
def _read_part(url: str, prefix: str, file: StoredFile, begin: int, end: int) -> bytes:
    part = bytearray()
    position = 0
    for chunk in read_verified(open_confined(url), prefix, file):
        part += chunk[max(0, begin - position) : max(0, end - position)]
        position += len(chunk)
    return bytes(part)


@dataclass(frozen=True, slots=True)
class LocatedAttempt:
    """An attempt of one instance, and where its output is."""

    job: JobRecord
    location: OutputLocation

    @property
    def task_id(self) -> str:
        return f"{self.job.info.name}.{self.location.numbers[0]}.{self.location.attempt}"

    @property
    def is_deciding(self) -> bool:
        return self.location.state in ("done", "failed")


def find_instance(call: Call, name: str, number: str, attempt: int | None) -> LocatedAttempt:
    """Return an attempt whose output the caller may read, or raise ApiError."""
    job = find_with_attempts(call, name)
    instance = f"{job.info.name}.{parse_number(job, number)}"
    check_may_read(job, f"the output of {instance}")
    location = locate_attempt(call.registry, job, int(number), attempt)
    if location is None and attempt is None:
        raise ApiError(404, f"{instance} has not started; see: trimast explain {job.info.name}")
    if location is None:
        remedy = f"see: trimast job attempts {instance}"
        raise ApiError(404, f"there is no record of attempt {attempt} of {instance}; {remedy}")
    return LocatedAttempt(job, location)


def find_task(
    call: Call, agent_id: str, framework_id: str, task_id: str, fence: int
) -> LocatedAttempt | None:
    """Return the attempt that a launch was, if the masters have its record."""
    try:
        named = InstanceId.parse(TaskId(task_id))
    except ValueError:
        return None
    if framework_id != JOBS:
        return None
    job = call.registry.jobs.find(named.job)
    # An earlier job with the same name has lower fences.
    if job is None or 0 < fence < job.index or not 0 <= named.number < job.next:
        return None
    location = locate_attempt(call.registry, job, named.number, named.attempt)
    if not location or location.agent_id != agent_id:
        return None
    return LocatedAttempt(job, location)


def check_may_read(job: JobRecord, what: str) -> None:
    """Raise ApiError unless the caller may read the output of this job."""
    if refusal := current_principal().validate_permission(Verb.LOGS, job.owner):
        record_refused(f"read {what}", refusal)
        raise ApiError(403, refusal)
    record_read(what, job.owner)


async def read_attempt(
    attempt: LocatedAttempt | None,
    from_agent: Callable[[], Awaitable[ResultT]],
    from_store: Callable[[StoredAttempt], Awaitable[ResultT]],
) -> ResultT:
    """Read from the agent while it is active, and from the store what it does not deliver."""
    if attempt is None:
        return await from_agent()
    job = attempt.job
    location = attempt.location
    cause = ApiError(404, f"agent {location.agent_id} is {location.agent_state}")
    if is_agent_asked(location.agent_state, is_stored=location.is_stored):
        try:
            return await from_agent()
        except ApiError as error:
            if not location.is_stored:
                raise
            cause = error
    check_may_read(job, f"the stored output of {attempt.task_id}")
    try:
        return await from_store(StoredAttempt.of(job, location.numbers[0], location.attempt or 0))
    except ApiError as error:
        # An agent that does not respond may still have what the store lacks.
        raise ApiError(max(cause.status, error.status), f"{cause}; {error}") from None
