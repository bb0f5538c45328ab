"""Keeps the sizes and footprints of finished sandboxes up to date."""

import asyncio
import heapq
import math
from collections.abc import Callable, Iterable
from typing import Final

import structlog

from trimast.agent.sandbox.collector.audits import AuditSchedule
from trimast.agent.sandbox.collector.capacity import UsualCapacity
from trimast.agent.sandbox.collector.policy import BATCH_MAX, FinishedSandboxes
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.collector.walks import Measurement, Results, WalkQueue
from trimast.agent.sandbox.contents import Size, sum_by_user, sum_sizes
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, Grid, TreeId
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord
from trimast.process.tree_walk import TreeTooLarge

log = structlog.get_logger()

MEASURED_AHEAD_MAX: Final = 20
"""The sandboxes that are measured in each interval while the disk has room."""
AUDITED_WHILE_FULL: Final = 200
"""The sandboxes that are measured again in each interval while the agent is full."""


def identify_tree(sandbox: SandboxRecord) -> TreeId:
    return TreeId(sandbox.owner, sandbox)


class Measurements:
    """The first measurement and the audits of each sandbox. No call waits long for a large one.

    Attributes:
        unmeasurable: The sandboxes that have too many files or levels.
    """

    def __init__(
        self,
        sandboxes: Sandboxes,
        finished: FinishedSandboxes,
        shared: SharedBlocks,
        capacity: UsualCapacity,
        *,
        grid: Grid,
        now_ms: Callable[[], int],
    ) -> None:
        self._sandboxes = sandboxes
        self._finished = finished
        self._shared = shared
        self._capacity = capacity
        self._now_ms = now_ms
        self._walks = WalkQueue(
            "measure",
            grid,
            self._record_sizes,
            lambda sandbox: capacity.find_assumed_s(str(sandbox.path)),
        )
        self._audit_walks = WalkQueue(
            "audit", grid, self._record_corrections, lambda sandbox: sandbox.measured_s
        )
        self._prunable: dict[SandboxRecord, Size] = {}
        """The sandboxes with input or scratch, and the size of that."""
        self._pruned: set[SandboxRecord] = set()
        """The sandboxes whose remaining scratch cannot be deleted, until they are measured."""
        self.audits: Final = AuditSchedule(
            finished.group_of, capacity.begin_audit, capacity.finish_audit
        )
        self.unmeasurable: Final[set[SandboxRecord]] = set()

    @property
    def has_backlog(self) -> bool:
        """Whether small sandboxes wait for their first measurement."""
        return self._walks.has_small

    def invalidate(self, sandbox: SandboxRecord) -> None:
        """Count a sandbox as unmeasured, and leave it alone until it is passed to `schedule`."""
        self._walks.discard(sandbox)
        self._audit_walks.discard(sandbox)
        self._prunable.pop(sandbox, None)
        self._finished.unmeasured.add(sandbox)

    def schedule(self, sandboxes: Iterable[SandboxRecord]) -> None:
        """Have new or changed sandboxes measured, unless they were deleted."""
        for sandbox in sandboxes:
            if sandbox in self._finished.group_of:
                self.invalidate(sandbox)
                self._walks.add(sandbox)

    def remove(self, sandbox: SandboxRecord) -> None:
        """Take a sandbox out of the accounts, before it is deleted."""
        if sandbox in self._audit_walks.sandboxes:
            # Nobody will learn whether files that were deleted from it have raised the capacity.
            self._distrust(sandbox.size)
        with self._capacity.correcting(str(sandbox.path), self._measure_held, Size()):
            self.invalidate(sandbox)
        self.unmeasurable.discard(sandbox)
        self._pruned.discard(sandbox)
        self._shared.put(identify_tree(sandbox), NO_FOOTPRINT)
        self._finished.remove(sandbox)

    async def advance(self, *, is_urgent: bool) -> None:
        """Measure the scheduled sandboxes, or only a few if that is not urgent."""
        await self._walks.advance(math.inf if is_urgent else MEASURED_AHEAD_MAX)
        if is_urgent:
            await self._advance_audit()

    async def continue_audit(self, *, is_full: bool) -> None:
        """Measure the sandboxes again that are due."""
        count = AUDITED_WHILE_FULL if is_full else MEASURED_AHEAD_MAX
        batch = self.audits.take_batch(
            count, self._now_ms(), is_full=is_full, is_wanted=self._capacity.needs_audit
        )
        await self.audit(batch)

    async def audit_all(self) -> None:
        """Measure all sandboxes again. Those that take long are in doubt until then."""
        await self.audit(self.audits.take_urgent(self._now_ms()))

    async def audit(self, sandboxes: Iterable[SandboxRecord]) -> None:
        """Measure some sandboxes again, as far as that is quick."""
        for number, sandbox in enumerate(sandboxes, 1):
            lacks_size = sandbox in self._finished.unmeasured or sandbox in self.unmeasurable
            if sandbox in self._finished.group_of and not lacks_size:
                self._audit_walks.add(sandbox)
            if number % BATCH_MAX == 0:
                await asyncio.sleep(0)
        await self._advance_audit()

    def list_overstated(self) -> dict[str, Size]:
        """Return the users with sandboxes in doubt, and the most by which those have shrunk."""
        changed = dict(self._finished.unmeasured.sizes)
        change_max = self.audits.urgent_change
        if not any(change_max):
            return changed
        audited = self._audit_walks.sandboxes.sizes
        shrunk = [(user, size.at_most(change_max)) for user, size in audited.items()]
        return sum_by_user([*changed.items(), *shrunk])

    def take_prunable(self, shortage: Size) -> dict[SandboxRecord, Size]:
        """Return sandboxes with enough input, or else scratch, and take that out of the accounts.

        The caller deletes it, and then calls `schedule`.
        """
        unit = 0 if shortage.bytes else 1  # An index into `Size`: bytes, or else files.
        prunable = self._prunable
        copies = [sandbox for sandbox in prunable if sandbox.has_input]
        chosen: dict[SandboxRecord, Size] = {}
        left = shortage[unit]
        for sandbox in heapq.nlargest(BATCH_MAX, copies or prunable, lambda s: prunable[s][unit]):
            if left <= 0:
                break
            chosen[sandbox] = prunable[sandbox]
            left -= chosen[sandbox][unit]
            self._finished.resize(sandbox, sandbox.size.minus(chosen[sandbox]))
            self.invalidate(sandbox)
        if not copies:
            self._pruned.update(chosen)
        return chosen

    def close(self) -> None:
        self._walks.close()
        self._audit_walks.close()

    async def _advance_audit(self) -> None:
        await self._audit_walks.advance()
        if not self._audit_walks.sandboxes:
            self.audits.finish_batch(self._now_ms())

    def _record_corrections(self, results: Results) -> None:
        """Record repeated measurements. No user and no other program is blamed for a change."""
        held_before = self._measure_held()
        self._finished.shortage.exempt(results)
        self._record_sizes(results)
        # A file that was deleted and written again has also been missing for some time.
        changed = sum_sizes(map(_measure_changed, results.values()))
        self._distrust(held_before.plus(changed).minus(self._measure_held()))

    def _measure_held(self) -> Size:
        return self._finished.size.plus(self._shared.measure_excess(), -1)

    def _distrust(self, amount: Size) -> None:
        self._capacity.distrust(amount)
        self.audits.record_capacity(self._capacity.size)

    def _record_sizes(self, results: Results) -> None:
        for sandbox, measured in results.items():
            tree = str(sandbox.path)
            is_assumed = self._capacity.find_assumed_s(tree) is not None
            if sandbox.is_outdated and not is_assumed and isinstance(measured, Measurement):
                self._capacity.backdate(measured.total.minus(sandbox.estimate))
            sandbox.is_outdated = False
            with self._capacity.correcting(tree, self._measure_held, _measure_changed(measured)):
                self._record_size(sandbox, measured)

    def _record_size(self, sandbox: SandboxRecord, measured: Measurement | OSError) -> None:
        self._finished.unmeasured.discard(sandbox)
        self._sandboxes.mark_measured(sandbox, estimate=Size())
        if isinstance(measured, TreeTooLarge):
            self.unmeasurable.add(sandbox)
        elif isinstance(measured, OSError):  # An earlier size is the best estimate.
            log.warning("sandbox_not_collected", path=str(sandbox.path), error=measured.strerror)
            self._finished.resize(sandbox, sandbox.size.at_least(Size(0, 1)))
        else:
            sandbox.measured_s = measured.began_s
            self._finished.resize(sandbox, measured.total)
            self._shared.put(identify_tree(sandbox), measured.footprint)
            self._prunable.pop(sandbox, None)
            if measured.prunable.files and sandbox not in self._pruned:
                self._prunable[sandbox] = measured.prunable
        self._pruned.discard(sandbox)


def _measure_changed(measured: Measurement | OSError) -> Size:
    return measured.changed if isinstance(measured, Measurement) else Size()
