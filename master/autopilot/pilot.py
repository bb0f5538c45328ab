"""Remembers the health of the masters over time, and applies the policy to a replica.

There is no I/O here, so both a master and the Raft simulator drive it. Followers observe too, so
the death of a leader is timed from when it happened, and backoff outlasts a failover.
"""

import math
from collections.abc import Callable, Collection, Mapping
from typing import Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from trimast.master.autopilot import policy
from trimast.master.autopilot.policy import Change, Goal, MasterView, QuorumView, Wait
from trimast.model.autopilot import (
    ABSENT,
    Action,
    AutopilotStatus,
    MasterCondition,
    PilotedMaster,
    WaitReason,
)
from trimast.model.backoff import exponential_delay_ms
from trimast.model.quorum import QuorumNeeds
from trimast.replication.health import ENTRIES_BEHIND_MAX
from trimast.replication.membership import (
    ChangeListener,
    ChangeOutcome,
    ChangeRefused,
    MembershipChange,
    MembershipStatus,
    NewMember,
)
from trimast.replication.replicated_log import LogStatus, PeerStatus

STEP_S: Final = 0.1
"""The interval at which a driver calls `Autopilot.step`."""
HANDOVER_MAX_S: Final = 8.0
"""How long a voter that stops waits for its swap. The whole stop then takes less than 10 s."""
_REGROUP_S: Final = 2.0
"""The time in which the masters reconnect and elect a leader, after the swap of another voter."""
_DEMOTIONS_MAX: Final = 8
_DEMOTIONS_EXPIRE_S: Final = 3600.0
_FORGET_AFTER_LEADING_S: Final = 60.0
"""A master that a follower could not reach gets this long to reach it as the leader."""
_SPARE_LOST_AFTER_S: Final = 60.0
"""A spare gets this long to restart, or to reach a new leader."""


class PilotedLog(Protocol):
    """The part of `RaftLog` and `Engine` that the autopilot uses."""

    def status(self) -> LogStatus: ...

    def membership(self) -> MembershipStatus: ...

    def peer_status(self, peer: str) -> PeerStatus: ...

    def set_roster(self, roster: Mapping[str, NewMember]) -> None: ...

    def change_members(self, change: MembershipChange, on_outcome: ChangeListener) -> None: ...


class Fleet(Struct, frozen=True, kw_only=True):
    """The masters that the application knows.

    Attributes:
        roster: The masters that may vote. Those that do not are the spares.
        retired: Further masters, which only wait to be forgotten.
        excused: The masters whose faults are planned, as in a drill. They keep their votes.
    """

    roster: Mapping[str, NewMember]
    retired: Collection[str] = ()
    excused: Collection[str] = ()


