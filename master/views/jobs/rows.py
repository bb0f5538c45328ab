"""Views of jobs: the rows of listings, and details."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from trimast.master.leader.grace_periods import find_kill_time_ms
from trimast.master.leader.jobs.samples import samples_of
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.records import Instance, JobRecord, JobState
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.results.input_changes import find_mixed_inputs
from trimast.master.registry.results.needs import is_unfetched
from trimast.master.registry.services.readiness import serving_task
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_names import agent_name_of, hostname_of
from trimast.master.views.cluster.results import find_scarcity
from trimast.master.views.jobs.attempts import (
    INSTANCES_SHOWN,
    AttemptRow,
    InstanceStates,
    attempt_rows,
    deciding_attempt,
    first_successes,
)
from trimast.master.views.jobs.checkpoints import CheckpointCopy, describe_copies
from trimast.master.views.jobs.failure_groups import item_of
from trimast.master.views.jobs.health import (
    describe_skips,
    describe_wait,
    find_failure,
    is_preparing,
)
from trimast.master.views.jobs.report import started_at_ms
from trimast.master.views.services.addresses import InstanceAddress, address_of
from trimast.master.views.services.rollouts import Rollout, describe_rollout
from trimast.master.views.services.shortages import find_shortage
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, items_of, ports_of, task_id_of
from trimast.model.jobs.items import Parameter
from trimast.model.jobs.results import describe_full_disk, describe_mixed_inputs
from trimast.model.jobs.scarcity import Scarcity, describe_scarcity
from trimast.model.jobs.start_error import StartError
from trimast.model.resources import Resources
from trimast.model.strings import pluralize
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import format_timestamp

HIDDEN_FAILURES: Final = "it has failures, whose messages need the permission logs"


class Calls(Struct, frozen=True):
    """The calls of a job with `calls`. Running instances report theirs every few seconds.

    Only the leader has those reports, so a follower counts the calls of finished instances.

    Attributes:
        count: The number of calls in the job.
        done: The number of calls that have succeeded.
        failed: The number of calls that have failed.
    """

    count: int
    done: int
    failed: int


# A listing has up to 100,000 rows, and a frozen dataclass is several times slower to create.
class JobRow(Struct, frozen=True, gc=False):
    """One job in a listing.

    Attributes:
        name: The name of the job. That of another user is `USER/NAME`, unless it is a service.
        state: waiting, running, done, failed or cancelled.
        count: The number of instances.
        running: The number of running instances, excluding unreachable ones.
        unreachable: The number of instances on unreachable agents. They may still be running.
        waiting: The number of instances that are still to start.
        done: The number of instances that have succeeded.
        failed: The number of instances that have failed.
        cancelled: The number of instances that were cancelled before they had a result.
        priority: Jobs with a higher priority are scheduled first.
        role: The role whose share of the cluster the job uses.
        reason: Why the job is held, cancelled, failing or delayed, or when a cron job runs.
        index: A unique number that increases with each job. Names can be reused.
        owner: The user who submitted the job, or "".
        submitted_at_ms: The submission time, in milliseconds since the Unix epoch.
        ended_at_ms: The time at which the job finished, or null.
        is_service: Whether the instances are restarted whenever they exit.
        version: Increases with each change to what the instances run.
        modify_index: Increases with each change of the job's definition; see `check_index`.
        outdated: The number of instances that run another version.
        is_held: Whether the job starts no instances until it is released.
        results: The URL of the job's directory in its result store, or "" if it has none.
        is_cron: Whether the job starts runs on a schedule, each of which is a job.
        healthy: For a service, the number of instances that run and pass their check; else null.
        calls: The counts of its calls, or null if the job has no `calls`.
        lost_results: The number of instances of whose results every copy is damaged or missing.
        mixed_inputs: The jobs in `input_from` of which its running and successful instances have
            read different attempts. `reason` then has the remedy.
        done_on_full_disk: The number of successful instances during which the disk of their agent
            may have been full. `reason` then has the remedy.
        is_unfetched: Whether it has finished, and agents keep its results until you fetch them or
            forget the job.
        is_preparing: Whether all of its running instances still wait on their agents for files, an
            environment or their gang. `reason` then says for what.
        has_checkpoints: Whether its instances have left checkpoints, from which a retry resumes.
        key: The job's part of its task ids. It is its name, or `NAME~2` if that was taken.
        is_shared: Whether the members of its role may read, control and update it.
        resources: What each instance requests, such as `cpus:1;mem:128`.
        command: The start of its command line, or "" unless a listing has `details`.
        error: How the latest of its failed instances has failed, or "" like `command`.
    """

    name: str
    state: str
    count: int
    running: int
    unreachable: int
    waiting: int
    done: int
    failed: int
    cancelled: int
    priority: int
    role: str
    reason: str
    index: int
    owner: str
    submitted_at_ms: int
    ended_at_ms: int | None
    is_service: bool
    version: int
    modify_index: int
    outdated: int
    is_held: bool
    results: str
    is_cron: bool
    healthy: int | None
    calls: Calls | None
    lost_results: int = 0
    mixed_inputs: tuple[JobName, ...] = ()
    done_on_full_disk: int = 0
    is_unfetched: bool = False
    is_preparing: bool = False
    has_checkpoints: bool = False
    key: JobName = JobName("")
    is_shared: bool = False
    resources: str = ""
    command: str = ""
    error: str = ""


class InstanceRow(Struct, frozen=True):
    """One instance of a job.

    Attributes:
        number: The number of the instance, from 0.
        task_id: The id of the latest attempt, or "" if it is not known.
        state: waiting, staging, starting, running, unhealthy, stopping, unreachable, done, failed
            or cancelled.
        agent_id: The agent that runs the instance, or "".
        message: The message of the latest status update.
        ports: The ports of its agent that lead to its PORT, PORT1 and so on.
        exit_code: The exit code, once the instance has exited.
        agent_http: The agent's `host:port`, or "" if it has no HTTP server.
        agent_key: The `key` of the agent, as in the list of agents.
        gpus: The numbers of the instance's GPUs.
        restart_reason: Why the previous attempt terminated, or "" if there was none.
        last_error_line: That of its latest attempt, once it has ended; see `AttemptRow`.
        hostname: The address of its agent, or "".
        agent_name: The host name of the agent's machine if that is known, and otherwise `hostname`.
        item: Its array index, its item, or its parameters as in `rate=0.1 seed=3`. It is ""
            without any, and for users who may not read output.
        parameters: Its parameters by name. They are hidden like `item`.
        started_at_ms: The start of its running or deciding attempt, or null.
        ended_at_ms: The end of its deciding attempt, or null.
        peak_memory_bytes: The most memory that its deciding attempt used, or null.
        cpu_ms: The CPU time of its deciding attempt, or null.
        address: Its `host:port` while it is running and healthy, or "".
        version: The version of the job that it runs, or null if it is not running.
        failures: How many of its attempts have failed, while it is unfinished.
        reason: Why its deciding attempt ended, or null.
        start_error: Why it has failed to start, or null if it has not, or if that is unknown.
        killed_at_ms: When a stop or a drain sends it SIGKILL, or null. Listings have null.
        checkpoint: The copies of its checkpoint directory while it runs. Listings have null.
    """

    number: int
    task_id: TaskId
    state: str
    agent_id: AgentId
    message: str = ""
    exit_code: int | None = None
    agent_http: str = ""
    ports: tuple[int, ...] = ()
    gpus: str = ""
    restart_reason: str = ""
    last_error_line: str = ""
    hostname: str = ""
    agent_name: str = ""
    item: str = ""
    started_at_ms: int | None = None
    ended_at_ms: int | None = None
    peak_memory_bytes: int | None = None
    cpu_ms: int | None = None
    address: str = ""
    version: int | None = None
    failures: int = 0
    agent_key: str | None = None
    reason: EndReason | None = None
    start_error: StartError | None = None
    parameters: dict[str, Parameter] = field(default_factory=dict)
    killed_at_ms: int | None = None
    checkpoint: CheckpointCopy | None = None


_QUEUED_ROW: Final = JobRow(
    name="",
    state=JobState.WAITING.value,
    count=0,
    running=0,
    unreachable=0,
    waiting=0,
    done=0,
    failed=0,
    cancelled=0,
    priority=0,
    role="",
    reason="",
    index=0,
    owner="",
    submitted_at_ms=0,
    ended_at_ms=None,
    is_service=False,
    version=1,
    modify_index=0,
    outdated=0,
    is_held=False,
    results="",
    is_cron=False,
    healthy=None,
    calls=None,
)
"""The template for a batch job to which nothing has happened since its submission."""


def job_row(registry: RegistryState, job: JobRecord, state: LeaderState | None = None) -> JobRow:
    """Return the row of a job. The leader's `state` adds the calls of running instances."""
    info = job.info
    row = replace(
        _QUEUED_ROW,
        name=info.name,
        key=info.name,
        is_shared=info.policy.is_shared,
        resources=_format_resources(info.run.template.resources),
        count=info.count,
        waiting=info.count,
        priority=info.policy.priority,
        role=info.policy.role,
        index=job.index,
        owner=job.user,
        submitted_at_ms=job.submitted_at_ms,
        version=job.version,
        modify_index=job.modify_index,
        results=f"{info.run.store}/{job.store_prefix}" if info.run.store else "",
    )
    has_changed = job.next or job.held or job.cancelled or job.withdrawn
    if (
        has_changed
        or info.policy.is_service
        or job.schedule
        or info.run.calls
        or info.policy.begin_ms
    ):
        return _with_progress(row, registry, job, state)
    return row  # Most jobs of a deep queue are like this.


