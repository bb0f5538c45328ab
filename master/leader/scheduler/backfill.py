"""Keeps a reservation where its job can start first, and keeps backfilled work out of its way.

This is EASY backfill. Source: Lifka, "The ANL/IBM SP Scheduling System", JSSPP 1995.
`Reservation.lends_to` admits the work, by the expected starts that are computed here.

The functions are generators that yield at the end of each event loop iteration. Anything may change
there, including the time.
"""

from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Final, NamedTuple, TypeVar

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.scheduler.feasibility import Snapshot, eligible_agents
from trimast.master.leader.scheduler.forecast import AgentForecast, is_current
from trimast.master.leader.scheduler.memory.outlooks import NEVER_MS, Outlooks, Slot
from trimast.master.leader.scheduler.memory.reservations import Reservation
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.scheduler.time_limits import START_MS
from trimast.master.leader.scheduler.whole_agents import size_on
from trimast.master.registry.records import TaskRecord
from trimast.model.ids import AgentId
from trimast.model.jobs.info import InstanceId, JobInfo

FORECAST_MAX: Final = 200
"""The approximate limit of tasks and slots to examine in one event loop iteration."""
COST_PER_AGENT: Final = 5
"""Examining an agent costs as much as this many tasks."""
EXITS_MAX: Final = 2_000
"""The most forecast exits to sum up in one event loop iteration."""
SEARCH_EVERY_MS: Final = 10_000
SEARCH_MS_PER_AGENT: Final = 50
"""The pause between two searches for a better place. It grows with their cost."""
GAIN_MIN_MS: Final = 60_000
"""A reservation moves only if its job then starts at least this much earlier."""
GUESS_FACTOR: Final = 4
"""It moves on a guess only if its present wait is also this many times as long."""

_Result = TypeVar("_Result")
Steps = Generator[Sequence[InstanceId], None, _Result]
"""Work in batches. Each step yields the attempts to stop."""


def find_first_slots(
    state: JobScheduler, job: JobInfo, agent_ids: Iterable[AgentId], count: int, outlooks: Outlooks
) -> Steps[list[Slot]]:
    """Return the slots in which up to `count` instances can start first, and update `outlooks`."""
    reservations = state.reservations
    # A gang may exchange each of its slots for a later one.
    kept_count = 2 * count if job.policy.is_gang else count
    best: list[Slot] = []
    for batch in _forecast_in_batches(state, job, agent_ids, lambda _: count, outlooks):
        reservations.review_by(max(batch.expires_ms, reservations.now_ms + _pause_ms(state)))
        best = _take_usable(batch.snapshot, sorted(best + batch.slots), kept_count)
        if not batch.is_last:
            yield ()
    return _spare_early_slots(best, count)


def _take_usable(snapshot: Snapshot, slots: list[Slot], count: int) -> list[Slot]:
    """Return the first `count` slots that the volumes of the job allow together."""
    if snapshot.pins is None:
        return slots[:count]
    usable: list[Slot] = []
    placed = Counter[AgentId]()
    for slot in slots:
        if len(usable) < count and snapshot.count_left(slot.agent_id, placed, 1):
            usable.append(slot)
            placed[slot.agent_id] += 1
    return usable


def _spare_early_slots(slots: list[Slot], count: int) -> list[Slot]:
    """Return the last `count` of the sorted slots that are free when a gang can first start.

    Earlier slots would idle until then. They are the "extra nodes" of EASY, which any job may use.
    """
    start_ms = max((slot.latest_ms for slot in slots[:count]), default=NEVER_MS)
    if len(slots) <= count or start_ms == NEVER_MS:
        return slots[:count]
    # The tasks of one running gang have started, and so will end, a moment apart.
    in_time = [slot for slot in slots if slot.latest_ms <= start_ms + START_MS]
    return sorted(in_time, key=lambda slot: -slot.latest_ms)[:count]


def _pause_ms(state: LeaderContext) -> int:
    return SEARCH_EVERY_MS + SEARCH_MS_PER_AGENT * len(state.allocator.agents)


def review_reservation(state: JobScheduler, job: JobInfo, reservation: Reservation) -> Steps[None]:
    """Update the expected start of a starving job, or drop its reservation if there is none."""
    reservations = state.reservations
    reservation.priority = job.policy.priority
    agents = reservation.agents
    slots = yield from update_starts(state, job, reservation)
    is_useless = len(slots) < job.min_started and not reservation.awaits_agents
    if is_useless and reservations.holds(job.name, agents):
        reservations.drop(job.name)


