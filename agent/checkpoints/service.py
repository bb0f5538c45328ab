"""Executes the core's checkpoint effects, and delays the exit of an agent with checkpoints."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.auth.guard import AgentAccess
from trimast.agent.checkpoints.archive import CheckpointLost
from trimast.agent.checkpoints.builder import CheckpointBuilder
from trimast.agent.checkpoints.downloads import CheckpointDownloader
from trimast.agent.checkpoints.uploads import CheckpointUploader
from trimast.agent.core.effects import FetchCheckpoint, TakeCheckpoint
from trimast.agent.core.events import CheckpointTaken
from trimast.agent.core.state import AgentState
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.fetcher.start_wait import PATIENCE_S, StartWait
from trimast.agent.sandbox.fetcher.transfer import StopFlag, run_stoppable
from trimast.auth.principal import current_user, working_for
from trimast.model.agent_link import CheckpointCopied, CopyCheckpoint, LinkId
from trimast.model.jobs.checkpoints import CheckpointId, CopyOutcome, TakenCheckpoint
from trimast.model.strings import printable
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.clock import monotonic_ms
from trimast.process.fair_threads import FairThreads

log = structlog.get_logger()

THREADS_PER_USER: Final = 4
REPORT_MARGIN_MS: Final = 5_000
"""A stopping agent ends uploads this long before its deadline, so that it can still report."""
_COPY_WAIT: Final = StartWait(report=lambda _reason: None, patience_s=PATIENCE_S)


class CheckpointService:
    """The checkpoints of an agent.

    Args:
        wait_for_handoff: Returns once no other agent is about to copy a checkpoint.
        stores: The agent's `result_stores`.
    """

    def __init__(
        self,
        state: AgentState,
        builder: CheckpointBuilder,
        wait_for_handoff: Callable[[], Awaitable[None]],
        *,
        access: AgentAccess,
        stores: tuple[str, ...],
        submit: Callable[[CheckpointTaken], None],
        send: Callable[[CheckpointCopied], None],
    ) -> None:
        self.builder: Final = builder
        self._wait_for_handoff = wait_for_handoff
        self.downloader: Final = CheckpointDownloader(builder, access.identity)
        self._uploader = CheckpointUploader(builder.store, stores, access.find_login, self._is_late)
        self._state = state
        self._submit = submit
        self._send = send
        self._threads = FairThreads("checkpoint", THREADS_PER_USER, current_user=current_user)
        self._copies: dict[CheckpointId, LinkId] = {}
        """The copies in progress, and the link on which each was last ordered."""
        self._tasks = BackgroundTasks()

    def take(self, order: TakeCheckpoint, sandbox: Path, owner: str, bytes_max: int | None) -> None:
        """Begin to take a checkpoint. One `CheckpointTaken` follows."""

        async def take_and_report() -> None:
            taken = await self._take(order, sandbox, bytes_max)
            self._submit(CheckpointTaken(order.key, order.fence, taken))

        with working_for(owner):
            self._tasks.start(take_and_report())

    def fetch(self, effect: FetchCheckpoint) -> None:
        """Begin to copy a checkpoint, unless that is in progress. `CheckpointCopied` follows."""
        checkpoint_id = effect.order.source.id

        async def copy_and_respond() -> None:
            outcome = await self._copy(effect.order)
            self._send(CheckpointCopied(self._copies.pop(checkpoint_id), checkpoint_id, outcome))

        if checkpoint_id not in self._copies:
            with working_for(effect.order.owner):
                self._tasks.start(copy_and_respond())
        self._copies[checkpoint_id] = effect.link_id

    def call_after_handoff(self, exit_agent: Callable[[], None]) -> None:
        """Call a function once no checkpoint is leaving this machine, or the time is up."""
        left_ms = self._find_time_left_ms()
        if left_ms is None or not self.builder.store.list_checkpoints():
            exit_agent()
            return

        async def wait_and_exit() -> None:
            try:
                await asyncio.wait_for(self._wait_for_handoff(), left_ms / 1000)
            except TimeoutError:
                log.error("checkpoints_left_behind", remedy="start this agent, and drain it")
            exit_agent()

        self._tasks.start(wait_and_exit())

    async def close(self) -> None:
        """Abandon all work without an event. It is repeated after a restart."""
        await self._tasks.close()

    async def _take(
        self, order: TakeCheckpoint, sandbox: Path, bytes_max: int | None
    ) -> TakenCheckpoint:
        stop = StopFlag()
        work = partial(self.builder.take, sandbox, order.plan, stop, bytes_max, order.full_disk)
        try:
            held = await run_stoppable(self._threads, stop, work)
        except OSError as error:
            # The error may name a file. Only the message of the attempt has it.
            log.warning("checkpoint_not_taken", **order.key._asdict(), errno=error.errno)
            return TakenCheckpoint(error=printable(error.strerror or str(error)))
        is_stored = False
        if order.results is not None and order.results.store:
            is_stored = await self._uploader.upload(held, order.results, sandbox)
        return held.report(is_stored=is_stored)

    async def _copy(self, order: CopyCheckpoint) -> CopyOutcome:
        try:
            async with self.builder.store.lock(order.source.id):
                await self.downloader.copy(order.source, order.owner, _COPY_WAIT)
        except FetchFailed as error:
            log.warning("checkpoint_not_copied", job=order.source.id.job, error=str(error))
            if isinstance(error, CheckpointLost):
                return CopyOutcome.LOST
            return CopyOutcome.FAILED
        return CopyOutcome.COPIED

    def _find_time_left_ms(self) -> int | None:
        """Return how long a machine that shuts down can still serve checkpoints, or else None."""
        stopping = self._state.stopping
        if stopping is None or not stopping.end_tasks or self._state.is_refused_copy:
            return None
        return stopping.handoff_until_ms - monotonic_ms()

    def _is_late(self) -> bool:
        left_ms = self._find_time_left_ms()
        return left_ms is not None and left_ms < REPORT_MARGIN_MS
