"""Batches proposals into entries, and reports the outcome of each proposal exactly once."""

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from trimast.model.units import MIB
from trimast.replication.config import ReplicationConfig
from trimast.replication.observer import LogObserver
from trimast.replication.replicated_log import (
    Committed,
    OutcomeListener,
    OutcomeUnknown,
    ProposalOutcome,
    ProposalRefused,
    RefusalCause,
)
from trimast.replication.storage import entry

_LOW_SPACE_BYTES_MAX: Final = 4096
_ENTRY_BYTES_MAX: Final = MIB + entry.COMMAND_OVERHEAD_BYTES


class Proposal(Struct):
    command: bytes
    on_outcome: OutcomeListener
    proposed_s: float
    weight: int = 1
    is_resolved: bool = False


class Proposals:
    """Tracks each proposal as it is queued, packed, logged and committed, or times out."""

    def __init__(
        self, config: ReplicationConfig, *, now_s: Callable[[], float], observer: LogObserver
    ) -> None:
        self._config = config
        self._now_s = now_s
        self._observer = observer
        self._deadline_s = config.proposal_deadline_ms / 1000
        self._refused: deque[tuple[OutcomeListener, RefusalCause]] = deque()
        self._waiting: deque[Proposal] = deque()
        self._packed: deque[list[Proposal]] = deque()
        self._logged: dict[int, list[Proposal]] = {}
        self._by_age: deque[Proposal] = deque()
        self._open_count = 0
        self._open_bytes = 0
        self._low_space_bytes = 0
        self.is_short_of_space = False
        """Whether the disk is nearly full, so that only a few small commands per term pass."""
        self.is_held = False
        """Whether proposals must wait for a leadership transfer."""

    @property
    def has_pending_work(self) -> bool:
        """Whether a proposal can be refused or packed now."""
        return bool(self._refused) or (bool(self._waiting) and self._may_pack)

    @property
    def _may_pack(self) -> bool:
        if self.is_held:
            return False
        inflight = len(self._packed) + len(self._logged)
        return inflight < self._config.inflight_entries_max

    def next_deadline_s(self) -> float:
        while self._by_age and self._by_age[0].is_resolved:
            self._by_age.popleft()
        if not self._by_age:
            return math.inf
        return self._by_age[0].proposed_s + self._deadline_s

    def add(
        self, command: bytes, on_outcome: OutcomeListener, weight: int = 1, *, is_leading: bool
    ) -> None:
        cause = self._refusal(command, is_leading)
        if cause is not None:
            self._refused.append((on_outcome, cause))
            return
        proposal = Proposal(command, on_outcome, self._now_s(), weight)
        self._open_count += 1
        self._open_bytes += len(command)
        self._waiting.append(proposal)
        self._by_age.append(proposal)

    def report_refusals(self) -> None:
        """Report the refusals so far. New refusals wait for the next step."""
        for _ in range(len(self._refused)):
            on_outcome, cause = self._refused.popleft()
            on_outcome(ProposalRefused(cause))

    def expire(self) -> None:
        now_s = self._now_s()
        while self.next_deadline_s() <= now_s:
            self._resolve(self._by_age.popleft(), OutcomeUnknown())

    def abandon_all(self) -> None:
        """Resolve all proposals, because leadership is lost.

        The next leader may still commit a logged proposal, so its outcome is unknown. A proposal
        that waited for a transfer was never in a log, so it is refused.
        """
        held_back: set[int] = set()
        if self.is_held:
            held_back = {id(proposal) for proposal in self._waiting}
        for proposal in list(self._by_age):
            if proposal.is_resolved:
                continue
            if id(proposal) in held_back:
                self._resolve(proposal, ProposalRefused(RefusalCause.NOT_LEADING))
            else:
                self._resolve(proposal, OutcomeUnknown())
        self._low_space_bytes = 0
        self._by_age.clear()
        self._waiting.clear()
        self._packed.clear()
        self._logged.clear()

    def pack(self) -> bytes | None:
        """Return the payload of the next entry, with as many waiting proposals as fit.

        Return None while the maximum number of entries is in flight, so that proposals accumulate.
        """
        if not self._may_pack:
            return None
        batch: list[Proposal] = []
        size_bytes = weight = 0
        while self._waiting:
            proposal = self._waiting[0]
            size_bytes += len(proposal.command) + entry.COMMAND_OVERHEAD_BYTES
            weight += proposal.weight
            is_full = weight > self._config.entry_weight_max or size_bytes > _ENTRY_BYTES_MAX
            if batch and is_full:
                break
            self._waiting.popleft()
            if not proposal.is_resolved:
                batch.append(proposal)
        if not batch:
            return None
        self._packed.append(batch)
        return entry.pack([proposal.command for proposal in batch])

    def logged(self, index: int) -> None:
        """Record that the oldest packed entry is in this replica's log at `index`."""
        if self._packed:
            self._logged[index] = self._packed.popleft()

    def take(self, index: int) -> list[Proposal]:
        return self._logged.pop(index, [])

    def committed(self, proposal: Proposal, index: int, result: object) -> None:
        if proposal.is_resolved:
            return
        self._observer.proposal_committed(self._now_s() - proposal.proposed_s)
        self._resolve(proposal, Committed(index, result))

    def _resolve(self, proposal: Proposal, outcome: ProposalOutcome) -> None:
        proposal.is_resolved = True
        self._open_count -= 1
        self._open_bytes -= len(proposal.command)
        proposal.on_outcome(outcome)

    def _refusal(self, command: bytes, is_leading: bool) -> RefusalCause | None:
        if not is_leading:
            return RefusalCause.NOT_LEADING
        if len(command) > self._config.command_bytes_max:
            return RefusalCause.TOO_LARGE
        if self.is_short_of_space:
            # A new leader cannot work without its first command, which starts its epoch.
            self._low_space_bytes += len(command)
            if self._low_space_bytes > _LOW_SPACE_BYTES_MAX:
                return RefusalCause.DISK_FULL
        if (
            self._open_count >= self._config.pending_proposals_max
            or self._open_bytes + len(command) > self._config.pending_bytes_max
        ):
            return RefusalCause.OVERLOADED
        return None
