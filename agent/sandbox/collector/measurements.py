"""Keeps the sizes and footprints of finished sandboxes up to date."""

import asyncio
import heapq
import math
from collections.abc import Callable, Iterable
from typing import Final

import structlog

from trimast.agent.sandbox.collector.audits import AuditSchedule
from trimast.agent.sandbox.collector.capacity import UsualCapacity
from trimast.agent.sandbox.collector.ledger import TreeKind, TreeSize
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

    Args:
        measure_missing: Returns how far the capacity is below the usual one right now.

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
        measure_missing: Callable[[], Size],
    ) -> None:
        self._measure_missing = measure_missing
        self._sandboxes = sandboxes
        self._finished = finished
        self._shared = shared
        self._capacity = capacity
        self._now_ms = now_ms
        read_recent_s = capacity.ledger.read_began_s
        self._walks = WalkQueue(
            "measure", grid, self._record_sizes, self._find_counted_s, read_recent_s
        )
        self._audit_walks = WalkQueue(
            "audit", grid, self._record_corrections, self._find_counted_s, read_recent_s
        )
        self._prunable: dict[SandboxRecord, Size] = {}
        """The sandboxes with input or scratch, and the size of that."""
        self._pruned: set[SandboxRecord] = set()
        """The sandboxes whose remaining scratch cannot be deleted, until they are measured."""
        self.audits: Final = AuditSchedule(
            finished.group_of, lambda: capacity.begin_audit(now_ms()), self._finish_audit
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

    def remove(self, sandbox: SandboxRecord, *, is_audited: bool) -> None:
        """Take a sandbox out of the accounts, before it is deleted.

        Args:
            is_audited: Whether it has just been passed to `audit`.
        """
        freed = Size()
        if is_audited and sandbox not in self._audit_walks.sandboxes:
            freed = sandbox.size.minus(self._shared.measure_shared(identify_tree(sandbox)))
        else:
            self._distrust(sandbox, sandbox.size)
        self._capacity.ledger.record_deletion(str(sandbox.path), freed)
        self._capacity.end_assumption(str(sandbox.path), unchanged=Size())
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

    def schedule_audit_if_changed(self) -> None:
        """Have all sandboxes measured again if the accounts suggest that one has changed."""
        # A file also seems to be shared with another program if its partner's footprint is old.
        foreign = Size(self._shared.measure_foreign())
        self.audits.record_capacity(self._capacity.size.plus(foreign))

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

    def describe_tree(self, sandbox: SandboxRecord) -> TreeSize:
        """Return the size with which a released sandbox counts in the capacity."""
        size = sandbox.size
        if assumption := self._capacity.assumptions.get(str(sandbox.path)):
            size = size.plus(assumption.size)
        footprint = self._shared.find_footprint(identify_tree(sandbox))
        return TreeSize(size, footprint.shared_size, is_outdated=True)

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
            self._distrust(sandbox, chosen[sandbox])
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

    def _distrust(self, sandbox: SandboxRecord, part: Size) -> None:
        """Allow that a task has already deleted a part that no audit will see again."""
        # Deleting a clone raises no capacity. Blocks that other trees have reused are no clones.
        shared = self._shared.find_footprint(identify_tree(sandbox)).shared_size
        self._capacity.distrust(part.minus(shared))

    def _finish_audit(self) -> None:
        self._capacity.finish_audit(skipped=sum_sizes(self._finished.unmeasured.sizes.values()))

    def _find_counted_s(self, sandbox: SandboxRecord) -> float | None:
        """Return the Unix time since which a sandbox has counted with its present size."""
        assumption = self._capacity.assumptions.get(str(sandbox.path))
        return sandbox.measured_s or (assumption.made_s if assumption else None)

    def _record_corrections(self, results: Results) -> None:
        """Record the results of an audit. No user is blamed for a change."""
        self._finished.shortage.exempt(results)
        self._record_sizes(results)

    def _measure_held(self) -> Size:
        return self._finished.size.plus(self._shared.measure_excess(), -1)

    def _record_sizes(self, results: Results) -> None:
        repeated = {sandbox: result for sandbox, result in results.items() if sandbox.measured_s}
        for sandbox, measured in results.items():
            if sandbox not in repeated:
                self._correct_size(sandbox, measured)
        if repeated:
            self._record_repeated(repeated)

    def _record_repeated(self, results: Results) -> None:
        """Replace earlier sizes, so that no other program is blamed for files that were missing."""
        held_before = self._measure_held()
        for sandbox, measured in results.items():
            self._correct_size(sandbox, measured)
        held = self._measure_held()
        vanished = held_before.minus(held)
        changed = sum_sizes(map(_measure_changed, results.values()))
        if any(changed):
            # Deleted files may have been written again. Unlike a new hard link, that takes space.
            replaced = held_before.plus(changed).minus(held).at_most(self._measure_missing())
            vanished = vanished.at_least(replaced)
        self._capacity.record_vanished(vanished)
        self.schedule_audit_if_changed()

    def _correct_size(self, sandbox: SandboxRecord, measured: Measurement | OSError) -> None:
        """Record a size, and correct the readings that have used an estimate."""
        tree = str(sandbox.path)
        unchanged = Size()
        if isinstance(measured, Measurement):
            unchanged = measured.total.minus(measured.changed)
            kind = TreeKind.NEW_SANDBOX if self._is_new(sandbox, measured) else TreeKind.OLD_SANDBOX
            earlier = self._find_earlier_size(sandbox, measured)
            self._capacity.ledger.record_walk(
                tree,
                measured.total,
                measured.footprint,
                measured.recent,
                default=earlier,
                kind=kind,
            )
            self._capacity.external.record_own(measured.own_links)
        self._capacity.end_assumption(tree, unchanged)
        self._record_size(sandbox, measured)

    def _is_new(self, sandbox: SandboxRecord, measured: Measurement) -> bool:
        """Return whether neither this process nor the last snapshot knows a sandbox's files."""
        if sandbox.measured_s:
            return False
        period = self._capacity.ledger.period
        if not sandbox.is_recovered or not self._capacity.external.is_restored or period is None:
            return True
        return any(measured.recent.created) and str(sandbox.path) not in period.trees

    def _find_earlier_size(self, sandbox: SandboxRecord, measured: Measurement) -> TreeSize:
        if sandbox.measured_s:
            return self.describe_tree(sandbox)
        if sandbox.is_recovered:  # Its size was not saved, so only new files are evidence.
            return TreeSize(measured.total.minus(measured.recent.created))
        return TreeSize()

    def _record_size(self, sandbox: SandboxRecord, measured: Measurement | OSError) -> None:
        self._finished.unmeasured.discard(sandbox)
        self._sandboxes.mark_measured(sandbox, estimate=Size())
        if isinstance(measured, TreeTooLarge):
            self.unmeasurable.add(sandbox)
            # No audit could tell whether the files of an earlier size still exist.
            self._finished.resize(sandbox, Size(0, 1))
            self._shared.put(identify_tree(sandbox), NO_FOOTPRINT)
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
