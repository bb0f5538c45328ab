"""Gives results and checkpoints their second holders: the targets, limits, timeouts and backoff.

`results.py` and `checkpoints.py` only say what needs a copy, and what an outcome means. Their
passes are generators, and the registry may change at each `yield`.
"""

from collections.abc import Callable, Generator, Sequence
from typing import Final, NamedTuple

from trimast.master.leader.effects import LeaderEffect, SendOrder, propose
from trimast.master.leader.holders.state import Copies
from trimast.master.leader.holders.targets import find_target
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.results.transfers import (
    Failure,
    FailureKey,
    Lane,
    Pass,
    Steps,
    Subject,
    Traffic,
    Transfer,
)
from trimast.master.registry.collections import drop_key
from trimast.master.registry.command import Command
from trimast.master.registry.jobs.checkpoint_table import Holders
from trimast.master.registry.jobs.records import JobRecord
from trimast.model.agent_link import CopyCheckpoint, CopyResults, LinkId
from trimast.model.backoff import exponential_delay_ms

STEPS_MAX: Final = 100
"""The most steps of one pass in one event loop iteration."""
ORDERS_MAX: Final = 4
"""The same for its orders and commands."""
LANE_LIMITS: Final = {Traffic.RESULTS: 4, Traffic.REPAIRS: 1, Traffic.CHECKPOINTS: 4}
FAILURE_PAUSE_MS: Final = 30_000
"""The pause of a pair of agents, and the longest one for the checkpoints of a job."""
CHECKPOINT_PAUSE_MS: Final = 2_000
JOB_FAILURE_PAUSE_MS: Final = 600_000
"""The longest pause after failures that are due to the results of one job, such as their size."""
SLOW_FAILURE_MS: Final = 2_000
FAILURE_MEMORY_MS: Final = 3_600_000
"""For this long after its pause, a failure counts unless a transfer succeeds."""
FAILED_NUMBERS_MAX: Final = 10_000

Run = Callable[[Copies], Steps]


class Wish(NamedTuple):
    """Files of a job that need a further holder.

    Attributes:
        lane: The limit on the source's side.
        size: The number of the instances to which the files belong.
        needs_same_release: Whether an outdated agent and another one cannot exchange the files.
    """

    job: JobRecord
    holders: Holders
    source: AgentLink
    lane: Lane
    size: int = 1
    needs_same_release: bool = False

    @property
    def failure_key(self) -> FailureKey:
        is_checkpoint = self.lane.traffic is Traffic.CHECKPOINTS
        return FailureKey(self.source.link_id, self.job.info.name, is_checkpoint)


def make_copies(state: Copies, runs: Sequence[tuple[Pass, Run]], now_ms: int) -> list[LeaderEffect]:
    """Continue or begin each pass that is due, for a bounded time."""
    memory = state.transfers
    memory.now_ms = now_ms
    effects: list[LeaderEffect] = []
    for current, run in runs:
        if current.steps is not None or now_ms >= current.due_ms:
            current.steps = _advance(state, current.steps or run(state), effects)
    jobs = state.registry.jobs
    has_files = jobs.attempts.unstored or jobs.checkpoints.groups_on
    if any(current.steps is not None for current, _ in runs):
        state.reschedule(PeriodicTask.MAKE_COPIES, now_ms, is_more=True)
    elif has_files or memory.due or memory.open or memory.scarce or memory.settled_ms:
        surveys = (memory.result_survey.due_ms, memory.checkpoint_survey.due_ms)
        due_ms = min(now_ms + state.settings.tick_ms, *surveys, *memory.due.values())
        state.schedule_by(PeriodicTask.MAKE_COPIES, due_ms, now_ms)
    return effects


def _advance(state: Copies, steps: Steps, effects: list[LeaderEffect]) -> Steps | None:
    """Add the effects of some steps, and return the remaining steps, if there are any."""
    effects_max = len(effects) + ORDERS_MAX
    for count, step in enumerate(steps, 1):
        if isinstance(step, Command):
            effects.append(propose(state, step, state.transfers.now_ms))
        elif step is not None:
            effects.append(SendOrder(*step))
        if count >= STEPS_MAX or len(effects) >= effects_max:
            return steps
    return None


def expire_transfers(state: Copies) -> Steps:
    """Close the transfers whose target will not respond."""
    memory = state.transfers
    for name in list(memory.open):
        for transfer in list(memory.open.get(name, {}).values()):
            yield None
            if memory.find(name, transfer.subject) is not transfer or transfer.is_answered:
                continue
            is_gone = transfer.target_link not in state.agents.links
            has_outage = transfer.target in state.agents.outages
            if is_gone or has_outage or memory.now_ms >= transfer.expires_ms:
                memory.close(transfer)
                memory.due[name] = memory.now_ms


def expire_failures(state: Copies) -> Steps:
    memory = state.transfers
    links = state.agents.links
    for key, failures in list(memory.failures.items()):
        for target_link, failure in list(failures.items()):
            is_old = memory.now_ms >= failure.paused_until_ms + FAILURE_MEMORY_MS
            if is_old or key.source_link not in links or target_link not in links:
                drop_key(memory.failures, key, target_link)
            yield None


