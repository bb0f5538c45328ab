"""Keeps a reservation where its job can start first, and keeps backfilled work out of its way.

This is EASY backfill. Source: Lifka, "The ANL/IBM SP Scheduling System", JSSPP 1995.
`Reservation.lends_to` admits the work, by the expected starts that are computed here.

The functions are generators that yield at the end of each event loop iteration. Anything may change
there, including the time.
"""

from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Final, NamedTuple, TypeVar

from trimast.master.leader.jobs.feasibility import Snapshot, eligible_agents
from trimast.master.leader.jobs.forecast import NEVER_MS, AgentForecast, Slot
from trimast.master.leader.jobs.interfaces import PlanContext
from trimast.master.leader.jobs.memory.reservations import Reservation
from trimast.master.registry.records import TaskRecord
from trimast.model.ids import AgentId
from trimast.model.jobs.info import InstanceId, JobInfo

FORECAST_MAX: Final = 200
"""The approximate limit of tasks and slots to examine in one event loop iteration."""
COST_PER_AGENT: Final = 5
"""Examining an agent costs as much as this many tasks."""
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
    state: PlanContext, job: JobInfo, agent_ids: Iterable[AgentId], count: int
) -> Steps[list[Slot]]:
    """Return the slots in which up to `count` instances can start first, in that order."""
    best: list[Slot] = []
    for batch in _forecast_in_batches(state, job, agent_ids, lambda _: count):
        candidates = sorted(best + batch.slots)
        best = []
        placed = Counter[AgentId]()
        for slot in candidates:
            if len(best) < count and batch.snapshot.count_left(slot.agent_id, placed, 1):
                best.append(slot)
                placed[slot.agent_id] += 1
        if not batch.is_last:
            yield ()
    return best


def review_reservation(state: PlanContext, job: JobInfo, reservation: Reservation) -> Steps[None]:
    """Update the expected start of a starving job, or drop its reservation if there is none."""
    reservations = state.jobs.reservations
    reservation.priority = job.policy.priority
    agents = reservation.agents
    slots = yield from update_starts(state, job, reservation)
    is_useless = len(slots) < job.min_started and not reservation.awaits_agents
    if is_useless and reservations.holds(job.name, agents):
        reservations.drop(job.name)


def move_if_better(state: PlanContext, job: JobInfo, reservation: Reservation) -> Steps[None]:
    """Search all agents for an earlier start, unless the last search is recent."""
    reservations = state.jobs.reservations
    pause_ms = SEARCH_EVERY_MS + SEARCH_MS_PER_AGENT * len(state.allocator.agents)
    due_ms = max(reservation.made_ms, reservation.searched_ms) + pause_ms
    if reservation.awaits_agents or reservations.now_ms < due_ms:
        return
    agents = reservation.agents
    found = yield from find_first_slots(state, job, eligible_agents(state, job), agents.total())
    reservation.searched_ms = reservations.now_ms
    if count_by_agent(found) == agents:
        return
    present = yield from update_starts(state, job, reservation)
    # Long tasks may have started on the best agents during the search.
    found = yield from find_first_slots(state, job, count_by_agent(found), agents.total())
    if reservations.holds(job.name, agents) and _is_better(state, job, reservation, found, present):
        reservations.move(job.name, count_by_agent(found), state.clock_ms(reservations.now_ms))
        yield from update_starts(state, job, reservation)


def count_by_agent(slots: Iterable[Slot]) -> Counter[AgentId]:
    return Counter(slot.agent_id for slot in slots)


def update_starts(state: PlanContext, job: JobInfo, reservation: Reservation) -> Steps[list[Slot]]:
    """Record when a job needs its agents, stop late backfill, and return the slots."""
    reservations = state.jobs.reservations
    agents = reservation.agents
    slots: list[Slot] = []
    suspects: list[list[AgentForecast]] = []
    for batch in _forecast_in_batches(state, job, agents, agents.__getitem__):
        slots += batch.slots
        suspects.append([forecast for forecast in batch.forecasts if forecast.overdue])
        if not batch.is_last:
            yield ()
    if not reservations.holds(job.name, agents):
        return slots
    starts_ms = _find_starts(job, agents, slots, lambda slot: slot.latest_ms)
    reservations.set_starts(job.name, starts_ms)
    deadlines_ms = _find_starts(job, agents, slots, lambda slot: slot.likely_ms) | starts_ms
    for forecasts in filter(None, suspects):
        if not reservations.holds(job.name, agents):
            break
        late: list[TaskRecord] = []
        for forecast in forecasts:
            count = agents[forecast.agent_id] if job.policy.is_gang else 1
            late += forecast.find_in_the_way(count, deadlines_ms.get(forecast.agent_id, NEVER_MS))
        # A task that has changed since its forecast is judged again in the next pass.
        yield [task.instance_id for task in late if state.registry.tasks.get(task.key) is task]
    return slots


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
    state: PlanContext,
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
    now_ms = state.jobs.reservations.now_ms
    wait_ms = _combine(job, [slot.likely_ms for slot in present]) - now_ms
    longest_wait_ms = _combine(job, [slot.latest_ms for slot in found]) - now_ms
    if longest_wait_ms + GAIN_MIN_MS <= wait_ms:
        return True
    # Every guess may be wrong. So each stay must outlast all earlier ones together, and eventually
    # one is long enough for the tasks to finish.
    stayed_ms = state.clock_ms(now_ms) - max(reservation.held_since_ms.values())
    if 2 * stayed_ms < now_ms - reservation.made_ms:
        return False
    likely_wait_ms = _combine(job, [slot.likely_ms for slot in found]) - now_ms
    return GUESS_FACTOR * likely_wait_ms + GAIN_MIN_MS <= wait_ms


def _combine(job: JobInfo, times_ms: Sequence[int]) -> int:
    """Return the mean start of instances that get room at these times."""
    if job.policy.is_gang:
        return max(times_ms)
    return sum(times_ms) // len(times_ms)


class _Batch(NamedTuple):
    snapshot: Snapshot
    forecasts: list[AgentForecast]
    slots: list[Slot]
    is_last: bool


def _forecast_in_batches(
    state: PlanContext,
    job: JobInfo,
    agent_ids: Iterable[AgentId],
    limit_on: Callable[[AgentId], int],
) -> Iterator[_Batch]:
    """Yield the forecasts of the agents that are still registered, while the job exists."""
    left = list(agent_ids)
    while left and job.name in state.registry.jobs.records:
        snapshot = Snapshot(state, job, may_backfill=False)
        forecasts: list[AgentForecast] = []
        slots: list[Slot] = []
        cost = 0
        while left and cost + len(slots) < FORECAST_MAX:
            agent_id = left.pop()
            cost += COST_PER_AGENT
            if agent_id in state.registry.agents:
                forecast = AgentForecast(state, snapshot, agent_id, state.jobs.reservations.now_ms)
                forecasts.append(forecast)
                slots += forecast.list_slots(limit_on(agent_id))
                cost += forecast.size
        yield _Batch(snapshot, forecasts, slots, is_last=not left)