@lru_cache(256)
def _format_resources(resources: Resources) -> str:
    """Most jobs of a deep queue request the same, and formatting would slow their listing."""
    return str(resources.amounts)


def _with_progress(
    row: JobRow, registry: RegistryState, job: JobRecord, state: LeaderState | None
) -> JobRow:
    jobs = registry.jobs
    info = job.info
    unreachable = registry.number_unreachable(info.name)
    # An instance whose surge waits for its new attempt still runs the outgoing one.
    outgoing = len(jobs.surging.get(info.name, {}).keys() & jobs.waiting.get(info.name, {}).keys())
    idle = job.unstarted + jobs.number_idle(info.name) - outgoing
    waiting = 0 if job.cancelled else idle
    mixed_inputs = find_mixed_inputs(registry, job)
    done_on_full_disk = jobs.count_done_on_full_disk(job)
    return replace(
        row,
        state=jobs.state_of(job).value,
        count=job.number_wanted,
        running=jobs.number_running(info.name) + outgoing - unreachable,
        unreachable=unreachable,
        waiting=waiting,
        done=job.done,
        failed=job.number_failed,
        cancelled=idle - waiting + (0 if info.policy.is_service else job.withdrawn.bit_count()),
        reason=describe_state(registry, job, mixed_inputs, done_on_full_disk, with_messages=True),
        ended_at_ms=job.ended_at_ms,
        is_service=info.policy.is_service,
        outdated=_number_outdated(registry, job) if job.is_updating else 0,
        is_held=bool(job.held) and not job.cancelled,
        is_cron=job.schedule is not None,
        healthy=_number_healthy(registry, job) if info.policy.is_service else None,
        calls=count_calls(state, job),
        lost_results=registry.jobs.count_lost(info.name),
        mixed_inputs=mixed_inputs,
        done_on_full_disk=done_on_full_disk,
        is_unfetched=job.ended_at_ms is not None and is_unfetched(registry, job, registry.clock_ms),
        is_preparing=is_preparing(registry, info.name),
        has_checkpoints=info.name in jobs.checkpoints.lineages,
    )


