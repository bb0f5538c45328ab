"""Predicts when an agent will have room for the instances of a job.

Each prediction has two times. The latest time follows from time limits alone, and backfill relies
on it. The likely time also guesses at tasks without a limit, and only chooses among agents. Both
are on the leader's monotonic clock.
"""

from collections.abc import Callable, Iterator
from copy import copy
from typing import Final, NamedTuple

from trimast.master.leader.allocator.scarcity import count_unneeded
from trimast.master.leader.closing_times import find_closing_ms
from trimast.master.leader.scheduler.feasibility import Snapshot, count_placeable, find_slack_ms
from trimast.master.leader.scheduler.memory.outlooks import NEVER_MS, Exit, Outlook, Slot
from trimast.master.leader.scheduler.placement import missing_share
from trimast.master.leader.scheduler.room import Room
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.scheduler.time_limits import (
    START_MS,
    allowed_run_ms,
    allowed_stop_ms,
    longest_stay_ms,
)
from trimast.master.registry.jobs.history import definition_of_attempt
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.model.gpu_shares import NO_SLOT
from trimast.model.ids import AgentId, JobName, TaskKey
from trimast.model.jobs.info import JOBS, JobInfo
from trimast.model.resources import NOTHING, Resources, total_scalars
from trimast.model.task_lifecycle import TaskState

GUESS_MIN_MS: Final = 60_000
"""A task without a time limit is assumed to run for as long again, and at least for this long."""
GUESS_RENEWALS: Final = 4
"""A guess expires after the remaining time that it predicts, divided by this number."""
NOTICE_MS: Final = 2_000
"""How far a forecast looks ahead for delays. It exceeds the delay of the next forecast."""


class _End(NamedTuple):
    likely_ms: int
    latest_ms: int = NEVER_MS


class _Use(NamedTuple):
    """Resources that are not free yet, and the job and task that use them, if any."""

    resources: Resources
    end: _End
    job: JobName | None = None
    task_key: TaskKey | None = None
    gpu_slot: int = NO_SLOT