def move_if_better(state: JobScheduler, job: JobInfo, reservation: Reservation) -> Steps[None]:
    """Search all agents for an earlier start, unless the last search is recent."""
    reservations = state.reservations
    due_ms = max(reservation.made_ms, reservation.searched_ms) + _pause_ms(state)
    if reservation.awaits_agents or reservations.now_ms < due_ms:
        reservations.review_by(due_ms)
        return
    agents = reservation.agents
    count = agents.total()
    outlooks = reservation.outlooks
    found = yield from find_first_slots(state, job, eligible_agents(state, job), count, outlooks)
    reservation.searched_ms = reservations.now_ms
    if count_by_agent(found) == agents:
        return
    present = yield from update_starts(state, job, reservation)
    if not reservations.holds(job.name, agents):
        return
    if not _is_better(state, job, reservation, found, present):
        return
    # Long tasks may have started on the best agents during the search.
    found = yield from find_first_slots(state, job, count_by_agent(found), count, outlooks)
    if reservations.holds(job.name, agents) and _is_better(state, job, reservation, found, present):
        reservations.move(job.name, count_by_agent(found), state.clock_ms(reservations.now_ms))
        yield from update_starts(state, job, reservation)


def count_by_agent(slots: Iterable[Slot]) -> Counter[AgentId]:
    return Counter(slot.agent_id for slot in slots)


def update_starts(state: JobScheduler, job: JobInfo, reservation: Reservation) -> Steps[list[Slot]]:
    """Record when a job needs its agents, stop late backfill, and return the slots."""
    reservations = state.reservations
    agents = reservation.agents
    slots: list[Slot] = []
    suspects: list[list[AgentForecast]] = []
    for batch in _forecast_in_batches(state, job, agents, agents.__getitem__, reservation.outlooks):
        reservations.review_by(batch.expires_ms)
        slots += batch.slots
        suspects.append([forecast for forecast in batch.forecasts if forecast.overdue])
        if not batch.is_last:
            yield ()
    if not reservations.holds(job.name, agents):
        return slots
    if job.policy.is_exclusive:
        sizes = (
            size_on(state, job, known).amounts for known in agents if known in state.registry.agents
        )
        reservation.whole = max(sizes, key=lambda size: size.scalars, default=reservation.whole)
    now_ms = reservations.now_ms
    starts_ms = _find_starts(job, agents, slots, lambda slot: max(now_ms, slot.latest_ms))
    reservations.review_by(min(starts_ms.values(), default=NEVER_MS))
    reservations.set_starts(job.name, starts_ms)
    deadlines_ms = _find_starts(job, agents, slots, lambda slot: max(now_ms, slot.likely_ms))
    deadlines_ms |= starts_ms
    for forecasts in filter(None, suspects):
        if not reservations.holds(job.name, agents):
            break
        late: list[TaskRecord] = []
        for forecast in forecasts:
            count = agents[forecast.agent_id] if job.policy.is_gang else 1
            late += forecast.find_in_the_way(count, deadlines_ms.get(forecast.agent_id, NEVER_MS))
        # A task that has changed since its forecast is judged again in the next pass.
        yield [task.instance_id for task in late if state.registry.tasks.get(task.key) is task]
    yield from _lend_extra_room(state, job, reservation, agents)
    return slots


def _lend_extra_room(
    state: JobScheduler, job: JobInfo, reservation: Reservation, agents: Counter[AgentId]
) -> Steps[None]:
    """Release the free resources that a job will not need even when it starts."""
    reservations = state.reservations
    # Every job needs some CPU time, so nothing is left of an agent whose CPUs are all needed.
    cpus_milli = reservation.per_instance.scalar_milli("cpus")
    cost = 0
    for agent_id, instances in agents.items():
        agent = state.registry.agents.get(agent_id)
        if agent is None or agent.info.resources.scalar_milli("cpus") <= instances * cpus_milli:
            continue
        if cost >= EXITS_MAX:
            yield ()
            cost = 0
        if not reservations.holds(job.name, agents):
            return
        outlook = reservation.outlooks.get(agent_id)
        if outlook is None or agent_id not in state.registry.agents:
            continue
        cost += COST_PER_AGENT + len(outlook.exits)
        start_ms = reservation.starts_ms.get(agent_id, 0)
        exits = (exit_ for exit_ in outlook.exits if exit_.latest_ms <= start_ms)
        before = reservation.count_missing(agent_id)
        reservations.set_leaving(job.name, agent_id, exits, state.registry.tasks)
        missing = reservation.count_missing(agent_id)
        free = state.ledger.accounts[agent_id].free
        has_extra = free.scalar_milli("cpus") > missing.scalar_milli("cpus")
        if has_extra and not missing.covers(before):
            reservations.note_released([agent_id])