def describe_state(
    registry: RegistryState,
    job: JobRecord,
    mixed_inputs: tuple[JobName, ...],
    done_on_full_disk: int,
    *,
    with_messages: bool,
) -> str:
    """Return the value of `JobRow.reason`.

    Args:
        with_messages: Whether to include the messages of tasks, which may quote their input.
    """
    reason = job.cancelled or job.held
    if job.cancelled and job.ended_at_ms is None:
        reason = f"being cancelled ({job.cancelled})"
    reasons = [reason or _describe_progress(registry, job, with_messages=with_messages)]
    if mixed_inputs:
        is_service = job.info.policy.is_service
        reasons.append(describe_mixed_inputs(job.info.name, mixed_inputs, is_service=is_service))
    if done_on_full_disk:
        reasons.append(describe_full_disk(job.info.name, done_on_full_disk))
    return "; ".join(filter(None, reasons))


def _describe_progress(registry: RegistryState, job: JobRecord, *, with_messages: bool) -> str:
    failure = find_failure(registry, job, now_ms=None)
    cron = job.info.policy.cron
    reasons: list[str] = []
    if cron is not None:
        reasons.append(f"runs at {cron.schedule} ({cron.time_zone})")
    if job.info.policy.begin_ms and not job.next and job.ended_at_ms is None:
        reasons.append(f"starts no earlier than {format_timestamp(job.info.policy.begin_ms)}")
    if job.schedule is not None:
        reasons.append(describe_skips(job.schedule))
    if failure is not None and not failure.skipped_runs:
        failure_reason = failure.reason if with_messages else HIDDEN_FAILURES
        reasons.append(failure_reason)
    reasons.append(describe_wait(registry, job, with_messages=with_messages))
    if registry.jobs.is_copying(job):
        reasons.append("it finishes once its results are on two agents")
    if job.info.policy.is_service and not any(reasons):
        reasons.append(_describe_shortage(registry, job))
    if lost := registry.jobs.count_lost(job.info.name):
        reasons.append(f"every copy of {pluralize(lost, 'result')} is damaged or missing")
        if job.ended_at_ms is not None and not job.info.policy.is_at_most_once:
            reasons.append(f"see: trimast job retry --lost {job.info.name}")
    return "; ".join(filter(None, reasons))


