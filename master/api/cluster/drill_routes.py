"""The routes through which an operator kills, freezes, stalls or isolates the leader."""

import asyncio
import os
import signal
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import aiohttp
import structlog
from msgspec import Struct

from trimast.auth.access_log import record_refused
from trimast.auth.allowed_users import allowed_uids, name_of
from trimast.auth.connection_owner import ConnectionOwners
from trimast.auth.principal import current_principal
from trimast.master.api.errors import ApiError
from trimast.master.api.router import Call, Count, route
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.cluster.failovers import (
    BeginDiskDrill,
    BeginDrill,
    BeginIsolationDrill,
)
from trimast.master.registry.request_outcomes import RequestOutcome
from trimast.master.registry.versions import validate_supported
from trimast.master.server.health import MasterHealth
from trimast.master.server.leader_changes import LeaderChanges
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.supervision import Supervision
from trimast.model.access import Verb
from trimast.model.identity import is_name
from trimast.model.ids import JobName, MasterId
from trimast.net.client.http_peer import HttpPeer, detail_in
from trimast.net.client.sessions import create_session
from trimast.net.drill import DRILL_PATH, DURATION_BOUNDS_S, RECOVERY_MAX_S, TimedFault
from trimast.replication.node.raft_log import RaftLog

log = structlog.get_logger()

MASTERS_MIN: Final = 3
PROBE_TIMEOUT_S: Final = 2.0
STRIKE_DELAY_S: Final = 0.02
"""The time allowed for sending the response."""
_ANNOUNCEMENTS: Final[Mapping[TimedFault, type[BeginDrill]]] = {
    TimedFault.FREEZE: BeginDrill,
    TimedFault.STALL_DISK: BeginDiskDrill,
    TimedFault.ISOLATE: BeginIsolationDrill,
}


def parse_drill(leader: MasterId, durations_s: Mapping[TimedFault, int], canary: str) -> BeginDrill:
    """Return the announcement of the fault that has a duration, or of a kill. Raises ApiError."""
    if canary and not is_name(canary):
        raise ApiError(400, "canary must be the name of a job")
    faults = [fault for fault, duration_s in durations_s.items() if duration_s]
    if not faults:
        return BeginDrill(leader, 0, JobName(canary))
    if len(faults) > 1:
        raise ApiError(400, f"a drill has one fault: pass only one of {', '.join(faults)}")
    [fault] = faults
    min_s, max_s = DURATION_BOUNDS_S[fault]
    if not min_s <= durations_s[fault] <= max_s:
        raise ApiError(400, f"{fault} must be 0, or from {min_s} to {max_s}")
    return _ANNOUNCEMENTS[fault](leader, durations_s[fault], JobName(canary))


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


class DrillState(Struct, frozen=True):
    """Whether a drill is safe, and the times of the latest failover.

    Attributes:
        cluster: The name of the cluster.
        leader: The id of the leader.
        epoch: The epoch of the leader.
        obstacle: Why this leader cannot be drilled, or "".
        quorum_risk: Why the other masters could lose their quorum, or "".
        failover_epoch: The epoch that began with the latest failover, or 0 if none is known.
        elected_ms: The time from the old leader's last message to the election.
        committed_ms: The time from the old leader's last message to the first commit.
    """

    cluster: str
    leader: str
    epoch: int
    obstacle: str
    quorum_risk: str
    failover_epoch: int
    elected_ms: int
    committed_ms: int


