"""The routes through which an operator kills, freezes, stalls or isolates the leader."""

import asyncio
import json
import os
import signal
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct

from trimast.auth.access_log import record_refused
from trimast.auth.allowed_users import allowed_uids, name_of
from trimast.auth.connection_owner import ConnectionOwners
from trimast.auth.principal import current_principal
from trimast.master.api.errors import ApiError
from trimast.master.api.jobs.parser import parse_job
from trimast.master.api.router import Body, Call, Count, route
from trimast.master.drills.faults import ANNOUNCEMENTS, STRIKE_DELAY_S
from trimast.master.drills.runner import DrillRunner, name_canary
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.cluster.drill_records import DrillPlan
from trimast.master.registry.cluster.drills import AcknowledgeDrill, StartDrill
from trimast.master.registry.cluster.failovers import BeginDrill
from trimast.master.registry.command import Command
from trimast.master.registry.request_outcomes import RequestOutcome
from trimast.master.server.leadership import ActiveLeader
from trimast.master.views.cluster.drills import drill_row, summarize_drills
from trimast.model.access import Verb
from trimast.model.canary import describe_canary
from trimast.model.drills import (
    DRILLS_PATH,
    DURATIONS_S,
    TASKS_DEFAULT,
    TASKS_MAX,
    DrillKind,
    DrillRow,
    DrillSummary,
    parse_drill_schedule,
)
from trimast.model.identity import is_name
from trimast.model.ids import JobName, MasterId
from trimast.model.policy import ClusterPolicy
from trimast.net.drill import DRILL_PATH, DURATION_BOUNDS_S, KINDS, TimedFault
from trimast.process.clock import wall_ms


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
    return ANNOUNCEMENTS[KINDS[fault]](leader, durations_s[fault], JobName(canary))


class DrillRequest(Body, frozen=True):
    """A drill to start.

    Attributes:
        confirm: The name of the cluster.
        kind: The fault of the leader.
        seconds: The duration of a fault other than a kill. Each kind has a default.
        tasks: The number of instances of each canary job.
        role: The role of the canary jobs; by default, that of your jobs.
    """

    confirm: str
    kind: DrillKind = DrillKind.KILL
    seconds: int | None = None
    tasks: Annotated[int, Meta(ge=1, le=TASKS_MAX)] = TASKS_DEFAULT
    role: Annotated[str, Meta(max_length=256)] = ""


class DrillListing(Struct, frozen=True):
    """The latest drills.

    Attributes:
        drills: Up to 50 drills, newest first.
        summary: The last proof, and the state of the schedule.
    """

    drills: list[DrillRow]
    summary: DrillSummary


def plan_drill(request: DrillRequest, role: str) -> DrillPlan:
    """Return the plan for a request, or raise ApiError."""
    duration_s = DURATIONS_S[request.kind] if request.seconds is None else request.seconds
    bounds_s = {KINDS[fault]: bounds for fault, bounds in DURATION_BOUNDS_S.items()}
    min_s, max_s = bounds_s.get(request.kind, (0, 0))
    if not min_s <= duration_s <= max_s:
        raise ApiError(400, f"seconds: must be from {min_s} to {max_s} for {request.kind}")
    plan = DrillPlan(request.kind, duration_s, name_canary(), request.tasks, role)
    fields = describe_canary(plan.canary, "true", count=plan.tasks, role=role, time_limit_s=1)
    try:
        parse_job(json.dumps(fields))
    except ValueError as error:
        raise ApiError(400, str(error)) from None
    return plan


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
    runner: DrillRunner
    policy: Callable[[], ClusterPolicy]
    local_dir: Path | None

    @route("GET", DRILLS_PATH, Verb.VIEW)
    async def list_drills(self, call: Call) -> DrillListing:
        """List the latest drills."""
        registry = call.registry
        schedule = parse_drill_schedule(self.policy().drill_schedule)
        rows = [drill_row(registry, record) for record in reversed(registry.drills.records)]
        return DrillListing(rows, summarize_drills(registry, schedule, wall_ms()))

    async def _replay_start(self, call: Call, _outcome: RequestOutcome) -> DrillRow:
        return _find_row(call, call.outcome_index)

    @route("POST", DRILLS_PATH, Verb.OPERATE, replay=_replay_start)
    async def start_drill(self, call: Call, body: DrillRequest) -> DrillRow:
        """Start a drill unless that is unsafe. The masters run canary jobs, and judge them."""
        self._check_confirmation(body.confirm)
        principal = current_principal()
        role = body.role
        if not role and principal.grant is not None:
            role = principal.grant.default_role(principal.name)
        plan = plan_drill(body, role)
        command = StartDrill(plan)
        if error := await self.runner.validate(call.leader, plan):
            raise _refuse(command, error)
        return _find_row(call, (await call.commit(command)).index)

    @route("POST", DRILLS_PATH + "/acknowledge", Verb.OPERATE)
    async def acknowledge_drill(self, call: Call) -> None:
        """Confirm that you have seen a failed drill, which resumes the schedule."""
        await call.commit(AcknowledgeDrill())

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
        obstacle = await self.runner.faults.validate_fault(call.leader, drill)
        return self._describe(call.leader, obstacle, await self.runner.faults.validate_masters())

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

        Unlike `POST /v1/drills`, this runs no canary jobs, and records no verdict.

        Args:
            confirm: The name of the cluster.
            freeze_s: The seconds for which the leader is frozen. Without a duration, it is killed.
            stall_disk_s: The seconds for which the syncs of the leader's log hang.
            isolate_s: The seconds for which the leader is partitioned from the other masters.
            canary: The name of a job. Drills that name another are refused while it runs.
        """
        drill = self._parse(freeze_s, stall_disk_s, isolate_s, canary)
        self._check_confirmation(confirm)
        by = current_principal().by
        announce = partial(call.submit, lambda number: CommandRequested(number, drill, by))
        if error := await self.runner.faults.cause(call.leader, drill, announce):
            raise _refuse(drill, error)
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
        return parse_drill(self.runner.faults.leader_check.directory.own_id, durations_s, canary)

    def _check_confirmation(self, confirm: str) -> None:
        if confirm != self.cluster:
            raise ApiError(400, f"confirm must be the name of this cluster, {self.cluster}")

    def _describe(self, leader: ActiveLeader, obstacle: str | None, risk: str | None) -> DrillState:
        failover = self.runner.faults.changes.failover
        return DrillState(
            cluster=self.cluster,
            leader=self.runner.faults.leader_check.directory.own_id,
            epoch=leader.state.epoch,
            obstacle=obstacle or "",
            quorum_risk=risk or "",
            failover_epoch=failover.epoch if failover else 0,
            elected_ms=failover.elected_ms if failover else 0,
            committed_ms=failover.committed_ms if failover else 0,
        )


def _find_row(call: Call, index: int) -> DrillRow:
    for record in call.registry.drills.records:
        if record.index == index:
            return drill_row(call.registry, record)
    raise ApiError(404, "the masters no longer know this drill; see: trimast drill list")


def _refuse(drill: Command, error: str) -> ApiError:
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
