"""Changes the membership: lets new members catch up, then seals the configuration.

The last entry of a configuration, its seal, names the members of the next one (Lamport, Malkhi,
Zhou, "Reconfiguring a State Machine", 2010). Two configurations are never active in one log, so
there is no joint consensus (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 4.3),
and several members may change at once. New members first receive the log as learners (section
4.2.1), so that writes do not wait for them. A member whose disk differs from the one in the
configuration, such as an emptied disk, is readmitted in the same way (N13). See
`docs/decisions/0006`.
"""

import math
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

import structlog
from msgspec import Struct

from trimast.model.addresses import join_host_port
from trimast.model.impairment import Impairment
from trimast.model.strings import describe_lag
from trimast.replication.config import ReplicationConfig
from trimast.replication.health import ElectionCause, HealthReport
from trimast.replication.membership import (
    ChangeListener,
    ChangeOutcome,
    ChangeRefusalCause,
    ChangeRefused,
    Configuration,
    Member,
    MembershipChange,
    MembershipChanged,
    NewMember,
    SealDelay,
    intersects_every_majority,
)
from trimast.replication.raft.core import RaftCore
from trimast.replication.raft.health_monitor import HealthMonitor
from trimast.replication.raft.leader import Replicator
from trimast.replication.raft.leadership_transfer import LeadershipTransfer
from trimast.replication.reconfiguration.quorum_check import NextMember, QuorumCheck
from trimast.replication.reconfiguration.store import MembershipStore
from trimast.replication.storage.configuration_codec import MEMBERS_MAX
from trimast.replication.storage.wal import Wal
from trimast.replication.transport.messages import ReplicaInfo

log = structlog.get_logger(__name__)

_LAG_MAX: Final = 64
"""A replica that lacks at most this many entries counts as up to date."""
_READMIT_PAUSE_S: Final = 1.0
_RECONNECT_S: Final = 1.0
"""The time in which members open their sessions again when a configuration has begun."""
_DELAY_POLL_S: Final = 0.02
_PROBE_TIMEOUT_S: Final = 10.0
_HANDOVER_AFTER_S: Final = 2.5
"""The time in which healthy members store the probe and report their links."""


class _Change(Struct):
    """A membership change in progress.

    Attributes:
        targets: The ids of the next configuration's members.
        term: The term in which this replica leads.
        lacking: The smallest lag of the new members so far, in entries.
        progress_s: When that lag last decreased.
        probe_index, probe_s: The empty entry of `quorum_check.py`, and when it was appended.
        is_handed_over: Whether another member was asked to lead, and so to make the change.
        delay, was_delayed: Why the application delays the seal, and whether it ever has.
        is_sealed: Whether the seal is in this replica's log.
    """

    targets: frozenset[str]
    added: Mapping[str, NewMember]
    term: int
    progress_s: float
    on_outcome: ChangeListener
    precondition: Callable[[], str | None] | None = None
    lacking: float = math.inf
    probe_index: int | None = None
    probe_s: float = 0.0
    is_handed_over: bool = False
    delay: SealDelay | None = None
    was_delayed: bool = False
    is_sealed: bool = False


