"""Starts the runs of schedules that are due. Only the newest one of those that were missed."""

from typing import Final

from master.leader.chore import Chore
from master.leader.effects import LeaderEffect
from master.leader.jobs.budgets import budget_for
from master.leader.jobs.placing import update_jobs
from master.leader.jobs.stopping import stop_if_cancelled
from master.leader.proposing import propose
from master.leader.state import LeaderState
from master.registry.jobs.records import JobRecord
from master.registry.jobs.schedules import RunCronJob, is_past
from trimast.model.cron import last_due_ms, next_due_ms

CHECKED_MAX: Final = 5
"""Schedules that are checked in one event loop turn."""
CHECKED_EVERY_MS: Final = 60_000
"""Also if nothing is due before, since clocks are corrected."""


def run_schedules(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    calendar_ms = now_ms + state.calendar_offset_ms
    due = [name for name, check_ms in state.jobs.schedules.items() if check_ms <= now_ms]
    state.do_again(Chore.RUN_SCHEDULES, now_ms, is_more=len(due) > CHECKED_MAX)
    effects: list[LeaderEffect] = []
    for name in due[:CHECKED_MAX]:
        job = state.registry.jobs.records.get(name)
        run, next_ms = _check(job, calendar_ms) if job is not None else (None, None)
        if run is not None:
            assert job is not None
            budget = budget_for(state, state.registry.access.grant_of(job.owner))
            effects.append(propose(state, run, now_ms, budget=budget))
        wait_ms = CHECKED_EVERY_MS if next_ms is None else next_ms - calendar_ms
        state.jobs.schedules[name] = now_ms + min(wait_ms, CHECKED_EVERY_MS)
        state.jobs.next_run_ms[name] = next_ms
    return effects


def on_schedule_run(state: LeaderState, command: RunCronJob, now_ms: int) -> list[LeaderEffect]:
    """Also if it was refused, since the log may only have been overloaded: it is checked again."""
    job = state.registry.jobs.records.get(command.job)
    runs = job.schedule.runs if job is not None and job.schedule is not None else ()
    update_jobs(state, (command.job, *runs), now_ms)
    stop_if_cancelled(state, runs, now_ms)
    return []


def _check(job: JobRecord, calendar_ms: int) -> tuple[RunCronJob | None, int | None]:
    """The run that is due now, and the time of the next one."""
    cron, schedule = job.info.cron, job.schedule
    if cron is None or schedule is None or job.held or job.cancelled:
        return None, None
    try:
        next_ms = next_due_ms(cron, calendar_ms)
        due_ms = last_due_ms(cron, calendar_ms, after_ms=calendar_ms - cron.max_delay_ms)
    except ValueError:
        return None, None  # This master does not know the time zone; `explain` says so.
    if due_ms is None or is_past(schedule, due_ms, calendar_ms):
        return None, next_ms
    return RunCronJob(job.info.name, due_ms), next_ms
