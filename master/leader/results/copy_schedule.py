"""Decides when the leader next looks at the copies of a job's results."""

from typing import Final

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.results.transfers import Transfers
from trimast.model.ids import JobName

BATCH_WAIT_MS: Final = 500
"""While a job runs, its results gather for this long, so that they share an order and a sync."""


def examine_soon(
    state: LeaderContext,
    copies: Transfers,
    name: JobName,
    now_ms: int,
    *,
    is_urgent: bool = False,
) -> None:
    """Have the results of a changed job examined. A job that waits for that comes first."""
    jobs = state.registry.jobs
    job = jobs.find(name)
    due_ms = now_ms + BATCH_WAIT_MS
    if is_urgent or job is None or job.ended_at_ms is not None or jobs.is_copying(job):
        due_ms = now_ms
    due = copies.due
    due[name] = min(due.get(name, due_ms), due_ms)
    state.schedule_by(PeriodicTask.MAKE_COPIES, due_ms, now_ms)


def schedule_survey(state: LeaderContext, now_ms: int) -> None:
    """Make sure that surveys run, unless all results and checkpoints are in stores."""
    jobs = state.registry.jobs
    has_work = jobs.attempts.unstored or jobs.census.awaiting_copies or jobs.checkpoints.groups_on
    if has_work and PeriodicTask.MAKE_COPIES not in state.due_ms:
        state.reschedule(PeriodicTask.MAKE_COPIES, now_ms, is_more=False)