def _describe_shortage(registry: RegistryState, job: JobRecord) -> str:
    """Return what a service lacks, or "" if its missing instances are just starting."""
    shortage = find_shortage(registry, job, _number_healthy(registry, job))
    if shortage is None:
        return ""
    name = job.info.name
    starting = sum(
        instance.is_running and registry.task_of_instance(name, number).state is TaskState.STAGING
        for number, instance in registry.jobs.instances.get(name, {}).items()
    )
    return str(shortage) if shortage.serving + starting < shortage.wanted else ""


def _number_healthy(registry: RegistryState, job: JobRecord) -> int:
    numbers = registry.jobs.instances.get(job.info.name, ())
    return sum(serving_task(registry, job.info.name, number) is not None for number in numbers)


def _number_outdated(registry: RegistryState, job: JobRecord) -> int:
    instances = registry.jobs.instances.get(job.info.name, {}).values()
    running = (instance for instance in instances if instance.is_running or instance.outgoing)
    return sum((instance.outgoing or instance).version != job.version for instance in running)


def open_instances(
    registry: RegistryState, job: JobRecord, only: int | None = None
) -> list[InstanceRow]:
    """Return the unfinished instances with the lowest numbers.

    Args:
        only: The number of a single instance to show, even if it has never started.
    """
    found = registry.jobs.instances.get(job.info.name, {})
    if only is None:
        lowest = sorted(found)[:INSTANCES_SHOWN]
        return [_open_row(registry, job, number, found[number]) for number in lowest]
    if only in found:
        return [_open_row(registry, job, only, found[only])]
    is_new = bool(job.unstarted) and job.is_unstarted(only) and not job.cancelled
    if not is_new:
        return []
    return [
        InstanceRow(
            only,
            TaskId(""),
            "waiting",
            AgentId(""),
            item=item_of(job, only),
            parameters=items_of(job.info).values_of(only),
        )
    ]


def instance_row(registry: RegistryState, job: JobRecord, number: int) -> InstanceRow:
    """Return any one instance."""
    if rows := open_instances(registry, job, number):
        return rows[0]
    if (attempt := deciding_attempt(registry, job, number)) is not None:
        return _decided_row(registry, job, attempt)
    state = InstanceStates(registry, job, number, number + 1).of(number)
    if state == "waiting" and job.schedule is None:  # It is beyond a lowered `count`.
        state = "cancelled"
    exit_code = 0 if state == "done" else None
    return InstanceRow(
        number,
        TaskId(""),
        state,
        AgentId(""),
        exit_code=exit_code,
        item=item_of(job, number),
        parameters=items_of(job.info).values_of(number),
    )


