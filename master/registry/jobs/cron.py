"""Cron jobs, which start no instances themselves but submit another job for each run.

A cron job remembers the due times that it has handled, so none runs twice. A single high-water mark
would do that too, but one leader whose clock is years ahead would then stop the job for years.
"""

from datetime import UTC, datetime
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.command import Commit
from trimast.master.registry.jobs.command import JobCommand, validate_start
from trimast.master.registry.jobs.images import with_open_pin
from trimast.master.registry.jobs.limits import validate_budget, validate_retention
from trimast.master.registry.jobs.records import CronState, DueSpan, HoldCause, JobRecord, JobState
from trimast.master.registry.jobs.sizes import size_of_info
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.outcome import APPLIED, Outcome, refused
from trimast.master.registry.results.needs import must_stay
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.jobs.choices import Overlap
from trimast.model.jobs.names import cron_job_of
from trimast.model.refusal import RefusalReason
from trimast.model.releases import Rule

RUNS_MAX: Final = 10
"""How many runs of each cron job stay listed, so that a job that runs every minute does not evict
all others from the history.
"""
PAST_RUNS_MAX: Final = 90
"""How many runs before those keep their status and their output."""
_LATEST_S: Final = 253_402_300_799
"""The end of the year 9999. Whatever is in the log, `apply` must not raise."""
ACTIVE_MAX: Final = 100
EARLIER_RUN: Final = "an earlier run had not finished"
WRONG_CLOCK_MS: Final = 300_000
"""A last run that lies further in the future was started by a leader whose clock was wrong."""
STEP_MIN_MS: Final = 60_000
"""A smaller change of the skew cannot jump over a whole minute of the schedule."""
SPANS_MAX: Final = 32


