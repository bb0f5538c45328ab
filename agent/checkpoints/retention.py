"""Keeps each checkpoint for as long as the leader needs it, and on a stopping agent serves it."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from trimast.agent.checkpoints.segments import COPIED_BYTES_MAX
from trimast.agent.checkpoints.storage import CheckpointStorage, HeldCheckpoint
from trimast.agent.core.state import AgentState
from trimast.agent.sandbox.checksums import Checksums
from trimast.agent.sandbox.contents import Size, delete_directory, sum_by_user
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import working_for
from trimast.model.ids import JOBS, AgentId, TaskKey
from trimast.model.jobs.checkpoints import CheckpointId, CheckpointNeed
from trimast.model.jobs.info import task_id_of
from trimast.process.clock import monotonic_ms
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

INTERVAL_S: Final = 5.0
IDS_PER_REQUEST: Final = 1_000
HANDOFF_POLL_S: Final = 0.2
STOP_COMMIT_MS: Final = 1_000
"""The time that a leader gets to act on an announced stop. Before that, nothing is leaving."""
LEADER_WAIT_MS: Final = 10_000
"""This outlasts a failover. If the whole cluster is shutting down, a longer wait gains nothing."""
_UNNEEDED: Final = (CheckpointNeed.OBSOLETE, CheckpointNeed.SUPERSEDED)

FindNeeds = Callable[[AgentId, Sequence[CheckpointId]], Awaitable[Sequence[str] | None]]
"""See `MasterLink.find_checkpoints`."""


class CheckpointRetention:
    """Deletes a checkpoint only when a leader says so, and never for its age or for space.

    Args:
        on_resized: Called with a sandbox whose share of the disk has changed.
    """

    def __init__(
        self,
        state: AgentState,
        storage: CheckpointStorage,
        find_needs: FindNeeds,
        *,
        sandboxes: Sandboxes,
        checksums: Checksums,
        on_resized: Callable[[Path], None],
    ) -> None:
        self._state = state
        self._storage = storage
        self._find_needs = find_needs
        self._sandboxes = sandboxes
        self._checksums = checksums
        self._on_resized = on_resized
        self._deletions: dict[str, asyncio.Task[None]] = {}
        """Each user has one batch in progress at a time, since they choose how long it takes."""

    def list_sizes(self) -> dict[str, Size]:
        """Return the size of each user's checkpoints. A link to a sandbox counts as a copy."""
        sizes: list[tuple[str, Size]] = []
        counted: set[tuple[int, int, bytes]] = set()
        for held in self._storage.list_held():
            size_bytes = held.size_bytes
            for segment in held.segments:
                key = (held.id.job_index, held.id.number, segment.name)
                if segment.size_bytes > COPIED_BYTES_MAX and key in counted:
                    size_bytes -= segment.size_bytes
                counted.add(key)
            sizes.append((self._find_owner(held), Size(size_bytes, held.segment_count)))
        return sum_by_user(sizes)

    async def keep_collecting(self) -> None:
        await self._sandboxes.is_complete.wait()
        try:
            while True:
                await asyncio.sleep(INTERVAL_S)
                await self.collect()
        finally:
            for deletion in self._deletions.values():
                deletion.cancel()

    async def collect(self) -> None:
        """Delete the checkpoints that are no longer needed."""
        busy_owners = set(self._deletions)  # The response may name what they delete meanwhile.
        needs = await self._ask_leader() or {}
        unneeded: dict[str, dict[HeldCheckpoint, str]] = {}
        for held, need in needs.items():
            if need in _UNNEEDED and held.owner not in busy_owners:
                unneeded.setdefault(held.owner, {})[held] = need
        for owner, batch in unneeded.items():
            with working_for(owner):
                self._deletions[owner] = start_critical_task(self._delete_batch(owner, batch))
        if unneeded:
            await asyncio.wait([self._deletions[owner] for owner in unneeded], timeout=INTERVAL_S)

    async def wait_for_handoff(self) -> None:
        """Return when no other agent is about to copy a checkpoint, or no leader responds."""
        began_ms = monotonic_ms()
        responded_ms = began_ms
        while self._storage.list_held() and monotonic_ms() - responded_ms < LEADER_WAIT_MS:
            # The leader learns of a checkpoint from the terminal report of its task.
            is_reported = not any(task.metadata.checkpoint for task in self._state.tasks.values())
            is_leader_informed = is_reported and monotonic_ms() - began_ms >= STOP_COMMIT_MS
            needs = await self._ask_leader()
            if needs is not None:
                if is_leader_informed and CheckpointNeed.LEAVING not in needs.values():
                    return
                responded_ms = monotonic_ms()
            await asyncio.sleep(HANDOFF_POLL_S)

    def _find_owner(self, held: HeldCheckpoint) -> str:
        return self._sandboxes.find_recipient(held.id.job, held.id.fence) or held.owner

    async def _ask_leader(self) -> dict[HeldCheckpoint, str] | None:
        agent_id = self._state.agent_id
        if agent_id is None:
            return None
        checkpoints = self._storage.list_held()
        needs: dict[HeldCheckpoint, str] = {}
        for begin in range(0, len(checkpoints), IDS_PER_REQUEST):
            batch = checkpoints[begin : begin + IDS_PER_REQUEST]
            response = await self._find_needs(agent_id, [held.id for held in batch])
            if response is None:
                return None
            needs.update(zip(batch, response, strict=True))
        return needs

    async def _delete_batch(self, owner: str, needs: Mapping[HeldCheckpoint, str]) -> None:
        for held, need in needs.items():
            await self._delete(held, is_superseded=need == CheckpointNeed.SUPERSEDED)
        del self._deletions[owner]

    async def _delete(self, held: HeldCheckpoint, *, is_superseded: bool) -> None:
        key = TaskKey(JOBS, task_id_of(held.id.job, held.id.number, held.id.attempt))
        sandbox = self._sandboxes.find(key, held.id.fence)
        # The newest files of an instance stay as results, for example after a cancellation.
        if sandbox is not None and is_superseded and held.directory:
            delete_files = partial(delete_directory, sandbox, held.directory)
            with suppress(OSError):  # The garbage collector has taken the whole sandbox.
                await asyncio.to_thread(self._checksums.revise, sandbox, delete_files)
        try:
            await asyncio.to_thread(self._storage.delete, held)
        except OSError as error:
            log.warning("checkpoint_not_deleted", job=held.id.job, error=error.strerror)
        if sandbox is not None:
            self._on_resized(sandbox)