def _decided_row(registry: RegistryState, job: JobRecord, attempt: Attempt) -> InstanceRow:
    return InstanceRow(
        number=attempt.number,
        task_id=task_id_of(job.info.name, attempt.number, attempt.attempt),
        state="done" if attempt.is_success else "failed",
        agent_id=attempt.agent_id,
        message="" if attempt.is_success else attempt.message,
        exit_code=attempt.shell_status,
        reason=attempt.reason,
        start_error=attempt.start_error,
        agent_http=_http_of(registry, attempt.agent_id),
        agent_key=registry.access.key_of_agent(attempt.agent_id),
        last_error_line=attempt.last_error_line,
        hostname=hostname_of(registry, attempt.agent_id),
        agent_name=agent_name_of(registry, attempt.agent_id),
        item=item_of(job, attempt.number),
        parameters=items_of(job.info).values_of(attempt.number),
        started_at_ms=attempt.ended_at_ms - attempt.run_ms,
        ended_at_ms=attempt.ended_at_ms,
        peak_memory_bytes=attempt.peak_memory_bytes or None,
        cpu_ms=attempt.cpu_ms if attempt.peak_memory_bytes else None,
    )


def count_calls(state: LeaderState | None, job: JobRecord) -> Calls | None:
    if not job.info.run.calls:
        return None
    counts = [job.calls]
    if state is not None:
        counts.extend(
            sample.calls for sample in samples_of(state.registry, state.agents, job.info.name)
        )
    done = sum(calls.done for calls in counts)
    failed = sum(calls.failed for calls in counts)
    return Calls(job.info.run.calls, done, failed)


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
    scarcity: Scarcity | None = None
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
        failures=[_decided_row(registry, job, attempt) for attempt in failures],
        successes=[_decided_row(registry, job, attempt) for attempt in successes],
        attempts=list(attempts),
        addresses=[address.first for address in addresses if only in (None, address.number)],
    )
    if scarcity := find_scarcity(state, job):
        note = describe_scarcity(scarcity)
        details = replace(details, scarcity=scarcity, scarcity_note=note)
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
    return JobDetails(
        job_row(state.registry, job, state),
        instances=[],
        failures=[],
        successes=[],
        attempts=[],
        addresses=[],
        labels=dict(job.info.run.template.labels),
        request_id=job.request_id,
        schedule=_describe_schedule(state, job),
        rollout=describe_rollout(state.registry, job, now_ms)
        if job.info.policy.is_service
        else None,
    )


def _open_row(
    registry: RegistryState, job: JobRecord, number: int, instance: Instance
) -> InstanceRow:
    task_id = task_id_of(job.info.name, number, max(instance.attempt, 0))
    task = registry.tasks.get(TaskKey(JOBS, task_id))
    if not instance.is_running or task is None:
        message = instance.last_failure if instance.failures else ""
        return InstanceRow(
            number,
            task_id,
            "waiting",
            AgentId(""),
            message,
            restart_reason=instance.restart_reason,
            item=item_of(job, number),
            parameters=items_of(job.info).values_of(number),
            failures=instance.failures,
        )
    if instance.stopping:
        state = "stopping"
    else:
        state = str(registry.state_of(task)).lower()
    if state == "running" and task.info.health_check is not None:
        state = _health_of(task)
    message = task.latest.message if task.latest is not None else ""
    agent_http = _http_of(registry, task.agent_id)
    ports = ports_of(task.info)
    address = address_of(registry, job.info.name, number)
    return InstanceRow(
        number,
        task_id,
        state,
        task.agent_id,
        message,
        agent_http=agent_http,
        agent_key=registry.access.key_of_agent(task.agent_id),
        ports=ports,
        gpus=task.gpus,
        restart_reason=instance.restart_reason,
        hostname=hostname_of(registry, task.agent_id),
        agent_name=agent_name_of(registry, task.agent_id),
        item=item_of(job, number),
        parameters=items_of(job.info).values_of(number),
        started_at_ms=None if instance.is_prefetched else started_at_ms(task),
        address="" if address is None else address.first,
        version=instance.version,
        failures=instance.failures,
    )


def _health_of(task: TaskRecord) -> str:
    """Return the task's health. It counts as starting until its first check has a result."""
    if task.latest is None or task.latest.healthy is None:
        return "starting"
    if task.latest.healthy:
        return "running"
    return "unhealthy"


def _http_of(registry: RegistryState, agent_id: AgentId) -> str:
    agent = registry.agents.get(agent_id)
    if agent is None or not agent.info.http_port:
        return ""
    return agent.info.http_address
