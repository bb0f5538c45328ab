"""Serves `/drill`, through which an operator kills or freezes the leader."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import aiohttp
import structlog
from aiohttp import web

from master.api.router import redirect_to_leader
from master.leader.events import CommandRequested
from master.registry.failovers import BeginDrill
from master.server.health import MasterHealth
from master.server.leader_changes import LeaderChanges
from master.server.leader_check import LeaderCheck
from master.server.leadership import ActiveLeader
from master.server.operator_requests import LeadershipLost, OperatorRequests
from master.server.supervision import Supervision
from trimast.auth.access_log import record_refused
from trimast.auth.principal import current_principal
from trimast.model.drill import DRILL_PATH, FREEZE_MAX_S, FREEZE_MIN_S, RECOVERY_MAX_S
from trimast.model.identity import is_name
from trimast.model.ids import JobName
from trimast.model.refusal import Refused
from trimast.net.http_peer import HttpPeer, detail_in
from trimast.net.http_server import json_error
from trimast.process.clock import wall_ms

log = structlog.get_logger()

MASTERS_MIN: Final = 3
PROBE_TIMEOUT_S: Final = 2.0
STRIKE_DELAY_S: Final = 0.02
"""The time allowed for sending the response."""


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
    return "the set of masters is changing; see: trimast master list" if is_changing else None


@dataclass(slots=True)
class DrillRoutes:
    """`GET /drill` reports whether a drill is safe, and `POST /drill` performs one."""

    cluster: str
    leader_check: LeaderCheck
    operator_requests: OperatorRequests
    changes: LeaderChanges
    supervision: Supervision
    health: MasterHealth
    _is_busy: bool = False

    def mount(self, app: web.Application) -> None:
        app.router.add_get(DRILL_PATH, self._handle)
        app.router.add_post(DRILL_PATH, self._handle)

    async def _handle(self, request: web.Request) -> web.Response:
        try:
            drill = self._parse(request.query)
        except ValueError as error:
            return json_error(400, str(error))
        leader = self.leader_check.leadership.leader
        if leader is None or not await self.leader_check.is_confirmed():
            return redirect_to_leader(self.leader_check, request)
        if request.method != "POST":
            obstacle, risk = await self._validate(leader, drill), await self._validate_masters()
            return web.json_response(self._describe(leader, obstacle, risk))
        if request.query.get("confirm") != self.cluster:
            return json_error(400, f"confirm must be the name of this cluster, {self.cluster}")
        if self._is_busy:
            return _refuse(drill, "another drill is in progress")
        self._is_busy = True
        is_begun = False
        try:
            response = await self._begin(leader, drill)
            is_begun = response.status == 200
            return response
        except LeadershipLost as lost:
            return json_error(503, str(lost))
        finally:
            self._is_busy = is_begun

    def _parse(self, query: Mapping[str, str]) -> BeginDrill:
        """Return the requested drill, or raise ValueError."""
        seconds, canary = query.get("freeze_s", "0"), query.get("canary", "")
        if seconds not in map(str, (0, *range(FREEZE_MIN_S, FREEZE_MAX_S + 1))):
            raise ValueError(f"freeze_s must be an integer from {FREEZE_MIN_S} to {FREEZE_MAX_S}")
        if canary and not is_name(canary):
            raise ValueError("canary must be the name of a job")
        return BeginDrill(self.leader_check.directory.own_id, int(seconds), JobName(canary))

    async def _begin(self, leader: ActiveLeader, drill: BeginDrill) -> web.Response:
        error = await self._validate(leader, drill) or await self._validate_masters()
        if error is None and not drill.freeze_s:
            try:
                await asyncio.to_thread(self.supervision.prepare_kill)
            except OSError as failure:
                error = f"{drill.master_id} would not come back: {failure}"
        if error is not None:
            return _refuse(drill, error)
        # The commit puts the drill into the audit logs of all masters before anything happens.
        by = current_principal().by
        response = await self.operator_requests.execute(
            leader, lambda number: CommandRequested(number, drill, by)
        )
        if isinstance(response.outcome, Refused):
            return _refuse(drill, response.outcome.detail)
        log.warning("drill_started", action=str(drill), by=by)
        asyncio.get_running_loop().call_later(STRIKE_DELAY_S, self._strike, drill)
        return web.json_response(self._describe(leader, None, None))

    def _strike(self, drill: BeginDrill) -> None:
        try:
            if drill.freeze_s:
                self.supervision.freeze(drill.freeze_s)
            else:
                self.supervision.kill()
        except OSError as error:
            log.error("drill_failed", error=str(error))
        self._is_busy = False

    async def _validate(self, leader: ActiveLeader, drill: BeginDrill) -> str | None:
        """Return why this master cannot be drilled now, or None."""
        last = self.changes.drill
        if last is not None and last.canary != drill.canary:
            # A client that was killed leaves its canary behind, so the claim also expires.
            job = leader.state.registry.jobs.records.get(last.canary)
            is_recent = wall_ms() - self.changes.drill_at_ms < RECOVERY_MAX_S * 1000
            if is_recent and job is not None and job.ended_at_ms is None and not job.cancelled:
                return f"another drill is in progress, with the canary job {last.canary}"
        if drill.freeze_s:
            return self.supervision.validate_freeze()
        return await asyncio.to_thread(self.supervision.validate_kill)

    async def _validate_masters(self) -> str | None:
        directory, replicated_log = self.leader_check.directory, self.leader_check.replicated_log
        followers = [each for each in self.health.members() if each.id != directory.own_id]
        # Only a follower itself knows whether it has the files of jobs.
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(PROBE_TIMEOUT_S)) as session:
            peers = [directory.master_at(each.http) for each in followers]
            results = await asyncio.gather(*(_probe(session, peer) for peer in peers))
        errors = {
            each.id: each.error or result for each, result in zip(followers, results, strict=True)
        }
        return validate_quorum(errors, is_changing=bool(replicated_log.membership().learners))

    def _describe(
        self, leader: ActiveLeader, obstacle: str | None, risk: str | None
    ) -> dict[str, Any]:
        failover = self.changes.failover
        return {
            "cluster": self.cluster,
            "leader": self.leader_check.directory.own_id,
            "epoch": leader.state.epoch,
            "obstacle": obstacle or "",
            "quorum_risk": risk or "",
            "failover_epoch": failover.epoch if failover else 0,
            "elected_ms": failover.elected_ms if failover else 0,
            "committed_ms": failover.committed_ms if failover else 0,
        }


def _refuse(drill: BeginDrill, error: str) -> web.Response:
    record_refused(str(drill), error)
    return json_error(409, error)


async def _probe(session: aiohttp.ClientSession, master: HttpPeer) -> str | None:
    """Return why a master is not ready, or None."""
    try:
        async with session.get(master.url("/ready"), **master.options) as response:
            return None if response.status == 200 else detail_in(await response.read())
    except (aiohttp.ClientError, TimeoutError):
        return f"it does not respond at {master}"
