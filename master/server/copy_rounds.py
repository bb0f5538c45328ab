"""Lets the members of a gang wait for each other while they copy their running directories.

See `RoundStep`. A single instance is a gang of one. A round exists only in the memory of one
leader. Its successor declares the unrecorded copies obsolete, and so their agents begin again.
"""

import asyncio
from contextlib import suppress
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.leader.events import RoundCompleted
from trimast.master.leader.results.checkpoints import count_round_members, is_in_transit
from trimast.master.registry.checkpoints.rounds import MemberCopy, RecordCopyRound
from trimast.master.server.leadership import ActiveLeader
from trimast.model.ids import JOBS, AgentId, JobName, TaskKey
from trimast.model.jobs.checkpoints import (
    ROUND_WAIT_S,
    CheckpointId,
    RoundReport,
    RoundStep,
    copy_fence,
)
from trimast.model.jobs.info import task_id_of

SWEPT_MAX: Final = 2

_Team = tuple[JobName, int, int | None]
"""The job, the attempt, and the number of the instance unless it is of a gang."""


class _Barrier(Struct):
    """A step at which members wait. All give up together, so that they return together."""

    due_s: float = field(default_factory=lambda: asyncio.get_running_loop().time() + ROUND_WAIT_S)
    arrived: set[int] = field(default_factory=set)
    passed: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def is_open(self) -> bool:
        return not self.passed.is_set() and asyncio.get_running_loop().time() < self.due_s

    async def wait(self) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self.due_s):
                await self.passed.wait()
        return self.passed.is_set()


class _Round(Struct):
    """A round. It has its time once all members are ready."""

    first: CheckpointId
    size: int
    ready: _Barrier = field(default_factory=_Barrier)
    has_changes: bool = False
    round_ms: int = 0
    listed: _Barrier | None = None
    copies: dict[int, MemberCopy] = field(default_factory=dict)
    is_hurried: bool = False


class CopyRounds:
    """The rounds of one leader."""

    def __init__(self, leader: ActiveLeader) -> None:
        self.leader: Final = leader
        self._gathering: dict[_Team, _Round] = {}
        self._begun: dict[_Team, _Round] = {}
        """The latest round of each team, until its attempt ends."""

    def is_pending(self, copy_id: CheckpointId) -> bool:
        """Return whether a copy may still be recorded, so that its agent must keep it."""
        latest = self._begun.get(self._team_of(copy_id))
        if latest is None or copy_fence(latest.round_ms) != copy_id.fence:
            return False
        return self._runs(latest)

    async def join(self, agent_id: AgentId, report: RoundReport) -> int:
        """Return the time of the round if the member may go on, and otherwise 0."""
        size = count_round_members(self.leader.state.registry, agent_id, report.id)
        if not size:
            return 0
        team = self._team_of(report.id)
        if report.step is RoundStep.READY:
            return await self._gather(team, size, report)
        current = self._begun.get(team)
        if current is None or current.listed is None or current.round_ms != report.round_ms:
            return 0
        if report.step is RoundStep.COPIED:
            self._add_copy(current, agent_id, report)
            return current.round_ms
        current.listed.arrived.add(report.id.number)
        if len(current.listed.arrived) == current.size:
            current.listed.passed.set()
        return current.round_ms if await current.listed.wait() else 0

    async def _gather(self, team: _Team, size: int, report: RoundReport) -> int:
        if is_in_transit(self.leader.state.transfers, report.id):
            return 0
        new = self._gathering.get(team)
        if new is None or not new.ready.is_open:
            new = self._gathering[team] = _Round(report.id, size)
        new.ready.arrived.add(report.id.number)
        new.has_changes |= report.has_changes
        if new.has_changes and len(new.ready.arrived) == new.size:
            self._begin(team, new)
        try:
            await new.ready.wait()
        finally:
            if self._gathering.get(team) is new:
                del self._gathering[team]
        return new.round_ms

    def _begin(self, team: _Team, new: _Round) -> None:
        for _ in range(min(SWEPT_MAX, len(self._begun))):
            oldest_team = next(iter(self._begun))
            oldest = self._begun.pop(oldest_team)
            if self._runs(oldest):
                self._begun[oldest_team] = oldest
        former = self._begun.get(team)
        new.round_ms = max(self.leader.clock_ms(), 1 if former is None else former.round_ms + 1)
        new.listed = _Barrier()
        self._begun[team] = new
        new.ready.passed.set()

    def _add_copy(self, current: _Round, agent_id: AgentId, report: RoundReport) -> None:
        if report.copy is None or report.id.number in current.copies:
            return
        copy = replace(report.copy, is_stored=False, error="")
        current.copies[report.id.number] = MemberCopy(report.id, agent_id, copy)
        current.is_hurried |= not report.is_quiet
        if len(current.copies) == current.size:
            members = tuple(current.copies.values())
            command = RecordCopyRound(current.round_ms, members, current.is_hurried)
            self.leader.submit(RoundCompleted(command))

    def _team_of(self, member: CheckpointId) -> _Team:
        job = self.leader.state.registry.jobs.records.get(member.job)
        is_gang = job is not None and job.info.policy.is_gang
        return member.job, member.attempt, None if is_gang else member.number

    def _runs(self, known: _Round) -> bool:
        task_id = task_id_of(known.first.job, known.first.number, known.first.attempt)
        return TaskKey(JOBS, task_id) in self.leader.state.registry.tasks