class DrillRoutes(Struct):
    """The routes for drills.

    Attributes:
        local_dir: The directory of a cluster made by `trimast up`, or None for other clusters.
    """

    cluster: str
    leader_check: LeaderCheck
    changes: LeaderChanges
    supervision: Supervision
    raft_log: RaftLog
    health: MasterHealth
    local_dir: Path | None
    _is_busy: bool = False

    @route("GET", DRILL_PATH, Verb.OPERATE)
    async def check_drill(
        self,
        call: Call,
        *,
        freeze_s: Count = 0,
        stall_disk_s: Count = 0,
        isolate_s: Count = 0,
        canary: str = "",
    ) -> DrillState:
        """Report whether a drill is safe now, and the times of the latest failover.

        Args:
            freeze_s: The seconds for which the leader is frozen. Without a duration, it is killed.
            stall_disk_s: The seconds for which the syncs of the leader's log hang.
            isolate_s: The seconds for which the leader is partitioned from the other masters.
            canary: The name of a job. Drills that name another are refused while it runs.
        """
        drill = self._parse(freeze_s, stall_disk_s, isolate_s, canary)
        obstacle = await self._validate(call.leader, drill)
        return self._describe(call.leader, obstacle, await self._validate_masters())

    async def _replay_drill(self, call: Call, _outcome: RequestOutcome) -> DrillState:
        return self._describe(call.leader, None, None)

    @route("POST", DRILL_PATH, Verb.OPERATE, replay=_replay_drill)
    async def begin_drill(
        self,
        call: Call,
        *,
        confirm: str,
        freeze_s: Count = 0,
        stall_disk_s: Count = 0,
        isolate_s: Count = 0,
        canary: str = "",
    ) -> DrillState:
        """Cause a fault of the leader right after the response, unless that is unsafe.

        Args:
            confirm: The name of the cluster.
            freeze_s: The seconds for which the leader is frozen. Without a duration, it is killed.
            stall_disk_s: The seconds for which the syncs of the leader's log hang.
            isolate_s: The seconds for which the leader is partitioned from the other masters.
            canary: The name of a job. Drills that name another are refused while it runs.
        """
        drill = self._parse(freeze_s, stall_disk_s, isolate_s, canary)
        if confirm != self.cluster:
            raise ApiError(400, f"confirm must be the name of this cluster, {self.cluster}")
        if self._is_busy:
            raise _refuse(drill, "another drill is in progress")
        self._is_busy = True
        try:
            await self._begin(call, drill)
        except BaseException:
            self._is_busy = False
            raise
        return self._describe(call.leader, None, None)

    # Only the master that a user connects to can tell the Unix user, so it checks that first. On a
    # follower, `audit` then passes the request on.
    @route("POST", "/v1/leader/kill", Verb.OPERATE, is_local=True)
    async def kill_leader(self, call: Call) -> None:
        """Kill the leader of a cluster made by `trimast up`, and leave it down.

        Only root and the Unix user who runs the master may do this, as with `trimast kill-leader`.
        """
        if self.local_dir is None:
            raise ApiError(409, "this cluster was not made by trimast up; see: trimast drill")
        if not is_owner(call.request.transport):
            owner = name_of(os.geteuid())
            raise ApiError(403, f"only {owner} and root may kill processes of this cluster")
        await call.audit("kill the leading master")
        asyncio.get_running_loop().call_later(STRIKE_DELAY_S, os.kill, os.getpid(), signal.SIGKILL)

    def _parse(self, freeze_s: int, stall_disk_s: int, isolate_s: int, canary: str) -> BeginDrill:
        durations_s = {
            TimedFault.FREEZE: freeze_s,
            TimedFault.STALL_DISK: stall_disk_s,
            TimedFault.ISOLATE: isolate_s,
        }
        return parse_drill(self.leader_check.directory.own_id, durations_s, canary)

    async def _begin(self, call: Call, drill: BeginDrill) -> None:
        error = await self._validate(call.leader, drill) or await self._validate_masters()
        if error is None and not drill.duration_s:
            try:
                await asyncio.to_thread(self.supervision.prepare_kill)
            except OSError as failure:
                error = f"{drill.master_id} would not come back: {failure}"
        if error is not None:
            raise _refuse(drill, error)
        # The commit puts the drill into the audit logs of all masters before anything happens.
        by = current_principal().by
        await call.submit(lambda number: CommandRequested(number, drill, by))
        log.warning("drill_started", action=str(drill), by=by)
        asyncio.get_running_loop().call_later(STRIKE_DELAY_S, self._strike, drill)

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

    async def _validate(self, leader: ActiveLeader, drill: BeginDrill) -> str | None:
        """Return why this master cannot be drilled now, or None."""
        last = self.changes.drill
        if last is not None and last.canary != drill.canary:
            # A client that was killed leaves its canary behind, so the claim also expires.
            job = leader.state.registry.jobs.records.get(last.canary)
            is_recent = leader.clock_ms() - self.changes.drill_at_ms < RECOVERY_MAX_S * 1000
            if is_recent and job is not None and job.ended_at_ms is None and not job.cancelled:
                return f"another drill is in progress, with the canary job {last.canary}"
        if isinstance(drill, BeginDiskDrill | BeginIsolationDrill):
            return validate_supported(drill, self.raft_log.membership().command_versions)
        if drill.duration_s:
            return self.supervision.validate_freeze()
        return await asyncio.to_thread(self.supervision.validate_kill)

    async def _validate_masters(self) -> str | None:
        # A master whose disk has just begun to stall still looks healthy.
        clock_ms = self.leader_check.leadership.registry_log.clock.read()
        if (drill := self.changes.find_active_drill(clock_ms)) is not None:
            return f"the fault of the last drill has not ended yet ({drill})"
        directory = self.leader_check.directory
        replicated_log = self.leader_check.replicated_log
        followers = [member for member in self.health.members() if member.id != directory.own_id]
        # Only a follower itself knows whether it has the files of jobs.
        async with create_session(timeout=aiohttp.ClientTimeout(PROBE_TIMEOUT_S)) as session:
            peers = [directory.master_at(follower.http) for follower in followers]
            results = await asyncio.gather(*(_probe(session, peer) for peer in peers))
        errors = {
            follower.id: follower.error or result
            for follower, result in zip(followers, results, strict=True)
        }
        return validate_quorum(errors, is_changing=bool(replicated_log.membership().learners))

    def _describe(self, leader: ActiveLeader, obstacle: str | None, risk: str | None) -> DrillState:
        failover = self.changes.failover
        return DrillState(
            cluster=self.cluster,
            leader=self.leader_check.directory.own_id,
            epoch=leader.state.epoch,
            obstacle=obstacle or "",
            quorum_risk=risk or "",
            failover_epoch=failover.epoch if failover else 0,
            elected_ms=failover.elected_ms if failover else 0,
            committed_ms=failover.committed_ms if failover else 0,
        )


def _refuse(drill: BeginDrill, error: str) -> ApiError:
    record_refused(str(drill), error)
    return ApiError(409, error)


def is_owner(transport: asyncio.BaseTransport | None) -> bool:
    if transport is None:
        return False
    peer = transport.get_extra_info("peername")
    if peer is None:
        return False
    uid = ConnectionOwners().uid(peer[:2], transport.get_extra_info("sockname")[:2])
    return uid in allowed_uids(())


async def _probe(session: aiohttp.ClientSession, master: HttpPeer) -> str | None:
    """Return why a master is not ready, or None."""
    try:
        async with session.get(master.url("/ready"), **master.options) as response:
            if response.status == 200:
                return None
            return detail_in(await response.read())
    except aiohttp.ClientError, TimeoutError:
        return f"it does not respond at {master}"
