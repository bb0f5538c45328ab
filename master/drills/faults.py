"""Decides whether this master may suffer a fault as the leader, and causes it."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import aiohttp
import structlog
from msgspec import Struct

from trimast.master.registry.cluster.failovers import (
    BeginDiskDrill,
    BeginDrill,
    BeginIsolationDrill,
)
from trimast.master.registry.versions import validate_supported
from trimast.master.server.health import MasterHealth
from trimast.master.server.leader_changes import LeaderChanges
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.supervision import Supervision
from trimast.model.drills import DrillKind
from trimast.model.version import VERSION
from trimast.net.client.http_peer import HttpPeer, detail_in
from trimast.net.client.sessions import create_session
from trimast.net.drill import RECOVERY_MAX_S
from trimast.replication.node.raft_log import RaftLog

log = structlog.get_logger()

MASTERS_MIN: Final = 3
PROBE_TIMEOUT_S: Final = 2.0
STRIKE_DELAY_S: Final = 0.02
"""The time allowed for sending a response."""
ANNOUNCEMENTS: Final[Mapping[DrillKind, type[BeginDrill]]] = {
    DrillKind.KILL: BeginDrill,
    DrillKind.FREEZE: BeginDrill,
    DrillKind.STALL_DISK: BeginDiskDrill,
    DrillKind.ISOLATE: BeginIsolationDrill,
}


def validate_quorum(errors: Mapping[str, str | None], *, is_changing: bool) -> str | None:
    """Return why the loss of the leader could cost the quorum, or None.

    Args:
        errors: Why each follower is unhealthy, or None if it is healthy.
    """
    if len(errors) + 1 < MASTERS_MIN:
        return f"a drill needs at least {MASTERS_MIN} masters; there are {len(errors) + 1}"
    for name, error in errors.items():
        if error is not None:
            return f"{name} is not ready: {error}; see: trimast status"
    if is_changing:
        return "the set of masters is changing; see: trimast master list"
    return None


class LeaderFaults(Struct):
    """The faults of this master."""

    leader_check: LeaderCheck
    changes: LeaderChanges
    supervision: Supervision
    raft_log: RaftLog
    health: MasterHealth
    _is_busy: bool = False

    async def cause(
        self, leader: ActiveLeader, drill: BeginDrill, announce: Callable[[], Awaitable[object]]
    ) -> str | None:
        """Cause a fault in a moment, or return why that is unsafe.

        Args:
            announce: Commits the drill, which puts it into the audit logs before anything happens.
        """
        if self._is_busy:
            return "another drill is in progress"
        self._is_busy = True
        try:
            error = await self.validate_fault(leader, drill) or await self.validate_masters()
            error = error or await self._prepare(drill)
            if error is None:
                await announce()
        except BaseException:
            self._is_busy = False
            raise
        if error is None:
            log.warning("drill_started", action=str(drill))
            asyncio.get_running_loop().call_later(STRIKE_DELAY_S, self._strike, drill)
        else:
            self._is_busy = False
        return error

    async def _prepare(self, drill: BeginDrill) -> str | None:
        if not drill.duration_s:
            try:
                await asyncio.to_thread(self.supervision.prepare_kill)
            except OSError as failure:
                return f"{drill.master_id} would not come back: {failure}"
        return None

    def _strike(self, drill: BeginDrill) -> None:
        try:
            if isinstance(drill, BeginDiskDrill):
                self.raft_log.stall_disk(drill.duration_s)
            elif isinstance(drill, BeginIsolationDrill):
                self.raft_log.isolate(drill.duration_s)
            elif drill.duration_s:
                self.supervision.freeze(drill.duration_s)
            else:
                self.supervision.kill()
        except OSError as error:
            log.error("drill_failed", error=str(error))
        self._is_busy = False

    async def validate_fault(self, leader: ActiveLeader, drill: BeginDrill) -> str | None:
        """Return why this master cannot be drilled now, or None."""
        registry = leader.state.registry
        running = registry.drills.open
        if running is not None and running.plan.canary != drill.canary:
            return f"another drill is in progress, with the canary job {running.plan.canary}"
        last = self.changes.drill
        # The registry does not know the drills whose clients run their own canaries.
        is_recorded = last is not None and any(
            record.plan.canary == last.canary for record in registry.drills.records
        )
        if last is not None and last.canary != drill.canary and not is_recorded:
            # A client that was killed leaves its canary behind, so the claim also expires.
            job = registry.jobs.records.get(last.canary)
            is_recent = leader.clock_ms() - self.changes.drill_at_ms < RECOVERY_MAX_S * 1000
            if is_recent and job is not None and job.ended_at_ms is None and not job.cancelled:
                return f"another drill is in progress, with the canary job {last.canary}"
        if isinstance(drill, BeginDiskDrill | BeginIsolationDrill):
            return validate_supported(drill, self.raft_log.membership().command_versions)
        if drill.duration_s:
            return self.supervision.validate_freeze()
        return await asyncio.to_thread(self.supervision.validate_kill)

    async def validate_masters(self) -> str | None:
        """Return why the other masters could lose their quorum without this one, or None."""
        # A master whose disk has just begun to stall still looks healthy.
        clock_ms = self.leader_check.leadership.registry_log.clock.read()
        if (drill := self.changes.find_active_drill(clock_ms)) is not None:
            return f"the fault of the last drill has not ended yet ({drill})"
        # The leader's view still counts a machine whose power was cut a moment ago.
        results = await self._probe_followers(_probe_readiness)
        own_id = self.leader_check.directory.own_id
        errors = {
            member.id: member.error or results.get(member.id, "it has just joined")
            for member in self.health.members()
            if member.id != own_id
        }
        membership = self.raft_log.membership()
        is_changing = bool(membership.learners) or membership.is_changing
        return validate_quorum(errors, is_changing=is_changing)

    async def validate_versions(self) -> str | None:
        """Return which master runs another release than this one, or None."""
        for name, error in (await self._probe_followers(_probe_version)).items():
            if error is not None:
                return f"{name} is not ready: {error}; see: trimast status"
        return None

    async def _probe_followers(
        self, probe: Callable[[aiohttp.ClientSession, HttpPeer], Awaitable[str | None]]
    ) -> dict[str, str | None]:
        directory = self.leader_check.directory
        followers = [member for member in self.health.members() if member.id != directory.own_id]

        async def ask(session: aiohttp.ClientSession, master: HttpPeer) -> str | None:
            try:
                return await probe(session, master)
            except aiohttp.ClientError, OSError, ValueError:
                return f"it does not respond at {master}"

        async with create_session(timeout=aiohttp.ClientTimeout(PROBE_TIMEOUT_S)) as session:
            peers = [directory.master_at(follower.http) for follower in followers]
            results = await asyncio.gather(*(ask(session, peer) for peer in peers))
        return {follower.id: result for follower, result in zip(followers, results, strict=True)}


async def _probe_readiness(session: aiohttp.ClientSession, master: HttpPeer) -> str | None:
    async with session.get(master.url("/ready"), **master.options) as response:
        if response.status == 200:
            return None
        return detail_in(await response.read())


async def _probe_version(session: aiohttp.ClientSession, master: HttpPeer) -> str | None:
    async with session.get(master.url("/health"), **master.options) as response:
        version = json.loads(await response.read()).get("version")
    if version == VERSION:
        return None
    return f"it runs version {version}, and the leader {VERSION}"