@dataclass(slots=True)
class MembershipChanger:
    """Runs the leader's membership changes, one at a time.

    Attributes:
        peer_infos: The description of each connected peer, by id.
    """

    config: ReplicationConfig
    membership: MembershipStore
    core: RaftCore
    wal: Wal
    replicator: Replicator
    transfer: LeadershipTransfer
    health: HealthMonitor
    peer_infos: Mapping[str, ReplicaInfo]
    now_s: Callable[[], float]
    _change: _Change | None = None
    _readmit_not_before_s: float = -math.inf
    _outcomes: deque[tuple[ChangeListener, ChangeOutcome]] = field(default_factory=deque)
    _started_s: float = field(init=False)

    def __post_init__(self) -> None:
        self._started_s = self.now_s()

    @property
    def is_holding(self) -> bool:
        """Whether proposals must wait, because any entry after the seal would be void."""
        return self._change is not None and self._change.is_sealed

    @property
    def is_in_progress(self) -> bool:
        return self._change is not None or self.has_pending_work

    @property
    def has_pending_work(self) -> bool:
        return bool(self._outcomes)

    @property
    def deadline_s(self) -> float:
        if self._change is None or self._change.is_sealed:
            return math.inf
        if self._change.probe_index is not None:
            return self._change.probe_s + _PROBE_TIMEOUT_S
        return self._change.progress_s + self.config.change_timeout_ms / 1000

    @property
    def next_step_s(self) -> float:
        """The deadline, or the time at which to ask the application again."""
        change = self._change
        if change is not None and change.was_delayed and not change.is_sealed:
            return self.now_s() + _DELAY_POLL_S
        return self.deadline_s

    @property
    def learners(self) -> Mapping[str, NewMember]:
        if self._change is None:
            return {}
        return self._change.added

    @property
    def lacking(self) -> dict[str, int | None]:
        """The lag of each replica that is catching up. See `lag_of`."""
        returning = [
            n for n in self.membership.configuration.members if self.replicator.is_learner(n)
        ]
        return {name: self.lag_of(name) for name in sorted({*self.learners, *returning})}

    def lag_of(self, peer: str) -> int | None:
        """Return the number of entries that a peer lacks, or None if it is not connected."""
        if peer not in self.peer_infos:
            return None
        return max(0, self.wal.last_index - self.replicator.follower(peer).matched_index)

    def begin(
        self, change: MembershipChange, on_outcome: ChangeListener, *, is_leading: bool
    ) -> None:
        running = self._change
        if running is not None and running.on_outcome is _log_outcome and running.delay:
            # A readmission starts again and again, so it would keep the operator from the remedy.
            self._fail(ChangeRefusalCause.UNREADY, running.delay.detail)
        if running is not None and running.precondition is not None and not running.is_sealed:
            self._fail(ChangeRefusalCause.IN_PROGRESS, "another change was requested")
        refused = self._validate_change(change, is_leading=is_leading)
        if refused is not None:
            self._outcomes.append((on_outcome, refused))
            return
        current = self.membership.configuration
        targets = (frozenset(current.members) - change.remove) | frozenset(change.add)
        added = {name: new for name, new in change.add.items() if self._is_new(name, new)}
        if targets == frozenset(current.members) and not added:
            self._outcomes.append((on_outcome, MembershipChanged(current)))
            return
        self._begin(targets, added, on_outcome)
        assert self._change is not None
        self._change.precondition = change.precondition

    def run(self, *, is_leading: bool) -> Configuration | None:
        """Advance the change. Return the next configuration once, when it must be sealed."""
        change = self._change
        if change is not None and self.core.term != change.term:
            cause = ChangeRefusalCause.UNKNOWN
            if change.is_handed_over and not change.is_sealed:
                cause = ChangeRefusalCause.NOT_LEADING
            self._fail(cause, "leadership was lost meanwhile")
        elif change is None and self.replicator.seal is not None and self.core.is_leader:
            self._continue_change(self.replicator.seal)
        elif change is None and is_leading:
            self._readmit()
        if change is None or self._change is not change or change.is_sealed or not is_leading:
            return None
        if change.precondition is not None and (error := change.precondition()):
            self._fail(ChangeRefusalCause.UNREADY, error)
            return None
        lacking = self._excess_lag(change)
        if lacking < change.lacking:
            change.lacking = lacking
            change.progress_s = self.now_s()
        if lacking > 0:
            change.probe_index = None
            if self.now_s() >= self.deadline_s:
                self._fail(ChangeRefusalCause.UNREADY, self._unready_detail(change))
            return None
        if not self._prepare_seal(change):
            return None
        change.is_sealed = True
        return self._next_configuration(change)

    def deliver_outcomes(self) -> None:
        for _ in range(len(self._outcomes)):
            on_outcome, outcome = self._outcomes.popleft()
            on_outcome(outcome)

    def sealed(self, configuration: Configuration) -> None:
        """Report the outcome of the change, now that the next configuration has started."""
        change = self._change
        self._change = None
        if change is not None:
            if change.targets == frozenset(configuration.members):
                self._outcomes.append((change.on_outcome, MembershipChanged(configuration)))
            else:
                refused = ChangeRefused(ChangeRefusalCause.UNKNOWN, "another change came first")
                self._outcomes.append((change.on_outcome, refused))
        self.deliver_outcomes()

    def abandon(self) -> None:
        """Abandon the change, because this replica stops."""
        if self._change is not None:
            self._fail(ChangeRefusalCause.UNKNOWN, "this replica stopped")
        self.deliver_outcomes()

    def _validate_change(
        self, change: MembershipChange, *, is_leading: bool
    ) -> ChangeRefused | None:
        members = self.membership.configuration.members
        left = (frozenset(members) - change.remove) | frozenset(change.add)
        unknown = sorted(change.remove - frozenset(members) - frozenset(change.add))
        impossible = ChangeRefusalCause.IMPOSSIBLE
        if not is_leading:
            return ChangeRefused(ChangeRefusalCause.NOT_LEADING, "this replica is not the leader")
        if self._change is not None:
            return ChangeRefused(ChangeRefusalCause.IN_PROGRESS, "another change is in progress")
        if unknown:
            listed = ", ".join(sorted(members))
            return ChangeRefused(impossible, f"{unknown[0]} is not a member; members are {listed}")
        if not left:
            return ChangeRefused(impossible, "no member would be left")
        # Every majority that can commit the seal must include a member that stays. If only
        # departing members had the seal and were then switched off, the next configuration would be
        # lost.
        staying = frozenset(members) - change.remove
        if not intersects_every_majority(len(staying), len(members)):
            return ChangeRefused(
                impossible,
                f"only {len(staying)} of {len(members)} members would stay; at least half must: "
                "first add the new members, then remove the old ones",
            )
        if len(left) > MEMBERS_MAX:
            return ChangeRefused(impossible, f"{len(left)} members; at most {MEMBERS_MAX}")
        return None

    def _is_new(self, name: str, new: NewMember) -> bool:
        member = self.membership.configuration.members.get(name)
        if member is None or (member.address, member.note) != (new.address, new.note):
            return True
        info = self.peer_infos.get(name)
        return info is not None and info.disk_id != member.disk_id

    def _begin(
        self, targets: frozenset[str], added: Mapping[str, NewMember], on_outcome: ChangeListener
    ) -> None:
        self._change = _Change(targets, added, self.core.term, self.now_s(), on_outcome)
        log.info("membership_change_started", members=sorted(targets), added=sorted(added))

    def _continue_change(self, sealed: Configuration) -> None:
        """Take over an earlier leader's change, whose seal may still have to reach new members."""
        current = self.membership.configuration.members
        added = {
            name: NewMember(member.address, member.note)
            for name, member in sealed.members.items()
            if member != current.get(name)
        }
        self._begin(frozenset(sealed.members), added, lambda _outcome: None)
        assert self._change is not None
        self._change.is_sealed = True

    def _readmit(self) -> None:
        """Seal a configuration with a member's new address or disk, once it has caught up."""
        if self.now_s() < self._readmit_not_before_s:
            return
        members = self.membership.configuration.members
        moved = self._moved_members()
        if not moved and not any(self._has_caught_up_again(name) for name in members):
            return
        self._readmit_not_before_s = self.now_s() + _READMIT_PAUSE_S
        for name, new in moved.items():
            log.info("member_moved", member=name, address=join_host_port(*new.address))
        self._begin(frozenset(members), moved, _log_outcome)

    def _moved_members(self) -> dict[str, NewMember]:
        """Return the up-to-date members that announce something else than the configuration has."""
        config = self.config
        current = self.membership.configuration
        if not config.announces:
            return {}
        announced = {
            name: NewMember(info.address, info.note)
            for name, info in self.peer_infos.items()
            if info.address is not None and info.configuration == current.number
        }
        if config.advertised is not None:
            note = config.notes.get(config.replica_id, "")
            announced[config.replica_id] = NewMember(config.advertised, note)
        return {
            name: announced[name]
            for name, member in current.members.items()
            if announced.get(name) not in {None, NewMember(member.address, member.note)}
            and (name == config.replica_id or self._is_ready(name))
        }

    def _has_caught_up_again(self, name: str) -> bool:
        if not self.replicator.is_learner(name):
            return False
        lag = self.lag_of(name)
        return lag is not None and lag <= _LAG_MAX

    def _excess_lag(self, change: _Change) -> float:
        """Return the largest lag of any new member beyond the allowed one."""
        lags = [self.lag_of(name) for name in change.added if name != self.membership.replica_id]
        excess = 0
        for lag in lags:
            if lag is None:
                return math.inf
            excess = max(excess, lag - _LAG_MAX)
        return excess

    def _unready_detail(self, change: _Change) -> str:
        unready: list[str] = []
        for name, new in sorted(change.added.items()):
            lacks = self.lag_of(name)
            address = join_host_port(*new.address)
            if lacks is None:
                unready.append(f"{name} was not reached at {address}; is it running there?")
            elif lacks > _LAG_MAX:
                unready.append(f"{name} is still {describe_lag(lacks)}")
        return "; ".join(unready)

    def _prepare_seal(self, change: _Change) -> bool:
        """Return whether the next members can commit, and have the application's own state."""
        can_commit = change.delay is None and self._probe_quorum(change)
        if self._change is not change or not (can_commit or change.was_delayed):
            return False
        previous = change.delay
        change.delay = self.config.validate_seal(self._next_configuration(change), can_commit)
        if change.delay is None:
            return can_commit
        change.was_delayed = True
        change.probe_index = None  # The delay may be long, so the quorum is probed again after it.
        if previous is None or previous.progress != change.delay.progress:
            change.progress_s = self.now_s()
        if self.now_s() >= self.deadline_s:
            self._fail(ChangeRefusalCause.UNREADY, change.delay.detail)
        return False

    def _probe_quorum(self, change: _Change) -> bool:
        """Return whether the next members can commit, and refuse the change if they cannot."""
        if change.probe_index is None:
            change.probe_index = self.wal.last_index + 1
            change.probe_s = self.now_s()
            self.core.append(b"")
        members = {name: self._assess(name, change.probe_index) for name in sorted(change.targets)}
        check = QuorumCheck(members, self.membership.replica_id)
        if check.has_passed:
            return change.precondition is None or self._have_added_stored_probe(change, members)
        have_reconnected = self.now_s() >= self._started_s + _RECONNECT_S
        if (check.is_hopeless and have_reconnected) or self.now_s() >= self.deadline_s:
            self._fail(ChangeRefusalCause.NO_QUORUM, check.describe_failure())
            return False
        successor = check.find_better_judge()
        is_due = self.now_s() >= change.probe_s + _HANDOVER_AFTER_S
        if successor is not None and is_due and not change.is_handed_over:
            change.is_handed_over = True
            cause = ElectionCause.MEMBERS_CHANGED
            self.transfer.begin(successor, lambda _outcome: None, cause=cause, is_leading=True)
        return False

    def _have_added_stored_probe(self, change: _Change, members: Mapping[str, NextMember]) -> bool:
        """Return whether each new member works now. One that has just failed may look healthy."""
        late = [name for name in change.added if not members[name].has_probe]
        if late and self.now_s() >= self.deadline_s:
            self._fail(ChangeRefusalCause.UNREADY, f"{late[0]} has not stored a new log entry")
        return not late

    def _assess(self, name: str, probe_index: int) -> NextMember:
        if name == self.membership.replica_id:
            has_probe = self.wal.durable_index >= probe_index
            return NextMember(
                is_up_to_date=True, has_probe=has_probe, is_new=False, report=self.health.report
            )
        return NextMember(
            is_up_to_date=self._is_ready(name),
            has_probe=self.replicator.follower(name).matched_index >= probe_index,
            is_new=name not in self.membership.configuration.members,
            report=self._report_of(name),
        )

    def _report_of(self, peer: str) -> HealthReport | None:
        if self.transfer.is_peer_short_of_space(peer):
            # Every message says this, also those before the first report.
            return HealthReport(impairment=Impairment.DISK_FULL)
        return self.health.report_of(peer)

    def _is_ready(self, name: str) -> bool:
        lacks = self.lag_of(name)
        return lacks is not None and lacks <= _LAG_MAX

    def _next_configuration(self, change: _Change) -> Configuration:
        current = self.membership.configuration
        departed = {n: m for n, m in current.members.items() if n not in change.targets}
        members = {name: self._member(name, change) for name in sorted(change.targets)}
        return Configuration(current.number + 1, members, departed, origin=current.origin)

    def _member(self, name: str, change: _Change) -> Member:
        old = self.membership.configuration.members.get(name)
        new = change.added.get(name)
        if name == self.membership.replica_id:
            disk_id = self.membership.disk_id
        elif name in self.peer_infos and (new is not None or self._has_caught_up_again(name)):
            disk_id = self.peer_infos[name].disk_id
        else:
            assert old is not None, "a new member is connected"
            disk_id = old.disk_id
        if new is not None:
            return Member(disk_id, new.address, new.note)
        assert old is not None
        return Member(disk_id, old.address, old.note)

    def _fail(self, cause: ChangeRefusalCause, detail: str) -> None:
        change = self._change
        self._change = None
        assert change is not None
        log.warning("membership_change_failed", cause=cause, detail=detail)
        self._outcomes.append((change.on_outcome, ChangeRefused(cause, detail)))


def _log_outcome(outcome: ChangeOutcome) -> None:
    if isinstance(outcome, MembershipChanged):
        log.info("member_readmitted", configuration=outcome.configuration.number)
