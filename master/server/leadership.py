"""Starts the leader when this master is elected, and stops it when leadership is lost.

A newly elected master first commits `BeginEpoch`. Once that is applied, its registry holds
everything that earlier leaders committed, and any commands that they still propose are refused.
A proposal that times out may still be committed, so the leader then begins a new epoch too.

If the leader's core raises, its in-memory state may be inconsistent, but the registry is not. The
master therefore discards that state and takes over again in a new epoch. From then on, all masters
refuse the request that caused the error (`RefusedRequests`).

`Leadership` is the entry point. It sends the leader's proposals through `ProposalBatcher`.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from time import perf_counter
from typing import Final, Protocol
from uuid import uuid4

import msgspec
import structlog
from msgspec import Struct

from trimast.master.leader import events as ev
from trimast.master.leader.dispatch import Leader
from trimast.master.leader.effects import LeaderEffect, Propose, RespondToOperator
from trimast.master.leader.events import DeadlinePassed, LeaderEvent
from trimast.master.leader.requests import request_digest, request_number
from trimast.master.leader.settings import FIXED_PER_EPOCH, LeaderSettings
from trimast.master.leader.state import LeaderState
from trimast.master.leader.takeover import take_over
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.registry.access.logins import AgeCredentials
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.epochs import BeginEpoch, ConfirmQuorum, RecordInternalError
from trimast.master.registry.frameworks.tasks import (
    AcknowledgeStatusUpdate,
    LaunchGroup,
    LaunchTask,
)
from trimast.master.registry.outcome import Applied, Outcome, refused
from trimast.master.registry.versions import AdoptRules, validate_supported
from trimast.master.server.election_causes import explain_election
from trimast.master.server.registry_codec import command_to_bytes, has_job
from trimast.master.server.registry_log import RegistryLog
from trimast.model.encodable import validate_storable
from trimast.model.ids import MasterId
from trimast.model.policy import ClusterPolicy
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.releases import COMMAND_VERSION, OLDEST_DATA_VERSION, FeatureGate
from trimast.process.clock import monotonic_ms, wall_ms
from trimast.process.core_runner import CoreRunner
from trimast.process.fatal import abort_after_failure
from trimast.replication.config import COMMAND_BYTES_MAX
from trimast.replication.replicated_log import (
    Committed,
    OutcomeUnknown,
    ProposalOutcome,
    ProposalRefused,
    RefusalCause,
    ReplicatedLog,
)

log = structlog.get_logger()


DELAY_BASE_S: Final = 0.0005
DELAY_MAX_S: Final = 0.012
"""The maximum delay.

The delay grows with the square of the number of proposals in the last event loop iteration: it is
almost zero after one proposal, and reaches the maximum after five.
"""

DEFERRED_MAX_S: Final = 0.02
"""How long a proposal that nobody waits for may wait for another one, to share its entry."""

PER_ITERATION_MAX: Final = 100
"""The limit for one event loop iteration, so that the leader's heartbeats are not delayed."""


class ProposalBatcher[ItemT]:
    """Briefly delays bursts of proposals, so that they share a log entry (group commit).

    An entry costs the masters more than the commands in it do. A single proposal is forwarded
    immediately.

    Args:
        forward: Receives all items in order, either immediately or after a delay.
    """

    def __init__(self, forward: Callable[[ItemT], None]) -> None:
        self._forward = forward
        self._waiting: deque[ItemT] = deque()
        self._deferred: list[ItemT] = []
        self._iteration_count = 0
        self._delay: asyncio.TimerHandle | None = None
        self._deferral: asyncio.TimerHandle | None = None

    def put(self, item: ItemT) -> None:
        if self._delay is None and not self._waiting and self._iteration_count < PER_ITERATION_MAX:
            self._send(item)
        else:
            self._waiting.append(item)

    def defer(self, item: ItemT) -> None:
        """Forward an item with the next other one, or after `DEFERRED_MAX_S`."""
        if self._waiting or self._iteration_count or len(self._deferred) >= PER_ITERATION_MAX:
            self.put(item)  # Another item is about to be committed anyway.
            return
        self._deferred.append(item)
        if self._deferral is None:
            loop = asyncio.get_running_loop()
            self._deferral = loop.call_later(DEFERRED_MAX_S, self._send_deferred)

    def end_delay(self) -> None:
        """Forward the waiting items now, because a client can do nothing until their commit."""
        if self._delay is not None:
            self._delay.cancel()
            self._on_delay_end()

    def drop(self) -> None:
        """Discard the pending items."""
        self._waiting.clear()
        self._deferred.clear()

    def _send_deferred(self) -> None:
        assert self._deferral is not None
        self._deferral.cancel()
        self._deferral = None
        deferred = self._deferred
        self._deferred = []
        for item in deferred:
            self._forward(item)

    def _send(self, item: ItemT) -> None:
        if self._deferral is not None:
            self._send_deferred()
        if not self._iteration_count:
            asyncio.get_running_loop().call_soon(self._on_iteration_end)
        self._iteration_count += 1
        self._forward(item)

    def _on_iteration_end(self) -> None:
        delay_s = min(DELAY_MAX_S, DELAY_BASE_S * self._iteration_count**2)
        self._iteration_count = 0
        self._delay = asyncio.get_running_loop().call_later(delay_s, self._on_delay_end)

    def _on_delay_end(self) -> None:
        self._delay = None
        while self._waiting and self._iteration_count < PER_ITERATION_MAX:
            self._send(self._waiting.popleft())


