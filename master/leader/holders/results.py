"""Wishes for copies of results in batches, and decides when a job no longer waits for them.

A job that has changed is examined soon. A slower survey of all jobs finds what has lost a holder.
"""

from collections import Counter
from collections.abc import Container, Generator
from itertools import chain, islice
from typing import Final, NamedTuple

from trimast.master.leader.agents.pings import ping_now
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.holders.controller import (
    Wish,
    choose_target,
    expire_failures,
    expire_transfers,
    has_room,
    list_paused,
    note_failure,
    note_success,
    open_transfer,
)
from trimast.master.leader.holders.state import Copies
from trimast.master.leader.holders.targets import HOLDERS_WANTED, needs_holder
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.liveness.states import OutageCause
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.results.copy_schedule import examine_soon
from trimast.master.leader.results.inputs import locate_holder
from trimast.master.leader.results.transfers import Failure, Lane, Step, Steps, Traffic, Transfer
from trimast.master.leader.scheduler.queue_updates import update_jobs
from trimast.master.registry.collections import add_key, drop_key
from trimast.master.registry.job_commands.lost_results import MarkResultsLost, can_recompute
from trimast.master.registry.jobs.attempts import ROWS_PER_PAGE
from trimast.master.registry.jobs.checkpoint_table import Holders
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.results.holders import EndWithoutCopies, RecordCopies, Results
from trimast.master.registry.results.needs import needs_results, wants_copies
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import (
    CopyResults,
    ExpectedResult,
    LinkId,
    ResultsCopied,
    ResultsDamaged,
)
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.under_replication import Cause, UnderReplication
from trimast.model.refusal import Refused

RESULTS_PER_BATCH: Final = 256
RESPONSE_TIMEOUT_MS: Final = 6 * 3_600_000
"""The size of results is unknown here."""
JOBS_PER_PAUSE_MS: Final = 2
"""The pause between surveys grows with their length, so they take a fixed share of the CPU."""
OUTAGES_EXAMINED_MAX: Final = 100
TARGETS_TRIED_MAX: Final = 2
"""A job no longer waits for copies from an agent once this many targets have failed."""
RECONNECTION_MS: Final = 10_000
"""For this long, a new leader expects that the agents which it has not heard from are fine."""
_SEVERITY: Final = tuple(Cause)


class _Verdict(NamedTuple):
    """The state of a group of results.

    Attributes:
        cause: Why it lacks a copy, or None if it does not.
        is_awaited: Whether its job should wait for that copy before it finishes.
    """

    cause: Cause | None
    is_awaited: bool = False
    error: str = ""


_Examination = Generator[Step, None, _Verdict]


def examine_changed(state: Copies) -> Steps:
    memory = state.transfers
    yield from expire_transfers(state)
    for lane in list(memory.waiting):
        yield None
        while lane in memory.waiting and has_room(state, lane):
            name = next(iter(memory.waiting[lane]))
            drop_key(memory.waiting, lane, name)
            yield from _examine(state, name)
    for name in list(memory.due):
        yield None
        if memory.due[name] <= memory.now_ms:
            del memory.due[name]
            yield from _examine(state, name)


def survey_results(state: Copies) -> Steps:
    memory = state.transfers
    jobs = state.registry.jobs
    yield from expire_failures(state)
    # A job may have lost all its results since it was last examined.
    for name in list(chain(jobs.census.awaiting_copies, *memory.scarce.values())):
        yield None
        if name not in jobs.attempts.unstored:
            yield from _examine(state, name)
    for name in list(jobs.attempts.unstored):
        if name not in memory.due:
            yield from _examine(state, name)
    pause_ms = state.settings.tick_ms + len(jobs.attempts.unstored) // JOBS_PER_PAUSE_MS
    memory.result_survey.due_ms = memory.now_ms + pause_ms