def has_room(state: Copies, lane: Lane) -> bool:
    return state.transfers.load[lane] < LANE_LIMITS[lane.traffic]


def list_lanes(wish: Wish, target: AgentLink) -> tuple[Lane, ...]:
    """Return the lanes of a transfer. Checkpoints are large, so they also load their target."""
    if wish.lane.traffic is Traffic.CHECKPOINTS:
        return wish.lane, Lane(Traffic.CHECKPOINTS, target.agent_id)
    return (wish.lane,)


def list_paused(state: Copies, wish: Wish) -> dict[LinkId, Failure]:
    """Return the failures that rule a target out for all of a wish, by the link of that target."""
    return {
        link_id: failure
        for link_id, failure in state.transfers.list_failures(wish.failure_key).items()
        if state.transfers.now_ms < failure.paused_until_ms
        and not 0 < len(failure.numbers) < wish.size
    }


def choose_target(state: Copies, wish: Wish) -> Generator[None, None, AgentLink | None]:
    """Return an agent that can begin to copy now. Those that have never failed come first."""
    failures = state.transfers.list_failures(wish.failure_key)
    excluded: list[dict[LinkId, Failure]] = (
        [failures, list_paused(state, wish)] if failures else [{}]
    )
    for links in excluded:

        def is_usable(link: AgentLink, links: dict[LinkId, Failure] = links) -> bool:
            if link.agent_id in state.agents.outages or link.link_id in links:
                return False
            if wish.needs_same_release and link.is_outdated != wish.source.is_outdated:
                return False
            return all(has_room(state, lane) for lane in list_lanes(wish, link)[1:])

        source = wish.source.agent_id
        if target := (yield from find_target(state, wish.job, wish.holders, source, is_usable)):
            return target
    return None


def open_transfer(
    state: Copies,
    wish: Wish,
    target: AgentLink,
    order: CopyResults | CopyCheckpoint,
    *,
    subject: Subject,
    timeout_ms: int,
) -> Steps:
    memory = state.transfers
    transfer = Transfer(
        order=order,
        job=wish.job.info.name,
        job_index=wish.job.index,
        subject=subject,
        lanes=list_lanes(wish, target),
        source=wish.source.agent_id,
        source_link=wish.source.link_id,
        target=target.agent_id,
        target_link=target.link_id,
        opened_ms=memory.now_ms,
        expires_ms=memory.now_ms + timeout_ms,
    )
    memory.add(transfer)
    yield target.link_id, order


def note_failure(
    state: Copies,
    transfer: Transfer,
    error: str,
    now_ms: int,
    *,
    is_job_at_fault: bool = True,
    numbers: Sequence[int] = (),
) -> None:
    """Have a pair of agents pause, with exponential backoff.

    Args:
        numbers: The only instances that have failed, if the job's others may succeed.
    """
    is_checkpoint = isinstance(transfer.order, CopyCheckpoint)
    key = FailureKey(transfer.source_link)
    first_ms = max_ms = FAILURE_PAUSE_MS
    if is_job_at_fault:
        key = FailureKey(transfer.source_link, transfer.job, is_checkpoint)
    if is_checkpoint:
        first_ms = CHECKPOINT_PAUSE_MS
    elif is_job_at_fault:
        max_ms = JOB_FAILURE_PAUSE_MS
    failures = state.transfers.failures.setdefault(key, {})
    earlier = failures.get(transfer.target_link)
    earlier_count = 0
    failed = frozenset(numbers)
    if earlier is not None and now_ms < earlier.paused_until_ms:
        earlier_count = earlier.earlier_count  # This is a part of the same try.
        failed |= earlier.numbers
    elif earlier is not None:
        earlier_count = earlier.earlier_count + 1
    pause_ms = exponential_delay_ms(earlier_count, first_ms=first_ms, max_ms=max_ms)
    failures[transfer.target_link] = Failure(
        at_ms=now_ms,
        paused_until_ms=now_ms + pause_ms,
        error=f"on {transfer.target}: {error}",
        earlier_count=earlier_count,
        is_slow=not numbers and now_ms - transfer.opened_ms >= SLOW_FAILURE_MS,
        numbers=failed if numbers and len(failed) <= FAILED_NUMBERS_MAX else frozenset(),
    )


def note_success(state: Copies, transfer: Transfer, numbers: Sequence[int] = ()) -> None:
    """Forget the failures that a transfer of these instances has refuted."""
    memory = state.transfers
    is_checkpoint = isinstance(transfer.order, CopyCheckpoint)
    of_job = FailureKey(transfer.source_link, transfer.job, is_checkpoint)
    for key in (FailureKey(transfer.source_link), of_job):
        for link_id, failure in list(memory.failures.get(key, {}).items()):
            left = failure.numbers.difference(numbers)
            is_refuted = bool(failure.numbers) or link_id == transfer.target_link
            if is_refuted and not left:
                drop_key(memory.failures, key, link_id)
            else:  # The source can be reached, so it is worth waiting for other targets.
                memory.failures[key][link_id] = failure._replace(is_slow=False, numbers=left)
