"""Records and verifies checksums in threads, so that neither a task nor a report waits for them."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.checksums import Checksums, Integrity
from trimast.agent.sandbox.digests import has_digests, matches_digests
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.agent_link import VerifyResults
from trimast.model.ids import JOBS, JobName, TaskKey
from trimast.model.jobs.info import task_id_of
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task

BATCH_WAIT_S: Final = 0.1
"""Exits within this time share one call into a thread."""
CLOSE_WAIT_S: Final = 10.0
THREADS: Final = 4


class ResultChecker:
    """Each user has one batch in progress at a time.

    Args:
        explain_deletion: Returns why sandboxes of the job with a log index were deleted, or "".
    """

    def __init__(
        self,
        sandboxes: Sandboxes,
        checksums: Checksums,
        explain_deletion: Callable[[JobName, int], str],
    ) -> None:
        self._sandboxes = sandboxes
        self._checksums = checksums
        self._explain_deletion = explain_deletion
        self._threads = FairThreads("checksums", THREADS)
        self._waiting: dict[str, list[tuple[Path, bool]]] = {}
        self._recorders: dict[str, asyncio.Task[None]] = {}
        self._verifier: asyncio.Task[None] | None = None

    def record_soon(self, sandbox: Path, *, is_service: bool) -> None:
        """Record the checksum of a task that has exited."""
        owner = self._sandboxes.owner_at(sandbox)
        self._waiting.setdefault(owner, []).append((sandbox, is_service))
        if owner not in self._recorders:
            self._recorders[owner] = start_critical_task(self._record_all(owner))

    async def record_missing(self) -> None:
        """Record the checksums that a restart of the agent has interrupted."""
        await self._sandboxes.is_complete.wait()
        while self._checksums.missing:
            self.record_soon(self._checksums.missing.pop(), is_service=False)

    def verify_soon(
        self, question: VerifyResults, respond: Callable[[tuple[int, ...]], None]
    ) -> None:
        """Pass the numbers of the lost results to `respond`, unless a new question comes first."""

        async def verify() -> None:
            await self._sandboxes.is_complete.wait()
            respond(await self._threads.run(self._find_lost, question))

        if self._verifier is not None:
            self._verifier.cancel()
        self._verifier = start_critical_task(verify())

    async def close(self) -> None:
        """Finish the pending checksums, since the machine may be about to shut down."""
        if self._verifier is not None:
            self._verifier.cancel()
        if self._recorders:
            _, unfinished = await asyncio.wait(list(self._recorders.values()), timeout=CLOSE_WAIT_S)
            for recorder in unfinished:
                recorder.cancel()
        self._threads.shutdown(wait=False)

    async def _record_all(self, owner: str) -> None:
        while owner in self._waiting:
            await asyncio.sleep(BATCH_WAIT_S)
            await self._threads.run(self._record, self._waiting.pop(owner))
        del self._recorders[owner]

    def _record(self, batch: list[tuple[Path, bool]]) -> None:
        for sandbox, is_service in batch:
            self._checksums.record(sandbox, is_service=is_service)

    def _find_lost(self, question: VerifyResults) -> tuple[int, ...]:
        lost: list[int] = []
        for result in question.results:
            key = TaskKey(JOBS, task_id_of(question.job, result.number, result.attempt))
            sandbox = self._sandboxes.find_first(key, question.job_index)
            if sandbox is None:
                # Computing what the garbage collector has deleted would only fill the disk again.
                is_lost = not self._explain_deletion(question.job, question.job_index)
            else:
                is_lost = not self._is_intact(sandbox)
            if is_lost:
                lost.append(result.number)
        return tuple(lost)

    def _is_intact(self, sandbox: Path) -> bool:
        if self._checksums.verify(sandbox) is not Integrity.INTACT:
            return False
        rotation = self._checksums.rotation
        return not has_digests(sandbox) or matches_digests(sandbox, rotation, reads_contents=False)