def _examine(state: Copies, name: JobName) -> Steps:
    """Order the copies that a job lacks, and let it finish if it waits for none that can come."""
    yield None
    memory = state.transfers
    jobs = state.registry.jobs
    job = jobs.find(name)
    counts = Counter[Cause]()
    error = ""
    is_awaited = False
    if job is not None and wants_copies(state.registry, job):
        for holders, count in list(jobs.attempts.unstored.get(name, {}).items()):
            verdict = yield from _examine_group(state, job, holders)
            if verdict.cause is not None:
                counts[verdict.cause] += count
            error = verdict.error or error
            is_awaited |= verdict.is_awaited and len(holders) == 1
    if job is not None and jobs.is_copying(job) and not is_awaited:
        if jobs.find(name) is job:
            yield EndWithoutCopies(name, job.index, job.done)
        else:
            examine_soon(state, state.transfers, name, memory.now_ms)
    if not counts:
        memory.cursors.pop(name, None)
    if not counts or job is None or not (job.awaits_copies or needs_results(state.registry, job)):
        memory.set_under_replication(name, None)  # Logs may expire, so nobody is alerted.
        return
    cause = max(counts, key=_SEVERITY.index)
    shown_error = error if cause is Cause.COPY_FAILED else ""
    memory.set_under_replication(name, UnderReplication(cause, counts[cause], shown_error))


def _examine_group(state: Copies, job: JobRecord, holders: Holders) -> _Examination:
    yield None
    memory = state.transfers
    name = job.info.name
    links = list(filter(None, map(state.agents.active_link, holders)))
    if not links:
        return (yield from _examine_absent(state, job, holders))
    if not needs_holder(state, holders, memory.now_ms):
        present = sum(not _is_absent(state.registry, holder) for holder in holders)
        return _Verdict(None if present >= HOLDERS_WANTED else Cause.HOLDER_ABSENT)
    source = links[0]
    traffic = Traffic.RESULTS if job.ended_at_ms is None else Traffic.REPAIRS
    size = state.registry.jobs.attempts.unstored.get(name, Counter[Holders]()).get(holders, 0)
    lane = Lane(traffic, source.agent_id, job.owner)
    wish = Wish(job, holders, source, lane, size, needs_same_release=True)
    if transfer := memory.find(name, source.agent_id):
        return _judge(state, wish, transfer.target_link)
    if traffic is Traffic.REPAIRS and source.agent_id in state.traffic.audits:
        # Only the audit can tell lost results from those that have expired.
        return _judge(state, wish, None)
    target = yield from choose_target(state, wish)
    if target is None:
        failures = list(list_paused(state, wish).values())
        is_awaited = _may_have_died(source, failures) or _expects_agents(state)
        if not failures:
            return _Verdict(Cause.NO_TARGET, is_awaited)
        return _Verdict(Cause.COPY_FAILED, is_awaited, failures[-1].error)
    if has_room(state, wish.lane):
        yield from _order_batch(state, wish, target)
    else:
        add_key(memory.waiting, wish.lane, name)
    return _judge(state, wish, target.link_id)


def _order_batch(state: Copies, wish: Wish, target: AgentLink) -> Steps:
    memory = state.transfers
    job = wish.job
    source = wish.source.agent_id
    failure = memory.list_failures(wish.failure_key).get(target.link_id)
    skipped: frozenset[int] = frozenset()
    if failure is not None and memory.now_ms < failure.paused_until_ms:
        skipped = failure.numbers
    results = yield from _find_batch(state, job, wish.holders, skipped)
    holder = locate_holder(state.registry, source)
    # Another pass may have ordered the same batch meanwhile.
    if results and holder is not None and memory.find(job.info.name, source) is None:
        memory.order_count += 1
        expected = tuple(ExpectedResult(*result) for result in results)
        name = job.info.name
        order = CopyResults(memory.order_count, name, job.index, job.owner, holder, expected)
        yield from open_transfer(
            state, wish, target, order, subject=source, timeout_ms=RESPONSE_TIMEOUT_MS
        )