REFUSED_FOR_MS: Final = 600_000
REQUESTS_MAX: Final = 1_000


def name_in_log(digest: bytes) -> str:
    """Return the short id by which a master's log refers to a request."""
    return digest.hex()[:8]


class RefusedRequests(Struct):
    """Remembers requests that caused an internal error, and refuses them for a while.

    A client that mistakes its closed connection for a failover retries the request. Without this
    quarantine, the request would crash one leader after another.

    The requests come from the replicated log, so all masters agree on them.
    """

    clock_ms: Callable[[], int]
    _errors: dict[bytes, tuple[RecordInternalError, int]] = msgspec.field(default_factory=dict)

    def add(self, error: RecordInternalError, at_ms: int) -> None:
        """Quarantine a request, unless its record has expired.

        Args:
            at_ms: The cluster time of the record. A restarted master replays old records.
        """
        if at_ms + REFUSED_FOR_MS < self.clock_ms():
            return
        self._errors[error.request] = error, at_ms
        if len(self._errors) > REQUESTS_MAX:
            del self._errors[next(iter(self._errors))]

    def validate_event(self, event: LeaderEvent) -> str | None:
        """Return the reason to refuse the event, or None if it may be handled."""
        if not self._errors:
            return None  # This is the common case, and a digest costs more than most requests.
        digest = request_digest(event)
        error, at_ms = self._errors.get(digest or b"", (None, 0))
        if error is None:
            return None
        left_ms = at_ms + REFUSED_FOR_MS - self.clock_ms()
        if left_ms <= 0:
            del self._errors[error.request]
            return None
        return (
            f"the same request caused an internal error of {error.master_id}, whose log has"
            f" the details under {name_in_log(error.request)}; it is refused for another"
            f" {left_ms // 1000} s"
        )


JOB_SUSPENSION_S: Final = 600
"""A leader that fails twice within this time suspends job placement for the same time."""
CLOCK_CHECK_MS: Final = 1_000
CLOCK_PUBLISHED_MS: Final = 30_000
"""The longest time without a log entry. A master that leads right after its reboot loses this."""
CLOCK_CHANGE_MAX_MS: Final = 60_000
"""A larger step of the wall clock is logged."""
CLOCK_JITTER_MS: Final = 5


class EffectHandler(Protocol):
    """The server side of a leader's clients: agents, frameworks and operators."""

    def perform(self, effect: LeaderEffect) -> None:
        """Perform an effect. `Leadership` handles `Propose` itself."""

    def decided(self, command: Command, outcome: Outcome) -> None:
        """Observe the outcome of a proposed command, after the leader has handled it."""

    def close_all(self) -> None:
        """Disconnect all clients, because leadership was lost."""


class ActiveLeader(Struct):
    """A running leader, from its `BeginEpoch` until it loses leadership.

    Attributes:
        submit: Passes an event to the leader. It does nothing once leadership is lost.
        began_at_ms: Wall-clock time, for display only.
    """

    state: LeaderState
    runner: CoreRunner[ev.LeaderEvent, LeaderEffect]
    submit: Callable[[ev.LeaderEvent], None]
    began_at_ms: int

    def clock_ms(self) -> ClusterMs:
        """Return the present time on the cluster clock."""
        return self.state.clock_ms(monotonic_ms())


