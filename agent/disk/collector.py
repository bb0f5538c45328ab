"""Accounts for packs and checkpoints, and deletes them when the policy or the leader allows it.

Packs are accounted in bundles, so that memory grows with jobs and not with attempts. A checkpoint
is deleted only when a leader says so, and never for its age. A second copy of either yields when
the disk is short, but only after the leader has committed that another agent holds it.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import batched, islice
from typing import Final, Protocol

import structlog
from msgspec import Struct, field

from trimast.agent.core.state import AgentState
from trimast.agent.disk.deletions import DeletionRecord
from trimast.agent.disk.jobs import JOBS_PER_REQUEST, READ_GRACE_MS, Job, Jobs
from trimast.agent.disk.policy import Delete, FileGroup, Kind, Reason
from trimast.agent.packs.format import PackKind
from trimast.agent.packs.segments import COPIED_BYTES_MAX, HeldCheckpoint
from trimast.agent.packs.store import Pack, PackStore
from trimast.agent.packs.superseded_attempts import keep_only_streams
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import current_user, working_for
from trimast.model.agent_link import ExpectedResult, HeldCopies
from trimast.model.ids import AgentId
from trimast.model.jobs.checkpoints import CheckpointId, CheckpointNeed
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.clock import monotonic_ms
from trimast.process.fair_threads import FairThreads

log = structlog.get_logger()

CHECKPOINT_INTERVAL_S: Final = 5.0
HANDOFF_POLL_S: Final = 0.2
STOP_COMMIT_MS: Final = 1_000
"""The time that a leader gets to act on an announced stop. Before that, nothing is leaving."""
LEADER_WAIT_MS: Final = 10_000
"""This outlasts a failover. If the whole cluster is shutting down, a longer wait gains nothing."""
YIELD_WAIT_S: Final = 5.0
YIELD_AGAIN_MS: Final = 10_000
"""For this long, a copy that the leader has not let go is not offered again."""
_JOBS_PER_SCAN: Final = 100
_UNNEEDED: Final = (CheckpointNeed.OBSOLETE, CheckpointNeed.SUPERSEDED)


class Leader(Protocol):
    """The queries of `MasterLink`. They return None if no leader responds."""

    async def find_checkpoints(
        self, agent_id: AgentId, ids: Sequence[CheckpointId]
    ) -> Sequence[str] | None: ...

    async def give_up_copies(self, agent_id: AgentId, copies: HeldCopies) -> HeldCopies | None: ...


class Bundle(Struct, eq=False):
    """Packs of one job and kind that expire together. A pack of failed attempts is alone.

    Attributes:
        since_ms: The monotonic time of its newest pack.
    """

    key: Hashable
    job: Job
    kind: PackKind
    is_copy: bool
    packs: dict[str, Pack] = field(default_factory=dict)
    size: Size = Size()
    since_ms: int = -(2**62)

    @property
    def is_needed(self) -> bool:
        """See `FileGroup`."""
        return self.job.is_unfinished

    @property
    def is_unfetched(self) -> bool:
        """See `FileGroup`. What an attempt without success has written is a log."""
        return self.kind is PackKind.RESULTS and self.job.is_unfetched


class Collector:
    """The owner of the accounts of packs and checkpoints.

    Args:
        count_deleted: Receives the reason and the number of the bundles of each deletion.

    Attributes:
        is_complete: Whether all packs from before the agent's start are accounted for.
    """

    def __init__(
        self,
        state: AgentState,
        store: PackStore,
        sandboxes: Sandboxes,
        leader: Leader,
        *,
        jobs: Jobs,
        deletions: DeletionRecord,
        count_deleted: Callable[[Reason, int], None],
    ) -> None:
        self.is_complete = False
        self._state = state
        self._store = store
        self._sandboxes = sandboxes
        self._leader = leader
        self._jobs = jobs
        self._deletions = deletions
        self._count_deleted = count_deleted
        self._bundles: dict[Hashable, Bundle] = {}
        self._trash: dict[asyncio.Task[None], FileGroup] = {}
        self._yielding: set[Hashable] = set()
        self._refused_ms: dict[Hashable, int] = {}
        """When the leader has last insisted on a bundle or a checkpoint."""
        self._threads = FairThreads("collect", 2, current_user=current_user)
        self._tasks = BackgroundTasks()

    async def scan(self) -> None:
        """Account for the packs from before the agent's start."""
        jobs = self._store.list_jobs()

        def read_batch() -> list[Pack] | None:
            names = list(islice(jobs, _JOBS_PER_SCAN))
            packs: list[Pack] = []
            for name in names:
                with suppress(OSError):
                    packs += (pack for pack, _ in self._store.list_packs(name))
            return packs if names else None

        while (packs := await self._threads.run(read_batch)) is not None:
            for batch in batched(packs, JOBS_PER_REQUEST, strict=False):
                self._add(batch)
                await asyncio.sleep(0)
        self.is_complete = True

    def take_published(self) -> None:
        published = self._store.published
        self._add(published.popleft() for _ in range(len(published)))

    def _add(self, packs: Iterable[Pack]) -> None:
        for pack in packs:
            job = self._jobs.add_user(pack.owner, pack.job, pack.fence)
            key = pack.name if pack.kind is PackKind.FAILED else (job, pack.kind, pack.is_copy)
            bundle = self._bundles.get(key)
            if bundle is None:
                bundle = self._bundles[key] = Bundle(key, job, pack.kind, pack.is_copy)
            else:
                self._jobs.remove_user(job)
            if bundle.packs.setdefault(pack.name, pack) is pack:
                bundle.size = bundle.size.plus(pack.size)
                self._sandboxes.clock.observe()
                created_ms = self._sandboxes.clock.to_monotonic(pack.created_s)
                bundle.since_ms = max(bundle.since_ms, created_ms)

    def _remove(self, bundle: Bundle, packs: Iterable[Pack]) -> None:
        for pack in packs:
            if bundle.packs.pop(pack.name, None) is not None:
                bundle.size = bundle.size.minus(pack.size)
        if not bundle.packs and self._bundles.get(bundle.key) is bundle:
            del self._bundles[bundle.key]
            self._jobs.remove_user(bundle.job)

    def list_groups(self, now_ms: int) -> Iterator[FileGroup]:
        """Yield the groups of all packs and checkpoints. This runs in a worker thread."""
        yield from list(self._trash.values())
        for bundle in list(self._bundles.values()):
            age_ms = now_ms - bundle.since_ms
            yield FileGroup(
                key=bundle,
                owner=bundle.job.owner,
                kind=Kind.STORED if bundle.kind is PackKind.STORED else Kind.RESULT,
                size=bundle.size,
                age_ms=age_ms,
                is_needed=bundle.is_needed,
                is_unfetched=bundle.is_unfetched,
                is_recent=min(age_ms, now_ms - bundle.job.seen_unfinished_ms) < READ_GRACE_MS,
                is_spare=bundle.is_copy and self._may_offer(bundle, now_ms),
            )
        counted: set[tuple[int, int, bytes]] = set()
        for held in self._store.list_checkpoints():
            size_bytes = held.size_bytes  # A link to a sandbox counts as a copy.
            for segment in held.segments:
                key = (held.id.job_index, held.id.number, segment.name)
                if segment.size_bytes > COPIED_BYTES_MAX and key in counted:
                    size_bytes -= segment.size_bytes
                counted.add(key)
            owner = self._sandboxes.find_recipient(held.id.job, held.id.fence) or held.owner
            size = Size(size_bytes, held.segment_count)
            is_spare = not held.directory and self._may_offer(held.id, now_ms)
            yield FileGroup(held.id, owner, Kind.PINNED, size, is_spare=is_spare)

    def _may_offer(self, key: Hashable, now_ms: int) -> bool:
        refused_ms = self._refused_ms.get(key)
        return refused_ms is None or now_ms - refused_ms >= YIELD_AGAIN_MS

    async def delete(self, deletions: Iterable[Delete]) -> list[asyncio.Task[None]]:
        """Start to delete the packs and checkpoints among some deletions, and return that work."""
        now_ms = monotonic_ms()
        self._refused_ms = {
            key: at_ms
            for key, at_ms in self._refused_ms.items()
            if not self._may_offer(key, now_ms)
        }
        started: list[asyncio.Task[None]] = []
        victims: dict[Bundle, Reason] = {}
        for group, reason, amount in deletions:
            if reason is Reason.YIELD and group.key not in self._yielding:
                self._yielding.add(group.key)
                with working_for(group.owner):
                    started.append(self._tasks.start(self._yield(group.key, amount)))
            elif reason is not Reason.YIELD and isinstance(group.key, Bundle):
                victims[group.key] = reason
        for reason, count in Counter(victims.values()).items():
            self._count_deleted(reason, count)
        for bundle, reason in victims.items():
            self._deletions.add(bundle.job.name, bundle.job.fence, reason)
        if victims:
            await asyncio.to_thread(self._deletions.save)
        return started + [self._start_deletion(bundle) for bundle in victims]

    def _start_deletion(self, bundle: Bundle) -> asyncio.Task[None]:
        group = FileGroup("trash", bundle.job.owner, Kind.TRASH, bundle.size)
        packs = list(bundle.packs.values())
        self._remove(bundle, packs)
        with working_for(group.owner):
            task = self._tasks.start(self._delete_packs(packs))
        self._trash[task] = group
        task.add_done_callback(self._trash.pop)
        return task

    async def _delete_packs(self, packs: Sequence[Pack]) -> None:
        if not packs:
            return
        try:
            await self._threads.run(self._store.delete, packs[0].job, [pack.name for pack in packs])
        except OSError as error:
            log.warning("packs_not_deleted", job=packs[0].job, error=error.strerror)

    async def _yield(self, key: Hashable, amount: Size) -> None:
        """Give up copies, as far as the leader allows that."""
        try:
            if isinstance(key, Bundle):
                has_yielded = await self._yield_packs(key, amount)
            else:
                assert isinstance(key, CheckpointId)
                has_yielded = await self._yield_checkpoint(key)
        except OSError:  # This includes a timeout.
            has_yielded = False
        if not has_yielded:
            self._refused_ms[key] = monotonic_ms()
        self._yielding.remove(key)

    async def _yield_packs(self, bundle: Bundle, amount: Size) -> bool:
        has_yielded = False
        for pack in sorted(bundle.packs.values(), key=lambda pack: -pack.size.bytes):
            if not any(amount):
                break
            entries = await self._threads.run(self._store.read_entries, pack)
            results = tuple(ExpectedResult(entry.number, entry.attempt) for entry in entries)
            # Without the lock, an order to copy could find the pack between the commit and its end.
            async with _hold(self._store.lock(pack.job)):
                given_up = await self._give_up(HeldCopies(pack.job, pack.fence, results))
                if set(given_up.results).issuperset(results):
                    self._remove(bundle, [pack])
                    await self._delete_packs([pack])
                    amount = amount.minus(pack.size)
                    has_yielded = True
        return has_yielded

    async def _yield_checkpoint(self, checkpoint_id: CheckpointId) -> bool:
        async with _hold(self._store.lock(checkpoint_id)):
            offered = HeldCopies(
                checkpoint_id.job, checkpoint_id.fence, checkpoints=(checkpoint_id,)
            )
            held = self._store.find_checkpoint(checkpoint_id)
            if held is None or not (await self._give_up(offered)).checkpoints:
                return False
            await self._threads.run(self._store.delete_checkpoint, held)
        return True

    async def _give_up(self, copies: HeldCopies) -> HeldCopies:
        """Return the copies that the leader has let go. Raises ConnectionError."""
        assert self._state.agent_id is not None
        given_up = await self._leader.give_up_copies(self._state.agent_id, copies)
        if given_up is None:
            raise ConnectionError("no leader has responded")
        if given_up.results or given_up.checkpoints:
            log.info("copies_given_up", job=copies.job)
        return given_up

    async def keep_collecting_checkpoints(self) -> None:
        await self._sandboxes.is_complete.wait()
        deletions: dict[str, asyncio.Task[None]] = {}
        while True:
            await asyncio.sleep(CHECKPOINT_INTERVAL_S)
            # Each user has one batch in progress at a time, since they choose how long it takes.
            deletions = {owner: task for owner, task in deletions.items() if not task.done()}
            deletions |= await self.collect_checkpoints(busy_owners=set(deletions))

    async def collect_checkpoints(
        self, busy_owners: Iterable[str] = ()
    ) -> dict[str, asyncio.Task[None]]:
        """Start to delete the checkpoints that are no longer needed; return the work by user."""
        unneeded: dict[str, dict[HeldCheckpoint, str]] = {}
        for held, need in (await self._ask_for_needs() or {}).items():
            if need in _UNNEEDED and held.owner not in busy_owners:
                unneeded.setdefault(held.owner, {})[held] = need
        started: dict[str, asyncio.Task[None]] = {}
        for owner, needs in unneeded.items():
            with working_for(owner):
                started[owner] = self._tasks.start(self._delete_checkpoints(needs))
        return started

    async def _delete_checkpoints(self, needs: dict[HeldCheckpoint, str]) -> None:
        for held, need in needs.items():
            # The newest files of an instance stay, for example after a cancellation.
            if need == CheckpointNeed.SUPERSEDED and held.directory:
                with suppress(OSError):  # The pack then expires like any other.
                    self._forget(await self._threads.run(keep_only_streams, self._store, held.id))
            try:
                await self._threads.run(self._store.delete_checkpoint, held)
            except OSError as error:
                log.warning("checkpoint_not_deleted", job=held.id.job, error=error.strerror)

    def _forget(self, pack: Pack | None) -> None:
        """Take a deleted pack out of the accounts."""
        if pack is None:
            return
        self.take_published()
        job = self._jobs.add_user(pack.owner, pack.job, pack.fence)
        for key in (pack.name, (job, pack.kind, pack.is_copy)):
            if bundle := self._bundles.get(key):
                self._remove(bundle, [pack])
        self._jobs.remove_user(job)

    async def wait_for_handoff(self) -> None:
        """Return when no other agent is about to copy a checkpoint, or no leader responds."""
        began_ms = monotonic_ms()
        responded_ms = began_ms
        while self._store.list_checkpoints() and monotonic_ms() - responded_ms < LEADER_WAIT_MS:
            # The leader learns of a checkpoint from the terminal report of its task.
            is_reported = not any(task.metadata.checkpoint for task in self._state.tasks.values())
            is_leader_informed = is_reported and monotonic_ms() - began_ms >= STOP_COMMIT_MS
            needs = await self._ask_for_needs()
            if needs is not None:
                if is_leader_informed and CheckpointNeed.LEAVING not in needs.values():
                    return
                responded_ms = monotonic_ms()
            await asyncio.sleep(HANDOFF_POLL_S)

    async def _ask_for_needs(self) -> dict[HeldCheckpoint, str] | None:
        agent_id = self._state.agent_id
        if agent_id is None:
            return None
        needs: dict[HeldCheckpoint, str] = {}
        for batch in batched(self._store.list_checkpoints(), JOBS_PER_REQUEST, strict=False):
            response = await self._leader.find_checkpoints(agent_id, [held.id for held in batch])
            if response is None:
                return None
            needs.update(zip(batch, response, strict=True))
        return needs

    def close(self) -> None:
        self._tasks.cancel()


@asynccontextmanager
async def _hold(lock: asyncio.Lock) -> AsyncIterator[None]:
    """Hold a lock, or raise TimeoutError if a transfer keeps it for long."""
    await asyncio.wait_for(lock.acquire(), YIELD_WAIT_S)
    try:
        yield
    finally:
        lock.release()