def _judge(state: Copies, wish: Wish, target_link: LinkId | None) -> _Verdict:
    """Return the verdict on results for which a copy is ordered, or is about to be."""
    failures = state.transfers.list_failures(wish.failure_key)
    slow = {link_id: failure for link_id, failure in failures.items() if failure.is_slow}
    counted = list((slow | list_paused(state, wish)).values())
    if not counted:
        return _Verdict(Cause.COPYING, is_awaited=True)
    # If agents cannot reach each other, only the first job waits for the timeouts.
    is_promising = len(counted) < TARGETS_TRIED_MAX and target_link not in slow
    is_awaited = is_promising or _may_have_died(wish.source, counted)
    return _Verdict(Cause.COPY_FAILED, is_awaited, counted[-1].error)


def _may_have_died(source: AgentLink, failures: list[Failure]) -> bool:
    """Return whether the death of a source may be why copies from it have failed.

    Its job must not finish then, since its results would have to be computed again.
    """
    return any(
        source.last_message_ms <= failure.at_ms for failure in failures if not failure.numbers
    )


def _is_absent(registry: RegistryState, agent_id: AgentId) -> bool:
    """Return whether an agent is known not to serve. A new leader assumes that it does."""
    agent = registry.agents.get(agent_id)
    return agent is None or not agent.is_reachable or agent.absence is not None


def _expects_agents(state: Copies) -> bool:
    """Return whether possible targets may only have yet to find this leader."""
    if state.transfers.now_ms >= state.jobs.rollouts.takeover_ms + RECONNECTION_MS:
        return False
    outages = islice(state.agents.outages.values(), OUTAGES_EXAMINED_MAX)
    return any(outage.cause in (OutageCause.TAKEOVER, OutageCause.HANDSHAKE) for outage in outages)


def _examine_absent(state: Copies, job: JobRecord, holders: Holders) -> _Examination:
    """Treat a result whose only holder is absent like an attempt that still runs there."""
    is_absent = all(_is_absent(state.registry, holder) for holder in holders)
    cause = Cause.UNREACHABLE if is_absent else None
    if not job.awaits_copies or len(holders) > 1:
        return _Verdict(cause)
    [holder] = holders
    agent = state.registry.agents.get(holder)
    policy = job.info.policy
    if policy.is_at_most_once or policy.lost_after_ms is None or (policy.is_gang and job.failed):
        return _Verdict(cause, is_awaited=agent is not None and agent.is_reachable)
    is_overdue = (
        agent is None or agent.is_removed or _is_overdue(state, holder, policy.lost_after_ms)
    )
    if is_overdue and can_recompute(state.registry, job) and not state.registry.restore.is_held:
        results = yield from _find_batch(state, job, holders)
        if results:
            yield MarkResultsLost(holder, job.info.name, job.index, results)
    return _Verdict(cause, is_awaited=True)


def _is_overdue(state: Copies, agent_id: AgentId, lost_after_ms: int) -> bool:
    listening_ms = state.listening_ms(state.transfers.now_ms)
    outage = state.agents.outages.get(agent_id)
    if outage is None or state.brake.holds_replacements(listening_ms):
        return False
    return listening_ms >= outage.lost_since_ms + lost_after_ms


def _find_batch(
    state: Copies, job: JobRecord, holders: Holders, skipped: Container[int] = ()
) -> Generator[None, None, Results]:
    """Return some results of a group. The search runs backwards, since new ones are at the end."""
    memory = state.transfers
    table = state.registry.jobs.attempts
    name = job.info.name
    group_size = table.unstored.get(name, Counter[Holders]()).get(holders, 0)
    last_page = job.next // ROWS_PER_PAGE
    first_page = memory.cursors.get(name, {}).pop(holders[0], last_page)
    pages = chain(range(first_page, -1, -1), range(last_page, first_page, -1))
    results: list[tuple[int, int]] = []
    for page, found in table.find_held(name, holders, pages):
        results += (result for result in found if result[0] not in skipped)
        group_size -= len(found)
        if group_size <= 0:
            break
        if len(results) >= RESULTS_PER_BATCH:
            memory.cursors.setdefault(name, {})[holders[0]] = page
            break
        yield None
    return tuple(sorted(results))