class Autopilot:
    """The autopilot of one replica.

    Args:
        on_outcome: Called when an automatic change of the voters was made or refused.
    """

    def __init__(
        self, log: PilotedLog, on_outcome: Callable[[Change, ChangeOutcome], None]
    ) -> None:
        self._log = log
        self._on_outcome = on_outcome
        self._goal = Goal(size=0, is_on=False)
        self._fleet = Fleet(roster={})
        self._masters: dict[str, MasterView] = {}
        self._seen_spares: set[str] = set()
        self._now_s = math.inf
        self._leading_s = 0.0
        self._running: Change | None = None
        self._refusals = 0
        self._refusal = ""
        self._retry_s = -math.inf
        self._handover_possible_s = -math.inf

    def step(self, goal: Goal, fleet: Fleet, now_s: float) -> Change | Wait:
        """Observe the masters, and return the decision. A follower waits with NO_QUORUM.

        A returned change of the voters has begun. The caller performs FORGET.
        """
        elapsed_s = max(0.0, now_s - self._now_s)
        self._now_s = now_s
        self._goal = goal
        self._fleet = fleet
        self._log.set_roster(fleet.roster)
        view = self._observe(elapsed_s)
        self._masters = {master.id: master for master in view.masters}
        self._remember_spares(view)
        self._leading_s = self._leading_s + elapsed_s if view.can_commit else 0.0
        decision = self._decide(view)
        if isinstance(decision, Change) and decision.action is not Action.FORGET:
            self._begin(decision)
        return decision

    def status(self) -> AutopilotStatus:
        """Return the current status, which is meaningful only on the leader."""
        view = self._observe()
        decision = self._decide(view)
        return AutopilotStatus(
            is_on=self._goal.is_on,
            size=self._goal.size,
            masters=[
                PilotedMaster(
                    master.id,
                    master.is_voter,
                    master.condition,
                    master.zone,
                    is_lost_spare=self._is_lost_spare(master),
                )
                for master in view.masters
                if master.is_voter or master.id in self._fleet.roster
            ],
            failure_tolerance=view.failure_tolerance,
            survives_zone_loss=view.survives_zone_loss,
            reason=decision.reason if isinstance(decision, Wait) else WaitReason.CHANGING,
            detail=decision.detail,
        )

    def find_needs(self) -> QuorumNeeds:
        """Return what the quorum needs, as this replica sees it."""
        return policy.find_needs(self._goal, self._observe())

    def rank_spares(self) -> list[str]:
        """Return the spares that could vote now, best first."""
        view = self._observe()
        spares = [spare for spare in view.spares if spare.is_healthy]
        return policy.rank_spares(view, spares)

    def is_handing_over(self) -> bool:
        """Return whether this replica should wait for its swap, after it has announced its stop."""
        status = self._log.status()
        view = self._observe()
        if status.can_commit and policy.can_hand_over(self._goal, view, status.replica_id):
            self._handover_possible_s = self._now_s
        is_voter = any(voter.id == status.replica_id for voter in view.voters)
        return is_voter and self._now_s - self._handover_possible_s < _REGROUP_S

    def _remember_spares(self, view: QuorumView) -> None:
        """Track which spares have been healthy, since the roster also keeps dead former voters.

        A voter that has handed over its vote may look healthy for a moment, while it reconnects.
        """
        self._seen_spares = {
            spare.id
            for spare in view.spares
            if spare.id in self._fleet.roster
            if spare.is_stable() or spare.id in self._seen_spares
        }

    def _is_lost_spare(self, master: MasterView) -> bool:
        missed_s = min(master.absent_s, self._leading_s)
        return master.id in self._seen_spares and missed_s >= _SPARE_LOST_AFTER_S

    def _decide(self, view: QuorumView) -> Change | Wait:
        if self._running is not None:
            return Wait(WaitReason.CHANGING, self._running.detail)
        if self._log.membership().is_changing:
            return Wait(WaitReason.CHANGING, "another change of the masters is in progress")
        may_forget = self._goal.may_forget and self._leading_s >= _FORGET_AFTER_LEADING_S
        decision = policy.decide(replace(self._goal, may_forget=may_forget), view)
        if isinstance(decision, Change) and self._now_s < self._retry_s:
            return Wait(WaitReason.BACKOFF, self._refusal)
        return decision

    def _begin(self, change: Change) -> None:
        goal = self._goal

        def validate() -> str | None:
            if self._goal != goal:
                return "the settings of the autopilot have changed"
            return policy.validate_change(change, self._observe())

        self._running = change
        added = {name: self._fleet.roster[name] for name in change.add}
        request = MembershipChange(added, frozenset(change.remove), validate)
        self._log.change_members(request, lambda outcome: self._finish(change, outcome))

    def _finish(self, change: Change, outcome: ChangeOutcome) -> None:
        self._running = None
        if isinstance(outcome, ChangeRefused):
            delay_ms = exponential_delay_ms(self._refusals, first_ms=500, max_ms=30_000)
            self._retry_s = self._now_s + delay_ms / 1000
            self._refusals += 1
            self._refusal = f"could not {change.detail}: {outcome.detail}"
        else:
            self._refusals = 0
        self._on_outcome(change, outcome)

    def _observe(self, elapsed_s: float = 0.0) -> QuorumView:
        """Return the present view, in which this much time has passed since the last step."""
        status = self._log.status()
        membership = self._log.membership()
        voters = membership.configuration.members
        masters: list[MasterView] = []
        for name in sorted({*voters, *self._fleet.roster, *self._fleet.retired}):
            master = self._inspect(name, status, membership)
            if name in self._masters:
                # Without a quorum, this replica may be the one that is partitioned.
                counted_s = elapsed_s if status.can_commit else 0.0
                if master.is_excused and not master.is_healthy:
                    counted_s = 0.0  # Its grace period begins after the drill.
                master = _continue_history(self._masters[name], master, counted_s)
            masters.append(master)
        can_commit = status.leading and status.can_commit
        return QuorumView(leader_id=status.replica_id, can_commit=can_commit, masters=masters)

    def _inspect(self, name: str, status: LogStatus, membership: MembershipStatus) -> MasterView:
        is_voter = name in membership.configuration.members
        if name == status.replica_id:
            peer = PeerStatus(
                name,
                connected=True,
                health=status.health,
                zone=status.zone,
                is_stopping=status.health.is_stopping,
            )
        elif is_voter or name in self._fleet.roster:
            peer = self._log.peer_status(name)
        else:
            peer = PeerStatus(name, connected=False)
        condition = _judge(peer, has_new_disk=is_voter and name in membership.learners)
        is_excused = name in self._fleet.excused
        if is_excused and condition is not MasterCondition.HEALTHY:
            condition = MasterCondition.STOPPED
        return MasterView(
            id=name,
            is_voter=is_voter,
            condition=condition,
            duration_s=0.0,
            zone=peer.zone,
            unreachable=() if peer.health is None else peer.health.unreachable,
            is_excused=is_excused,
        )


def _judge(peer: PeerStatus, *, has_new_disk: bool) -> MasterCondition:
    if peer.is_stopping:
        return MasterCondition.STOPPED
    if not peer.connected:
        return MasterCondition.UNREACHABLE
    if peer.is_outdated:
        return MasterCondition.IMPAIRED
    if peer.health is not None and peer.health.impairment is not None:
        return MasterCondition.IMPAIRED
    if peer.is_unresponsive:
        return MasterCondition.UNREACHABLE
    if has_new_disk or (peer.lag_entries or 0) > ENTRIES_BEHIND_MAX:
        return MasterCondition.CATCHING_UP
    return MasterCondition.HEALTHY


def _continue_history(before: MasterView, master: MasterView, elapsed_s: float) -> MasterView:
    """Return a new observation of a master with the durations that follow from the previous one."""
    duration_s = 0.0
    if master.is_healthy == before.is_healthy:
        duration_s = before.duration_s + elapsed_s
    absent_s = 0.0
    zone = master.zone
    if master.condition in ABSENT and before.condition in ABSENT:
        absent_s = before.absent_s + elapsed_s
    if master.condition in ABSENT:
        zone = zone or before.zone
    demotions = before.demotions
    # A rolling restart is not flapping, and needs each master as the spare of the next one.
    if before.is_voter and not master.is_voter and before.condition is not MasterCondition.STOPPED:
        demotions = min(demotions + 1, _DEMOTIONS_MAX)
    elif master.is_healthy and duration_s >= _DEMOTIONS_EXPIRE_S:
        demotions = 0
    return replace(master, duration_s=duration_s, absent_s=absent_s, demotions=demotions, zone=zone)