class RunCronJob(JobCommand):
    """Submits the run of a cron job that was due at `due_ms`, unless there was a later one.

    The cron job is held if its owner may no longer run it.
    """

    job: JobName
    due_ms: int

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None or job.schedule is None or job.held or job.cancelled:
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.job} is not an active cron job")
        schedule = job.schedule
        if is_past(schedule, self.due_ms, commit.at_ms):
            return refused(
                RefusalReason.NOTHING_TO_DO, f"this run of {self.job} has already been handled"
            )
        if job.is_enrolled:
            error = validate_start(job.owner, state.access.grant_of(job.owner), job)
            if error is not None:
                held = job.with_hold(HoldCause.PERMISSIONS, error)
                state.jobs.put(held, commit.at_ms)
                return APPLIED
        latest = DueSpan(self.due_ms, self.due_ms, commit.skew_ms)
        schedule = replace(schedule, handled=_add_span(schedule.handled, latest))
        if state.follows(Rule.COUNT_SKIPPED_RUNS):
            schedule = replace(schedule, succeeded_at_ms=find_last_success(state.jobs, schedule))
        runs = [name for name in schedule.runs if name in state.jobs.records]
        active = [name for name in runs if state.jobs.records[name].ended_at_ms is None]
        name = run_name(self.job, self.due_ms)
        overlap = job.info.policy.cron.overlap if job.info.policy.cron is not None else Overlap.SKIP
        error = None
        if (active and overlap is Overlap.SKIP) or len(active) >= ACTIVE_MAX:
            error = EARLIER_RUN
        elif commit.budget is not None:
            error = validate_budget(state, job.owner, commit.budget, size_of_info(job.info))
            error = error or validate_retention(state, job.owner, job.info)
        if error is not None:
            schedule = replace(
                schedule, last_due_ms=self.due_ms, skipped_ms=self.due_ms, skip_reason=error
            )
            if state.follows(Rule.COUNT_SKIPPED_RUNS):
                schedule = replace(schedule, skips=schedule.skips + 1)
            _put(state.jobs, job, schedule, commit.at_ms)
            return APPLIED
        if overlap is Overlap.REPLACE:
            for active_name in active:
                earlier = state.jobs.records[active_name]
                replaced = earlier.cancelled or f"{name} takes its place"
                state.jobs.put(replace(earlier, cancelled=replaced), commit.at_ms)
        if name not in state.jobs.records:
            info = replace(job.info, name=name).with_policy(cron=None)
            run = JobRecord(info, commit.index, commit.at_ms, owner=job.owner, met=job.met)
            run = replace(run, submitter=job.submitter)
            run = run.starting_at(state.restore.first_attempt)
            run = with_open_pin(replace(run, uses_home=job.uses_home))
            state.jobs.put(replace(run, is_run=True, submit_skew_ms=commit.skew_ms), commit.at_ms)
            runs.append(name)
        schedule = replace(_prune_runs(state, schedule, runs), last_due_ms=self.due_ms, skips=0)
        _put(state.jobs, job, schedule, commit.at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"run job {run_name(self.job, self.due_ms)}"


def find_last_success(jobs: JobsState, schedule: CronState) -> int:
    """Return the wall-clock time at which a run last succeeded, or 0 if none is known."""
    if schedule.succeeded_at_ms is not None:
        return schedule.succeeded_at_ms
    runs = filter(None, map(jobs.find, schedule.runs))  # The time of a success may be missing.
    ends_ms = (run.ended_at_ms or 0 for run in runs if jobs.state_of(run) is JobState.DONE)
    return max(ends_ms, default=0)


def is_past(schedule: CronState, due_ms: int, now_ms: int) -> bool:
    """Return whether the run that is due at `due_ms` has already been handled."""
    if schedule.find_handled(due_ms) is not None:
        return True
    if due_ms > schedule.last_due_ms:
        return False
    # After a clock error it is unknown which runs were missed, so none is started late.
    was_clock_wrong = schedule.last_due_ms > now_ms + WRONG_CLOCK_MS
    return not was_clock_wrong or due_ms < now_ms - WRONG_CLOCK_MS


def _add_span(handled: tuple[DueSpan, ...], latest: DueSpan) -> tuple[DueSpan, ...]:
    """Extend the last span, unless the clock has jumped over times that are yet to come."""
    if not handled:
        return (latest,)
    previous = handled[-1]
    is_same_clock = abs(latest.skew_ms - previous.skew_ms) < STEP_MIN_MS
    if is_same_clock and previous.last_ms < latest.last_ms:
        return (*handled[:-1], replace(latest, first_ms=previous.first_ms))
    spans = sorted(handled)
    if len(spans) >= SPANS_MAX:
        # Closing the smallest gap may skip a few runs, whereas dropping a span could repeat some.
        index = min(range(1, len(spans)), key=lambda i: spans[i].first_ms - spans[i - 1].last_ms)
        upper = spans.pop(index)
        lower = spans[index - 1]
        spans[index - 1] = replace(lower, last_ms=max(lower.last_ms, upper.last_ms))
    return (*spans, latest)


def is_pruned(jobs: JobsState, job: JobRecord) -> bool:
    """Return whether a job is a run that its cron job no longer lists."""
    if not job.is_run:
        return False
    name = job.info.name
    cron_job = jobs.records.get(cron_job_of(name))
    if cron_job is None or cron_job.schedule is None:
        return False
    return name not in cron_job.schedule.runs


def run_name(job: JobName, due_ms: int) -> JobName:
    return JobName(f"{job}@{format_utc_time(due_ms)}")


def format_utc_time(at_ms: int) -> str:
    return datetime.fromtimestamp(min(at_ms // 1000, _LATEST_S), UTC).strftime("%Y-%m-%dT%H:%MZ")


def _put(jobs: JobsState, job: JobRecord, schedule: CronState, at_ms: int) -> None:
    jobs.put(replace(job, schedule=schedule), at_ms)


def _prune_runs(state: RegistryState, schedule: CronState, runs: list[JobName]) -> CronState:
    """Evict the oldest finished runs, and return the schedule with the remaining ones.

    A needed run stays as a job until the leader evicts it. It leaves the schedule, which would
    otherwise grow by a run each minute for as long as a pool keeps results.
    """
    jobs = state.jobs
    surplus = len(runs) - RUNS_MAX
    kept: list[JobName] = []
    past = list(schedule.past_runs)
    past_max = PAST_RUNS_MAX if state.follows(Rule.KEEP_RESULTS) else 0
    for name in runs:
        if surplus > 0 and name in jobs.finished:
            if not must_stay(state, jobs.records[name], state.clock_ms):
                jobs.retire(name)
                past.append(name)
            surplus -= 1
        else:
            kept.append(name)
    while len(past) > past_max:
        run = jobs.past.get(past.pop(0))
        if run is not None and not must_stay(state, run, state.clock_ms):
            jobs.forget_past(run.info.name)
    return replace(schedule, runs=tuple(kept), past_runs=tuple(past))