class AgentForecast:
    """The future of one agent, if nothing else starts there.

    Attributes:
        overdue: The backfilled tasks that are slow to start or to store their results, each with
            the time that it needs at least. The slots assume that these tasks are stopped now.
    """

    def __init__(
        self, state: JobScheduler, snapshot: Snapshot, agent_id: AgentId, now_ms: int
    ) -> None:
        self.agent_id: Final = agent_id
        self.overdue: list[tuple[TaskRecord, int]] = []
        self._state = state
        self._job = snapshot.job
        self._now_ms = now_ms
        self._reservation = state.reservations.by_job.get(self._job.name)
        self._room = snapshot.add(agent_id)
        self._expires_ms = NEVER_MS
        self._jobs: dict[JobName, JobRecord] = {}
        self._uses = [*self._list_tasks(), *self._list_claims()]

    def summarize(self, limit: int) -> Outlook:
        """Return up to `limit` slots, with all that `is_current` needs to know."""
        return Outlook(
            slots=self._list_slots(limit),
            exits=list(self._list_exits()),
            limit=limit,
            size=len(self._uses),
            expires_ms=self._expires_ms,
            inputs=_read_inputs(self._state, self._job, self.agent_id),
            jobs=tuple(self._jobs.values()),
        )

    def _list_slots(self, limit: int) -> list[Slot]:
        """Return up to `limit` slots, the first one first. Services never make room."""
        likely = self._list_times(limit, lambda use: use.end.likely_ms)
        latest = likely
        if any(use.end.latest_ms != use.end.likely_ms for use in self._uses):
            latest = self._list_times(limit, lambda use: use.end.latest_ms)
        unneeded = count_unneeded(self._job.run.template.resources, self._room.total)
        missing = missing_share(self._job, self._room)
        too_late_ms = NEVER_MS
        slack_ms = find_slack_ms(self._job, self._room.time_left_ms)
        if slack_ms is not None and slack_ms >= 0:
            too_late_ms = self._now_ms + slack_ms + 1
            self._expire_by(too_late_ms)
        return [
            Slot(likely_ms, latest_ms, unneeded, missing, self.agent_id)
            for likely_ms, latest_ms in zip(likely, latest, strict=True)
            if likely_ms < too_late_ms
        ]

    def _list_exits(self) -> Iterator[Exit]:
        """Yield the tasks with a known end, and those that the job must wait for in any case.

        An overdue task is left out, since it is stopped only if it is in the way.
        """
        overdue_keys = {task.key for task, _ in self.overdue}
        lasting = (use.resources for use in self._uses if use.end.likely_ms == NEVER_MS)
        most = self._room.total - self._room.total.common(total_scalars(lasting))
        needed = self._job.run.template.resources.amounts
        for use in self._uses:
            if use.task_key is None or use.task_key in overdue_keys:
                continue
            if use.end.latest_ms < NEVER_MS:
                yield Exit(use.end.latest_ms, use.task_key, use.resources)
            elif use.end.likely_ms < NEVER_MS and not most.covers(needed + use.resources.amounts):
                yield Exit(0, use.task_key, use.resources)

    def find_in_the_way(self, count: int, start_ms: int) -> Iterator[TaskRecord]:
        """Yield the overdue tasks that must stop, so that `count` instances fit at `start_ms`."""
        room = self._idle_room()
        overdue_keys = {task.key for task, _ in self.overdue}
        for use in self._uses:
            if use.end.latest_ms > start_ms and use.task_key not in overdue_keys:
                self._occupy(room, use)
        for task, end_ms in self.overdue:
            if end_ms <= start_ms:
                continue
            trial = copy(room)
            trial.occupy(task.info.resources, task.gpu_slot)
            if count_placeable(self._job, trial, count) == count:
                room = trial
            else:
                yield task

    def _list_times(self, limit: int, end_of: Callable[[_Use], int]) -> list[int]:
        """Return when each of up to `limit` instances fits, going back from an idle agent."""
        room = self._idle_room()
        fitting = count_placeable(self._job, room, limit)
        times_ms = [self._now_ms] * fitting
        for use in sorted(self._uses, key=end_of, reverse=True):
            if not fitting:
                break
            self._occupy(room, use)
            left = count_placeable(self._job, room, fitting)
            times_ms[left:fitting] = [end_of(use)] * (fitting - left)
            fitting = left
        return times_ms

    def _idle_room(self) -> Room:
        room = copy(self._room)
        room.vacate()
        room.running = 0
        room.is_failing = False  # A backoff also passes with time.
        return room

    def _occupy(self, room: Room, use: _Use) -> None:
        room.occupy(use.resources, use.gpu_slot)
        if use.job == self._job.name:
            room.running += 1

    def _list_tasks(self) -> Iterator[_Use]:
        executors = set[object]()
        for task in self._state.registry.tasks_of_agent(self.agent_id):
            if not task.holds_resources:
                continue
            if task.framework_id == JOBS:
                end = self._predict(task)
                yield _Use(task.info.resources, end, task.instance_id.job, task.key, task.gpu_slot)
                continue
            yield _Use(task.info.resources, self._guess(task), task_key=task.key)
            if task.info.executor is not None and task.executor_key not in executors:
                executors.add(task.executor_key)
                yield _Use(task.info.executor.resources, self._guess(task))

    def _list_claims(self) -> Iterator[_Use]:
        """Yield the starts in flight, and the room that is kept for others."""
        starts = self._state.starts
        for name in starts.by_agent.get(self.agent_id, ()):
            record = self._state.registry.jobs.records.get(name)
            if record is None:
                continue
            job = record.info
            self._expire_by(self._now_ms)
            count = starts.on_agents[name][self.agent_id]
            end = _End(self._now_ms + GUESS_MIN_MS)
            if (stay_ms := longest_stay_ms(job)) is not None:
                end = _by(self._now_ms + stay_ms)
            yield from [_Use(job.run.template.resources, end, job.name)] * count
        kept = self._room.owed + self._room.withheld
        if kept != NOTHING:
            yield _Use(kept, _End(self._now_ms))

    def _predict(self, task: TaskRecord) -> _End:
        """Return when the task of a job frees its resources. A pause does not stop its clock."""
        record = self._state.registry.jobs.records.get(task.instance_id.job)
        if record is None:
            return self._guess(task)
        job = definition_of_attempt(record, task.instance_id.attempt)
        self._jobs[job.name] = record
        if task.kill is not None or record.cancelled:
            return self._predict_stop(job)
        if job.policy.is_service:
            return _End(NEVER_MS)
        run_ms = allowed_run_ms(job)
        if run_ms is None:
            return self._guess(task)
        if task.state in {TaskState.STAGING, TaskState.STARTING}:
            due_ms = self._to_monotonic(task.launched_clock_ms) + START_MS
            rest_ms = run_ms + allowed_stop_ms(job)
        elif self._may_have_started_too_late(task, job):
            due_ms = self._to_monotonic(task.launched_clock_ms) + START_MS + run_ms
            rest_ms = allowed_stop_ms(job)
        elif job.run.store:
            due_ms = self._to_monotonic(task.running_since_ms or task.launched_clock_ms) + run_ms
            rest_ms = allowed_stop_ms(job)
        else:
            # Its agent stops it, so it is not overdue during the grace period.
            due_ms = self._to_monotonic(task.running_since_ms or task.launched_clock_ms) + run_ms
            due_ms += allowed_stop_ms(job)
            rest_ms = 0
        late_ms = self._now_ms + NOTICE_MS - due_ms
        if late_ms <= 0:
            self._expire_by(due_ms - NOTICE_MS + 1)
            return _by(due_ms + rest_ms)
        end_ms = due_ms + late_ms + rest_ms
        if not self._is_backfilled(task, job):
            self._expire_by(self._now_ms + late_ms // GUESS_RENEWALS)
            return _End(end_ms + late_ms)  # The delay is assumed to last for as long again.
        self.overdue.append((task, end_ms))
        return self._predict_stop(job)

    def _predict_stop(self, job: JobInfo) -> _End:
        self._expire_by(self._now_ms)
        end_ms = self._now_ms + allowed_stop_ms(job)
        if self._reservation is not None:
            # The time of a stop is not recorded. The start must not recede during its grace period,
            # since that would admit further backfill.
            end_ms = min(end_ms, self._reservation.starts_ms.get(self.agent_id, NEVER_MS))
        return _by(max(end_ms, self._now_ms))

    def _guess(self, task: TaskRecord) -> _End:
        """Guess at an end. The limit of a framework's task is up to its executor."""
        launched_ms = self._to_monotonic(task.launched_clock_ms)
        limit_ms = task.info.max_completion_ms
        if limit_ms is not None and launched_ms + limit_ms > self._now_ms:
            self._expire_by(launched_ms + limit_ms)
            return _End(launched_ms + limit_ms)
        remaining_ms = max(GUESS_MIN_MS, self._now_ms - launched_ms)
        self._expire_by(self._now_ms + remaining_ms // GUESS_RENEWALS)
        return _End(self._now_ms + remaining_ms)

    def _expire_by(self, expires_ms: int) -> None:
        self._expires_ms = min(self._expires_ms, expires_ms)

    def _is_backfilled(self, task: TaskRecord, job: JobInfo) -> bool:
        reservation = self._reservation
        if reservation is None or job.name == self._job.name:
            return False
        if reservation.yields_to(job) or self._state.registry.restore.protects(task):
            return False
        held_since_ms = reservation.held_since_ms.get(self.agent_id, NEVER_MS)
        return task.launched_clock_ms > held_since_ms and reservation.may_lend_to(job)

    def _may_have_started_too_late(self, task: TaskRecord, job: JobInfo) -> bool:
        """Return whether a task that an earlier leader has backfilled was slow to start.

        There may have been no leader to prevent that start, so the task can count only on the time
        for which it was admitted.
        """
        if self._reservation is None or not self._is_backfilled(task, job):
            return False
        is_inherited = self._to_monotonic(task.launched_clock_ms) < self._reservation.made_ms
        return is_inherited and task.running_since_ms > task.launched_clock_ms + START_MS

    def _to_monotonic(self, clock_ms: int) -> int:
        return self._now_ms + clock_ms - self._state.clock_ms(self._now_ms)


def is_current(state: JobScheduler, job: JobInfo, agent_id: AgentId, outlook: Outlook) -> bool:
    """Return whether a new forecast would find the same slots, apart from its guesses."""
    if outlook.inputs is None or state.reservations.now_ms >= outlook.expires_ms:
        return False
    records = state.registry.jobs.records
    for record in outlook.jobs:
        if records.get(record.info.name) is not record:
            return False
    return outlook.inputs == _read_inputs(state, job, agent_id)


def _read_inputs(state: JobScheduler, job: JobInfo, agent_id: AgentId) -> object:
    """Return the values that decide a forecast, or None if the plans of other jobs do too."""
    registry = state.registry
    link = state.agents.link_of.get(agent_id)
    has_volumes = job.run.claims or agent_id in registry.volumes
    if link is None or has_volumes or agent_id in state.starts.by_agent:
        return None
    for holder in state.reservations.by_agent.get(agent_id, ()):
        if holder != job.name:
            return None
    return (
        job,
        registry.restore,
        registry.agents[agent_id],
        find_closing_ms(state, registry.agents[agent_id]),
        state.ledger.accounts[agent_id].total,
        state.agents.status(agent_id),
        link.link_id,
        link.broken_gpus,
        *registry.tasks_of_agent(agent_id),
    )


def _by(end_ms: int) -> _End:
    return _End(likely_ms=end_ms, latest_ms=end_ms)