def on_results_copied(state: Copies, event: ResultsCopied, now_ms: int) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is not None:
        link.last_message_ms = now_ms
    memory = state.transfers
    batch = memory.by_number.get(event.number)
    if batch is None or batch.target_link != event.link_id or batch.is_answered:
        return []
    order = batch.order
    assert isinstance(order, CopyResults)
    copied = _select(order, event.copied)
    empty = _select(order, event.empty)
    lost = _select(order, event.damaged)
    expired = _select(order, event.missing)
    failed = [number for number, _ in _select(order, event.failed)]
    if batch.lanes[0].traffic is Traffic.RESULTS:
        lost += expired
        expired = ()
    settled = [number for number, _ in (*copied, *empty, *lost, *expired)]
    if settled:
        note_success(state, batch, settled)
    if failed or not settled:
        at_fault = event.is_job_at_fault
        note_failure(state, batch, event.error, now_ms, is_job_at_fault=at_fault, numbers=failed)
    if not settled:
        _close(state, batch, now_ms)
        source = state.agents.links.get(batch.source_link)
        return [] if source is None else [ping_now(state, source, now_ms)]  # See `_may_have_died`.
    batch.is_answered = True
    effects: list[LeaderEffect] = []
    source_id = batch.source
    if lost:
        loss = MarkResultsLost(source_id, order.job, order.job_index, lost)
        effects.append(propose(state, loss, now_ms))
    command = RecordCopies(
        batch.target, source_id, order.job, order.job_index, copied, empty=empty, expired=expired
    )
    return [*effects, propose(state, command, now_ms, order.number)]


def _select(order: CopyResults, numbers: tuple[int, ...]) -> Results:
    """Return the results of an order with these numbers. An agent has no say on any other."""
    named = set(numbers)
    return tuple(
        (result.number, result.attempt) for result in order.results if result.number in named
    )


def _close(state: Copies, batch: Transfer, now_ms: int) -> None:
    assert isinstance(batch.order, CopyResults)
    state.transfers.close(batch)
    is_backlog = len(batch.order.results) >= RESULTS_PER_BATCH
    examine_soon(state, state.transfers, batch.order.job, now_ms, is_urgent=is_backlog)
    state.schedule_by(PeriodicTask.MAKE_COPIES, now_ms, now_ms)  # Its lane has room.


def on_copies_decided(
    state: Copies, command: RecordCopies, event: CommandDecided, now_ms: int
) -> None:
    batch = state.transfers.by_number.get(event.correlation_id)
    if batch is not None:
        is_job_known = state.registry.jobs.find(command.job) is not None
        if isinstance(event.outcome, Refused) and is_job_known:
            note_failure(state, batch, event.outcome.detail, now_ms, is_job_at_fault=False)
        _close(state, batch, now_ms)
    update_jobs(state.jobs, (command.job,), now_ms)


def on_results_damaged(
    state: LeaderContext, event: ResultsDamaged, now_ms: int
) -> list[LeaderEffect]:
    """Stop counting on an agent's copy. The command changes only what that agent holds."""
    link = state.agents.links.get(event.link_id)
    job = state.registry.jobs.find(event.job)
    if link is None or job is None or job.index >= event.fence:
        return []
    results = event.results[:RESULTS_PER_BATCH]
    lost = tuple((result.number, result.attempt) for result in results)
    return [propose(state, MarkResultsLost(link.agent_id, event.job, job.index, lost), now_ms)]