def _find_starts(
    job: JobInfo, agents: Counter[AgentId], slots: Sequence[Slot], time_of: Callable[[Slot], int]
) -> dict[AgentId, int]:
    """Return when the job's first instance starts on each agent, where that is known."""
    starts_ms: dict[AgentId, int] = {}
    if not job.policy.is_gang:
        for slot in slots:
            starts_ms.setdefault(slot.agent_id, time_of(slot))
    elif len(slots) == agents.total():
        starts_ms = dict.fromkeys(agents, max(map(time_of, slots)))
    return {agent_id: start_ms for agent_id, start_ms in starts_ms.items() if start_ms < NEVER_MS}


def _is_better(
    state: JobScheduler,
    job: JobInfo,
    reservation: Reservation,
    found: Sequence[Slot],
    present: Sequence[Slot],
) -> bool:
    """Return whether the slots that were found are worth giving up the room gathered so far."""
    if len(found) < reservation.agents.total() or count_by_agent(found) == reservation.agents:
        return False
    if len(present) < len(found):
        return True  # A service has taken some of the room.
    now_ms = state.reservations.now_ms
    wait_ms = _mean_wait_ms(job, [slot.likely_ms for slot in present], now_ms)
    longest_wait_ms = _mean_wait_ms(job, [slot.latest_ms for slot in found], now_ms)
    if longest_wait_ms + GAIN_MIN_MS <= wait_ms:
        return True
    # Every guess may be wrong. So each stay must outlast all earlier ones together, and eventually
    # one is long enough for the tasks to finish.
    stayed_ms = state.clock_ms(now_ms) - max(reservation.held_since_ms.values())
    if 2 * stayed_ms < now_ms - reservation.made_ms:
        return False
    likely_wait_ms = _mean_wait_ms(job, [slot.likely_ms for slot in found], now_ms)
    return GUESS_FACTOR * likely_wait_ms + GAIN_MIN_MS <= wait_ms


def _mean_wait_ms(job: JobInfo, times_ms: Sequence[int], now_ms: int) -> int:
    """Return the mean wait of instances that get room at these times."""
    waits_ms = [max(0, time_ms - now_ms) for time_ms in times_ms]
    if job.policy.is_gang:
        return max(waits_ms)
    return sum(waits_ms) // len(waits_ms)


class _Batch(NamedTuple):
    """The slots of some agents, and the forecasts of those whose outlook was not current."""

    snapshot: Snapshot
    forecasts: list[AgentForecast]
    slots: list[Slot]
    expires_ms: int
    is_last: bool


def _forecast_in_batches(
    state: JobScheduler,
    job: JobInfo,
    agent_ids: Iterable[AgentId],
    limit_on: Callable[[AgentId], int],
    outlooks: Outlooks,
) -> Iterator[_Batch]:
    """Yield the slots of the agents that are still registered, while the job exists."""
    left = list(agent_ids)
    while left and job.name in state.registry.jobs.records:
        snapshot = Snapshot(state, job, may_backfill=False)
        forecasts: list[AgentForecast] = []
        slots: list[Slot] = []
        expires_ms = NEVER_MS
        cost = 0
        while left and cost + len(slots) < FORECAST_MAX:
            agent_id = left.pop()
            cost += COST_PER_AGENT
            if agent_id not in state.registry.agents:
                continue
            limit = limit_on(agent_id)
            outlook = outlooks.get(agent_id)
            if not (
                outlook and limit <= outlook.limit and is_current(state, job, agent_id, outlook)
            ):
                forecast = AgentForecast(state, snapshot, agent_id, state.reservations.now_ms)
                forecasts.append(forecast)
                outlook = forecast.summarize(limit)
                outlooks[agent_id] = outlook
            slots += outlook.slots[:limit]
            expires_ms = min(expires_ms, outlook.expires_ms)
            cost += outlook.size
        yield _Batch(snapshot, forecasts, slots, expires_ms, is_last=not left)