@dataclass(slots=True)
class Leadership:
    """The `LeadershipListener` that reacts to elections of the replicated log.

    Attributes:
        leader: None while this master is not the leader.
        uncounted_ms: Returns the total of the time that deadlines do not count; see `DeafTime`.
        began: Called whenever `leader` has been set.
        count_waiting: Returns the number of agents that wait at this master.
    """

    master_id: MasterId
    id_prefix: str
    registry_log: RegistryLog
    settings: LeaderSettings
    metrics: MasterMetrics
    leader: ActiveLeader | None = None
    uncounted_ms: Callable[[int], int] = lambda _now_ms: 0
    began: Callable[[], None] = lambda: None
    count_waiting: Callable[[], int] = lambda: 0
    refused_requests: RefusedRequests = field(init=False)
    _log: ReplicatedLog | None = None
    _handler: EffectHandler | None = None
    _elected_ms: int = 0
    _leaderless_since_ms: int | None = None
    _attempt: int = 0
    _places_jobs: bool = True
    _last_failure_ms: int = -1_000 * JOB_SUSPENSION_S
    _to_record: deque[RecordInternalError] = field(default_factory=deque)
    _batcher: ProposalBatcher[tuple[ActiveLeader, Propose]] = field(init=False)

    def __post_init__(self) -> None:
        self.refused_requests = RefusedRequests(self.registry_log.clock.read)
        self._batcher = ProposalBatcher(self._propose)

    def begin(self, replicated_log: ReplicatedLog, handler: EffectHandler) -> None:
        """Attach to the log.

        Call this in the event loop iteration that started the log, before any election.
        """
        self._log = replicated_log
        self._handler = handler

    def leadership_gained(self, term: int) -> None:
        assert self._log is not None
        self._elected_ms = monotonic_ms()
        status = self._log.status()
        election = status.election
        if election is not None:
            self._leaderless_since_ms = self._elected_ms - election.heartbeat_ago_ms
        old_leader = self.registry_log.state.leader_id
        self._begin_epoch(explain_election(status.election_cause, old_leader))

    def leadership_lost(self, term: int) -> None:
        self._attempt += 1
        self._stop_leading()

    def submit(self, event: ev.LeaderEvent) -> None:
        """Pass an event to the leader, if there is one."""
        if self.leader is not None:
            self.leader.submit(event)

    def obey(self, policy: ClusterPolicy) -> None:
        """Pass a changed policy to the leader, and to all later ones."""
        before = self.settings
        self.settings = replace(before, **asdict(policy))
        if self.leader is None:
            return
        state = self.leader.state
        kept = {name: getattr(state.settings, name) for name in FIXED_PER_EPOCH}
        state.shared.settings = replace(self.settings, **kept)
        if any(getattr(before, name) != getattr(self.settings, name) for name in FIXED_PER_EPOCH):
            # The log is applying the command, whose outcome the leader has yet to report.
            cause = "the policy of the cluster has changed"
            asyncio.get_running_loop().call_soon(self._start_over, state, cause)

    async def publish_clock(self) -> None:
        """Keep the clock in an idle log recent while this master leads, until cancelled."""
        registry = self.registry_log.state
        while True:
            await asyncio.sleep(CLOCK_CHECK_MS / 1000)
            if self.leader is None:
                continue
            clock_ms = self.leader.clock_ms()
            has_other_skew = abs(registry.clock.to_wall(clock_ms) - wall_ms()) >= CLOCK_CHECK_MS
            if has_other_skew or clock_ms - registry.clock_ms >= CLOCK_PUBLISHED_MS:
                self.submit(ev.CommandRequested(0, ConfirmQuorum()))

    def _begin_epoch(self, cause: str) -> None:
        replicated_log = self._log
        assert replicated_log is not None
        self._attempt += 1
        attempt = self._attempt
        begin = Entry(self.registry_log.state.epoch, wall_ms(), BeginEpoch(self.master_id, cause))

        def begun(outcome: ProposalOutcome) -> None:
            if attempt != self._attempt:
                return  # Leadership has changed in the meantime.
            registry = self.registry_log.state
            if not isinstance(outcome, Committed):
                self._log_unfinished("epoch_not_committed", outcome=str(outcome))
                self._begin_epoch_if_leading(cause)
            elif registry.rules_version < OLDEST_DATA_VERSION:
                # The cluster is new, and no command may be applied by rules that we lack.
                first = Entry(
                    registry.epoch, wall_ms(), AdoptRules(OLDEST_DATA_VERSION, uuid4().hex)
                )
                replicated_log.propose(command_to_bytes(first), begun)
            else:
                self._take_over()

        replicated_log.propose(command_to_bytes(begin), begun)

    def _begin_epoch_if_leading(self, cause: str) -> None:
        assert self._log is not None
        if self._log.status().leading:
            self._begin_epoch(cause)

    def _log_unfinished(self, event: str, **fields: str) -> None:
        """Log a write without a result. That is normal when leadership ends, as at every stop."""
        assert self._log is not None
        if self._log.status().leading:
            log.warning(event, **fields)
        else:
            log.info(event, **fields)

    def _take_over(self) -> None:
        clock_ms = self.registry_log.clock.read()
        started_ms = monotonic_ms()
        settings = self.settings
        if not self._places_jobs:
            settings = replace(settings, place_jobs=False)
        try:
            state = take_over(
                self.registry_log.state,
                settings,
                id_prefix=self.id_prefix,
                wall_offset_ms=wall_ms() - started_ms,
                clock_ms=clock_ms,
                now_ms=started_ms,
                resumes_jobs=self._places_jobs,
                waiting_agents=self.count_waiting(),
            )
        except Exception as error:
            self._restart_core(ev.DeadlinePassed(), error)
            return

        uncounted_before_ms = self.uncounted_ms(started_ms)

        def now_ms() -> int:
            at_ms = monotonic_ms()
            state.clock.uncounted_ms = self.uncounted_ms(at_ms) - uncounted_before_ms
            self._follow_wall_clock(state, at_ms)
            return at_ms

        runner: CoreRunner[ev.LeaderEvent, LeaderEffect] = CoreRunner(
            TimedAllocation(Leader(state), self.metrics.allocation.observe),
            perform=self._perform,
            now_ms=now_ms,
            deadline_passed=ev.DeadlinePassed(),
            failed=self._restart_core,
        )
        self.leader = ActiveLeader(state, runner, self._submit_to(runner), began_at_ms=wall_ms())
        runner.start()
        registry = self.registry_log.state
        self.metrics.leadership_began(
            leaderless_since_ms=self._leaderless_since_ms,
            elected_ms=self._elected_ms,
            agents=set(state.agents.unreachable_at_ms),
        )
        self._leaderless_since_ms = None
        log.info(
            "leadership_began",
            epoch=state.epoch,
            agents=len(registry.agents),
            frameworks=len(registry.frameworks),
            tasks=len(registry.tasks),
        )
        outage_ms = self.registry_log.clock.estimate_outage_ms()
        if outage_ms and (registry.access.tokens or registry.access.sessions):
            # A token must not outlast a weekend without power. It is easy to replace.
            self.submit(ev.CommandRequested(0, AgeCredentials(outage_ms)))
        else:
            self.registry_log.clock.forget_outage()
        self.began()
        while self._to_record:
            self.submit(ev.CommandRequested(0, self._to_record.popleft()))

    def _submit_to(
        self, runner: CoreRunner[ev.LeaderEvent, LeaderEffect]
    ) -> Callable[[ev.LeaderEvent], None]:
        def submit(event: ev.LeaderEvent) -> None:
            # A stream of an earlier leader may deliver a last message, which must not reach the new
            # leader.
            if self.leader is None or self.leader.runner is not runner:
                self._refuse_late_request(event)
                return
            reason = self.refused_requests.validate_event(event)
            if reason is not None:
                log.warning("request_refused", what=type(event).__name__, reason=reason)
                event = ev.RequestRefused(event, reason)
            self.metrics.frameworks.handled(event)
            runner.submit(event)

        return submit

    def _refuse_late_request(self, event: ev.LeaderEvent) -> None:
        """Respond to a request for a leader that has stopped, since nothing else would."""
        assert self._handler is not None
        if number := request_number(event):
            refusal = refused(RefusalReason.STALE_EPOCH, "the leader has changed")
            self._handler.perform(RespondToOperator(number, refusal, 0))

    def _restart_core(self, event: ev.LeaderEvent, error: Exception) -> None:
        """Begin a new epoch with a new core, after `event` made the previous core raise."""
        assert self._handler is not None
        digest = request_digest(event)
        name = "" if digest is None else name_in_log(digest)
        what = type(event).__name__
        self.metrics.internal_errors.labels("leading").inc()
        log.critical("leader_failed", what=what, request=name, exc_info=error)
        if digest is None:
            self._suspend_jobs_on_repeated_failure(event, error)
        elif number := request_number(event):
            self._handler.perform(self._build_failure_response(event, number, name))
        self._stop_leading()
        if digest is not None:
            self._to_record.append(RecordInternalError(digest, self.master_id))
        self._begin_epoch_if_leading("the leader had an internal error")

    def _build_failure_response(
        self, event: ev.LeaderEvent, number: int, name: str
    ) -> RespondToOperator:
        if isinstance(event, ev.CommandDecided):
            return RespondToOperator(
                number, event.outcome, event.index
            )  # The command is in the log.
        detail = (
            f"this request caused an internal error of {self.master_id}, and nothing was done;"
            f" the log of {self.master_id} has the details under {name}"
        )
        return RespondToOperator(number, Refused(RefusalReason.INTERNAL_ERROR, detail), 0)

    def _suspend_jobs_on_repeated_failure(self, event: ev.LeaderEvent, error: Exception) -> None:
        """Suspend job placement if the core fails repeatedly, and abort if that does not help.

        No request caused the error, so a new core may fail in the same way. Most work that no
        request triggers concerns jobs. If the core also fails without jobs, another master may do
        better.
        """
        is_repeated = monotonic_ms() < self._last_failure_ms + 1_000 * JOB_SUSPENSION_S
        self._last_failure_ms = monotonic_ms()
        if is_repeated and not self._places_jobs:
            abort_after_failure(event, error)
        if is_repeated:
            log.critical("job_placement_suspended", for_s=JOB_SUSPENSION_S)
            self._places_jobs = False
            asyncio.get_running_loop().call_later(JOB_SUSPENSION_S, self._resume_jobs)

    def _resume_jobs(self) -> None:
        self._places_jobs = True
        if self.leader is not None:
            self._stop_leading()
            self._begin_epoch_if_leading("the leader resumed job placement")

    def _follow_wall_clock(self, state: LeaderState, now_ms: int) -> None:
        step_ms = wall_ms() - state.wall_ms(now_ms)
        # Another thread may have run between the readings of the two clocks.
        if abs(step_ms) <= CLOCK_JITTER_MS or monotonic_ms() - now_ms > 1:
            return
        state.clock.wall_offset_ms += step_ms
        if abs(step_ms) > CLOCK_CHANGE_MAX_MS:
            log.warning("clock_stepped", by_s=round(step_ms / 1000))

    def _start_over(self, state: LeaderState, cause: str) -> None:
        """Begin a new epoch, unless the one of this state has already ended."""
        if self.leader is None or self.leader.state is not state:
            return
        self._stop_leading()
        self._begin_epoch_if_leading(cause)

    def _stop_leading(self) -> None:
        if self.leader is None:
            return
        self.leader.runner.stop()
        self.leader = None
        self._batcher.drop()
        self.metrics.leadership_ended()
        assert self._handler is not None
        self._handler.close_all()

    def _perform(self, effect: LeaderEffect) -> None:
        if not isinstance(effect, Propose):
            assert self._handler is not None
            self._handler.perform(effect)
            return
        assert self.leader is not None
        command = effect.entry.command
        if isinstance(command, AcknowledgeStatusUpdate):
            self._batcher.defer((self.leader, effect))
            return
        self._batcher.put((self.leader, effect))
        if effect.correlation_id and isinstance(command, LaunchTask | LaunchGroup):
            # An ACCEPT waits, and most frameworks make one call at a time.
            self._batcher.end_delay()

    def _propose(self, proposal: tuple[ActiveLeader, Propose]) -> None:
        assert self._log is not None
        leader, effect = proposal
        unknown = self._refuse_if_unsupported(effect.entry.command)
        if unknown is not None:
            self._decided(leader, effect, 0, unknown)
            return

        def decided(outcome: ProposalOutcome) -> None:
            self.metrics.answered(outcome)
            if self.leader is not leader:
                return  # An earlier leader proposed it. If it was committed, the registry has it.
            if isinstance(outcome, ProposalRefused) and outcome.cause is RefusalCause.NOT_LEADING:
                # A refusal would be final for the client. Once it is disconnected, it repeats its
                # request at the next leader.
                self._stop_leading()
                self._begin_epoch_if_leading("the leader briefly lost its quorum")
                return
            if isinstance(outcome, OutcomeUnknown):
                # The command may still be committed later. A new epoch rules that out: once
                # `BeginEpoch` is applied, the command is either applied already, or will be
                # refused.
                self._log_unfinished("outcome_unknown", command=type(effect.entry.command).__name__)
                self._stop_leading()
                self._elected_ms = monotonic_ms()
                self._begin_epoch_if_leading("a write timed out")
                return
            self._decided(leader, effect, *_verdict(outcome))

        compresses_jobs = self.registry_log.state.follows(FeatureGate.LARGE_JOBS)
        try:
            data = command_to_bytes(effect.entry, compresses_jobs=compresses_jobs)
        except (ValueError, TypeError, OverflowError) as error:
            self._decided(leader, effect, 0, _refuse_unencodable(effect.entry, error))
            return
        if len(data) > COMMAND_BYTES_MAX and has_job(effect.entry) and not compresses_jobs:
            reason = "the job is too large until all masters are upgraded; wait, or split the job"
            self._decided(leader, effect, 0, refused(RefusalReason.MASTER_OUTDATED, reason))
            return
        self.metrics.proposed()
        self._log.propose(data, decided, effect.entry.command.weight)

    def _refuse_if_unsupported(self, command: Command) -> Refused | None:
        version = self.registry_log.state.command_version
        if version >= COMMAND_VERSION or command.since <= version:
            return None
        assert self._log is not None
        reason = validate_supported(command, self._log.membership().command_versions)
        if reason is None:
            return None
        return refused(RefusalReason.MASTER_OUTDATED, reason)

    def _decided(self, leader: ActiveLeader, effect: Propose, index: int, verdict: Outcome) -> None:
        command = effect.entry.command
        self.metrics.command_decided(command, verdict)
        leader.submit(ev.CommandDecided(command, index, verdict, effect.correlation_id))
        assert self._handler is not None
        self._handler.decided(command, verdict)


