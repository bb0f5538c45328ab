"""Records in the replicated log each failover that makes this master the leader."""

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.events import CommandRequested
from trimast.master.registry.cluster.failovers import Reconnections, RecordFailover
from trimast.master.registry.command import Command
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.state import RegistryState
from trimast.master.server.election_causes import explain_election
from trimast.master.server.leadership import Leadership
from trimast.master.views.cluster.takeover import Takeover
from trimast.model.ids import MasterId
from trimast.model.task_lifecycle import TaskState
from trimast.process.clock import monotonic_ms, wall_ms
from trimast.replication.replicated_log import LogStatus

log = structlog.get_logger()

REPORT_AFTER_S: Final = (0.1, 0.2, 0.7, 2, 7, 20, 30)
"""The delays between reports about one failover.

They add up to the default time that clients have to reconnect.
"""
_RUNNING: Final = (TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING)


class FailoverRecorder:
    """A recorder of failovers.

    Args:
        log_status: Returns the status of the log, with the times and the cause of the election.
    """

    def __init__(
        self,
        leadership: Leadership,
        registry: RegistryState,
        log_status: Callable[[], LogStatus],
    ) -> None:
        self._leadership = leadership
        self._registry = registry
        self._log_status = log_status
        self._known_leader = registry.leader_id
        self._takeover: Takeover | None = None
        self._reported: RecordFailover | None = None
        self._heartbeat_ms = 0
        self._timer: asyncio.TimerHandle | None = None

    def epoch_begun(self) -> None:
        """Handle a new epoch. Every master calls this when it applies a leader's first command."""
        old_leader = self._known_leader
        self._known_leader = self._registry.leader_id
        self._stop()
        own_id = self._leadership.master_id
        # A leader that does not know the outcome of its own command begins a new epoch. That is not
        # a failover.
        if old_leader not in (None, own_id) and self._registry.leader_id == own_id:
            assert old_leader is not None
            # The leader starts later in this event loop iteration.
            asyncio.get_running_loop().call_soon(self._begin, old_leader, self._registry.epoch)

    def performed(self, effect: LeaderEffect) -> None:
        if self._takeover is not None:
            self._takeover.performed(effect, monotonic_ms() - self._heartbeat_ms)

    def decided(self, command: Command, outcome: Outcome) -> None:
        if self._takeover is not None:
            self._takeover.decided(command, outcome)

    def _begin(self, old_leader: MasterId, epoch: int) -> None:
        leader = self._leadership.leader
        status = self._log_status()
        times = status.election
        if leader is None or leader.state.epoch != epoch or times is None:
            return  # This master is replaying its log, or it had no predecessor.
        self._heartbeat_ms = monotonic_ms() - times.heartbeat_ago_ms
        counts = self._registry.tasks_by_state()
        begun = RecordFailover(
            epoch=epoch,
            old_leader=old_leader,
            new_leader=self._leadership.master_id,
            is_handover=times.is_handover,
            began_at_ms=wall_ms() - times.heartbeat_ago_ms,
            candidate_ms=times.heartbeat_ago_ms - times.candidate_ago_ms,
            elected_ms=times.heartbeat_ago_ms - times.elected_ago_ms,
            committed_ms=times.heartbeat_ago_ms,
            first_offer_ms=None,
            agents=Reconnections(0),
            frameworks=Reconnections(0),
            tasks=sum(counts.get(state, 0) for state in _RUNNING),
            cause=explain_election(status.election_cause, old_leader),
            was_impaired=status.election_cause.is_impairment,
        )
        self._takeover = Takeover(self._registry, begun)
        self._takeover.connected(leader.state.agents.link_of, times.heartbeat_ago_ms)
        self._report(0)

    def _report(self, step: int) -> None:
        """Commit the report if it has changed, and schedule the next one."""
        assert self._takeover is not None
        self._timer = None
        report = self._takeover.report
        if report != self._reported:
            self._reported = report
            self._leadership.submit(CommandRequested(0, report))
        is_complete = report.agents.is_complete and report.frameworks.is_complete
        if step and (is_complete or step == len(REPORT_AFTER_S)):
            self._stop()
            event_name = "failover_completed" if is_complete else "failover_incomplete"
            log.info(
                event_name,
                old_leader=report.old_leader,
                leader_after_ms=report.committed_ms,
                agents=f"{report.agents.returned}/{report.agents.expected}",
                frameworks=f"{report.frameworks.returned}/{report.frameworks.expected}",
                tasks=report.tasks,
                lost=report.lost,
            )
            return
        pause_s = REPORT_AFTER_S[step]
        self._timer = asyncio.get_running_loop().call_later(pause_s, self._report, step + 1)

    def _stop(self) -> None:
        self._takeover = self._reported = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
