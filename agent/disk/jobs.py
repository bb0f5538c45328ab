"""Caches the leader's list of the jobs that are unfinished or unfetched."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, NamedTuple

from msgspec import Struct

from trimast.model.ids import JobName
from trimast.process.clock import monotonic_ms
from trimast.process.fatal import start_critical_task

ASK_AGAIN_MS: Final = 2_000
"""The lifetime of a cached job state."""
UNFETCHED_MS: Final = 60_000
"""The time between questions about a finished job with unfetched results, while there is room."""
JOBS_PER_REQUEST: Final = 1_000
RESPONSE_WAIT_S: Final = 1.0
"""After this time, a round continues with the cached states."""
READ_GRACE_MS: Final = 20_000
"""How long the results of a job that has just finished are exempt from `kept_max`."""
FENCES_PER_JOB: Final = 4_096
"""Sandboxes whose fences are further apart may be of different jobs with one name, as after a
restore. So the leader is asked about them separately."""
_NEVER_MS: Final = -(1 << 62)


class JobNeed(NamedTuple):
    """The state of a job as reported by the leader; see `Job`."""

    is_unfinished: bool
    is_unfetched: bool


FindRunning = Callable[[Sequence[tuple[JobName, int]]], Awaitable[Sequence[JobNeed] | None]]
"""Asks the leader about the jobs with these names and fences; None if it is away."""


class Job(Struct, eq=False):
    """A job that has finished sandboxes or packs on this agent.

    Attributes:
        fence: The highest fence among those.
        user_count: The number of sandboxes and bundles that refer to this.
        is_unfinished: Whether the job or one that reads it is unfinished, as far as is known.
        is_unfetched: Whether the leader has yet to release the results of its successful attempts.
        asked_ms: When the leader last said so.
        seen_unfinished_ms: When the leader last said that it is unfinished.
    """

    owner: str
    name: JobName
    fence: int = 0
    user_count: int = 0
    is_unfinished: bool = True
    is_unfetched: bool = True
    asked_ms: int = _NEVER_MS
    seen_unfinished_ms: int = _NEVER_MS

    def is_confirmed(self, now_ms: int) -> bool:
        return now_ms - self.asked_ms < ASK_AGAIN_MS


class Jobs:
    """The jobs. Without a leader, cached states apply, and unknown jobs are unfinished."""

    def __init__(self, find_running: FindRunning) -> None:
        self._find_running = find_running
        self._jobs: dict[tuple[str, JobName, int], Job] = {}
        self._request: asyncio.Task[bool] | None = None

    def add_user(self, owner: str, name: JobName, fence: int) -> Job:
        job = self._jobs.setdefault((owner, name, fence // FENCES_PER_JOB), Job(owner, name))
        job.user_count += 1
        job.fence = max(job.fence, fence)
        if not job.is_unfinished:  # It has been retried, or its name has been used again.
            job.is_unfinished = job.is_unfetched = True
            job.asked_ms = _NEVER_MS
        return job

    def remove_user(self, job: Job) -> None:
        job.user_count -= 1
        if not job.user_count:
            del self._jobs[job.owner, job.name, job.fence // FENCES_PER_JOB]

    def list_protected(self, now_ms: int, *, is_urgent: bool) -> list[Job]:
        """Return the jobs that the leader may have released since. Any thread may call this."""
        return [
            job
            for job in list(self._jobs.values())
            if job.is_unfinished
            or (job.is_unfetched and (is_urgent or now_ms - job.asked_ms > UNFETCHED_MS))
        ]

    async def confirm(self, jobs: Iterable[Job]) -> bool:
        """Ask the leader about some jobs, and return whether the state of any has changed."""
        if self._request is not None and not self._request.done():
            return False
        self._request = start_critical_task(self._ask(list(jobs)))
        await asyncio.wait([self._request], timeout=RESPONSE_WAIT_S)
        return self._request.done() and self._request.result()

    def close(self) -> None:
        if self._request is not None:
            self._request.cancel()

    async def _ask(self, jobs: Sequence[Job]) -> bool:
        has_changed = False
        for begin in range(0, len(jobs), JOBS_PER_REQUEST):
            batch = jobs[begin : begin + JOBS_PER_REQUEST]
            launches = [(job.name, job.fence) for job in batch]
            states = await self._find_running(launches)
            if states is None:
                break
            now_ms = monotonic_ms()
            for job, (_, fence), need in zip(batch, launches, states, strict=True):
                if job.fence != fence:
                    continue  # The response says nothing about its newest sandbox.
                state = (need.is_unfinished, need.is_unfetched)
                has_changed |= (job.is_unfinished, job.is_unfetched) != state
                job.is_unfinished, job.is_unfetched = state
                job.asked_ms = now_ms
                if need.is_unfinished:
                    job.seen_unfinished_ms = now_ms
        return has_changed