def _refuse_unencodable(entry: Entry, error: Exception) -> Refused:
    """Refuse a command that cannot be encoded.

    Request validation should prevent this, but a request must never crash the leader.
    """
    what = type(entry.command).__name__
    log.error("command_not_writable", command=what, by=entry.by, exc_info=error)
    reason = validate_storable(entry.command) or str(error)
    return refused(RefusalReason.INVALID, f"{what} cannot be written to the log: {reason}")


def _verdict(outcome: Committed | ProposalRefused) -> tuple[int, Outcome]:
    if isinstance(outcome, ProposalRefused):
        if outcome.cause is RefusalCause.TOO_LARGE:
            reason = f"the command is too large for the log, which takes {COMMAND_BYTES_MAX} bytes"
            return 0, refused(RefusalReason.INVALID, reason)
        if outcome.cause is RefusalCause.DISK_FULL:
            return 0, refused(RefusalReason.OVERLOADED, "the leader's disk is full")
        return 0, refused(RefusalReason.OVERLOADED, f"the masters are overloaded: {outcome.cause}")
    assert isinstance(outcome.result, Applied | Refused)
    return outcome.index, outcome.result


class TimedAllocation:
    """A wrapper that times the leader's core, which has no clock of its own.

    Args:
        observe: Receives the duration in seconds of each iteration that runs an allocation.
    """

    def __init__(self, leader: Leader, observe: Callable[[float], None]) -> None:
        self._leader = leader
        self._observe = observe
        self.next_deadline_ms = leader.next_deadline_ms

    def handle(self, event: LeaderEvent, now_ms: int) -> list[LeaderEffect]:
        if not isinstance(event, DeadlinePassed):
            return self._leader.handle(event, now_ms)
        runs = self._leader.state.allocator.runs
        started_s = perf_counter()
        effects = self._leader.handle(event, now_ms)
        if self._leader.state.allocator.runs != runs:
            self._observe(perf_counter() - started_s)
        return effects
