"""The view of one job with its instances, results and schedule."""

from collections.abc import Iterable

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.leader.grace_periods import find_kill_time_ms
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.services.addresses import InstanceAddress
from trimast.master.views.cluster.results import find_under_replication
from trimast.master.views.jobs.attempts import (
    AttemptRow,
    attempt_rows,
    deciding_attempt,
    first_successes,
)
from trimast.master.views.jobs.checkpoints import describe_copies
from trimast.master.views.jobs.instance_rows import InstanceRow, decided_row, open_instances
from trimast.master.views.jobs.rows import JobRow, job_row
from trimast.master.views.services.rollouts import Rollout, describe_rollout
from trimast.model.ids import TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.jobs.under_replication import UnderReplication, describe_under_replication


class Schedule(Struct, frozen=True):
    """The runs of a cron job.

    Attributes:
        next_run_ms: When the next run is due, in milliseconds since the Unix epoch; or null.
        runs: The latest runs, newest first.
        skip_reason: Why the run that was due at `skipped_ms` was skipped, or "".
        skipped_ms: When the last skipped run was due, or null.
    """

    next_run_ms: int | None
    runs: list[JobRow]
    skip_reason: str
    skipped_ms: int | None


def _describe_schedule(state: LeaderState, job: JobRecord) -> Schedule | None:
    if job.schedule is None:
        return None
    runs = filter(None, map(state.registry.jobs.find, reversed(job.schedule.runs)))
    next_run_ms: int | None = None
    if not job.held and not job.cancelled:
        next_run_ms = state.jobs.cron.next_run_ms.get(job.info.name) or None
    return Schedule(
        next_run_ms,
        [job_row(state.registry, run, state) for run in runs],
        job.schedule.skip_reason,
        job.schedule.skipped_ms or None,
    )


class JobDetails(Struct, frozen=True):
    """A job with its unfinished instances, its latest results and its addresses.

    Attributes:
        job: The job, as in the list of jobs.
        instances: The unfinished instances with the lowest numbers, at most 100.
        failures: The most recent failures, oldest first; at most 100.
        successes: Those of the first 100 instances that are done.
        attempts: The finished attempts, if the job or the request has only one instance.
        addresses: The `host:port` of each running, healthy instance.
        labels: The labels of the job.
        request_id: The `request_id` of the latest submission that took effect, or "".
        schedule: The runs of a cron job, or null.
        rollout: The rolling update of a service, or null.
        omitted: How many entries `instances`, `failures` and `successes` each lack, if any. The
            list of instances has all of them. A `brief` response counts nothing.
        scarcity: Its unfetched results that are on fewer than two agents, or null.
        scarcity_note: The same as a sentence, or "".
    """

    job: JobRow
    instances: list[InstanceRow]
    failures: list[InstanceRow]
    successes: list[InstanceRow]
    attempts: list[AttemptRow]
    addresses: list[str]
    labels: dict[str, str]
    request_id: str
    schedule: Schedule | None
    rollout: Rollout | None
    omitted: dict[str, int] = field(default_factory=dict)
    scarcity: UnderReplication | None = None
    scarcity_note: str = ""


def job_details(
    state: LeaderState,
    job: JobRecord,
    only: int | None = None,
    addresses: Iterable[InstanceAddress] = (),
    now_ms: int = 0,
) -> JobDetails:
    """Return the details of a job.

    Args:
        only: The number of a single instance to show.
        addresses: The addresses of all serving instances, which are too slow to compute here.
        now_ms: The cluster time.
    """
    registry = state.registry
    failures = job.failures
    if only is None:
        successes = first_successes(registry, job)
    else:
        decided = tuple(filter(None, [deciding_attempt(registry, job, only)]))
        failures = tuple(attempt for attempt in decided if not attempt.is_success)
        successes = [attempt for attempt in decided if attempt.is_success]
    number = only
    if job.info.count == 1 and only is None:
        number = 0
    attempts: Iterable[AttemptRow] = []
    if number is not None:
        attempts = attempt_rows(registry, job, range(number, number + 1))
    details = replace(
        brief_details(state, job, now_ms),
        instances=[_complete_row(state, job, row) for row in open_instances(registry, job, only)],
        failures=[decided_row(registry, job, attempt) for attempt in failures],
        successes=[decided_row(registry, job, attempt) for attempt in successes],
        attempts=list(attempts),
        addresses=[address.first for address in addresses if only in (None, address.number)],
    )
    if only is not None:
        return details
    return replace(details, omitted=_count_omitted(details))


def _complete_row(state: LeaderState, job: JobRecord, row: InstanceRow) -> InstanceRow:
    """Add what only the leader knows about a running instance."""
    task = state.registry.tasks.get(TaskKey(JOBS, row.task_id))
    if task is None or not row.agent_id:
        return row
    if (kill_ms := find_kill_time_ms(state, task)) is not None:
        row = replace(row, killed_at_ms=state.to_wall(kill_ms))
    if job.info.run.checkpoint:
        row = replace(row, checkpoint=describe_copies(state, task))
    return row


def _count_omitted(details: JobDetails) -> dict[str, int]:
    if details.job.is_cron:
        return {}
    row = details.job
    counts = {
        "instances": row.running + row.unreachable + row.waiting - len(details.instances),
        "failures": row.failed - len(details.failures),
        "successes": row.done - len(details.successes),
    }
    return {name: count for name, count in counts.items() if count > 0}


def brief_details(state: LeaderState, job: JobRecord, now_ms: int) -> JobDetails:
    """Return the details of a job without its instances, attempts and addresses."""
    scarcity = find_under_replication(state, job)
    return JobDetails(
        job_row(state.registry, job, state),
        instances=[],
        failures=[],
        successes=[],
        attempts=[],
        addresses=[],
        labels=dict(job.info.run.template.labels),
        request_id=job.request_id,
        scarcity=scarcity,
        scarcity_note=describe_under_replication(scarcity) if scarcity else "",
        schedule=_describe_schedule(state, job),
        rollout=describe_rollout(state.registry, job, now_ms)
        if job.info.policy.is_service
        else None,
    )
