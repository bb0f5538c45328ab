"""Views of the instances of a job."""

from msgspec import Struct, field

from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.services.addresses import address_of
from trimast.master.registry.state import RegistryState
from trimast.master.views.cluster.agent_names import agent_name_of, hostname_of
from trimast.master.views.jobs.attempts import INSTANCES_SHOWN, InstanceStates, deciding_attempt
from trimast.master.views.jobs.checkpoints import CheckpointCopy
from trimast.master.views.jobs.failure_groups import item_of
from trimast.master.views.jobs.report import started_at_ms
from trimast.model.ids import AgentId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, items_of, ports_of, task_id_of
from trimast.model.jobs.items import Parameter
from trimast.model.jobs.start_error import StartError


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
        return decided_row(registry, job, attempt)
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


def decided_row(registry: RegistryState, job: JobRecord, attempt: Attempt) -> InstanceRow:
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
