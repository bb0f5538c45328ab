"""Builds the order that tells an agent to run a task."""

from collections.abc import Callable
from typing import Final

from trimast.master.leader.effects import SendOrder
from trimast.master.leader.state import LeaderState
from trimast.master.registry.collections import keep_newest
from trimast.master.registry.jobs.dependencies import locate_input
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import AgentRecord, TaskRecord
from trimast.master.registry.retention import truncate_framework_info
from trimast.master.registry.secrets import find_secret, validate_use
from trimast.master.registry.state import RegistryState
from trimast.model.addresses import address_in, join_host_port
from trimast.model.agent_link import LinkId, RunTask, TaskSecret
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.ids import JobName, TaskKey
from trimast.model.jobs.info import JOBS, JobInfo, outputs_of, ports_of, run_info, task_id_of
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.model.task import TaskInfo

_INPUTS_CACHED: Final = 200


def run_task(state: LeaderState, link_id: LinkId, task: TaskRecord) -> SendOrder:
    if task.framework_id == JOBS:
        return _run_instance(state, link_id, task)
    framework = state.registry.frameworks.get(task.framework_id)
    user = framework.info.user if framework is not None else ""
    ends_with_agent = framework is not None and not framework.info.checkpoint
    info = None if framework is None else framework.info
    if info is not None and task.info.executor is None:
        info = truncate_framework_info(info)  # Only for the agent's listings.
    return SendOrder(
        link_id,
        RunTask(
            task.framework_id,
            task.info,
            task.fence,
            user,
            ends_with_agent,
            info,
            task.group_size,
            task.role,
            framework.info.principal if framework is not None else "",
        ),
    )


def _peers(state: LeaderState, job: JobRecord, task: TaskRecord) -> tuple[str, ...]:
    """Return the addresses of a gang. Its tasks share a fence, so the result is cached by fence."""
    if not job.info.is_gang:
        return ()
    if state.jobs.peers[0] != task.fence:
        attempt = task.instance_id.attempt
        peers = peers_of(state.registry, job, attempt, lambda agent: _host_of(state, agent))
        state.jobs.peers = task.fence, peers
    return state.jobs.peers[1]


def _host_of(state: LeaderState, agent: AgentRecord) -> str:
    """Return the agent's IP address if known, since other machines may not resolve its name."""
    link = state.agents.link_of.get(agent.agent_id)
    hostname = agent.info.hostname
    return address_in(hostname) or (link.ip_address if link is not None else "") or hostname


def _run_instance(state: LeaderState, link_id: LinkId, task: TaskRecord) -> SendOrder:
    instance_id = task.instance_id
    name = instance_id.job
    number = instance_id.number
    attempt = instance_id.attempt
    job = state.registry.jobs.records.get(name)
    info = task.info
    role = DEFAULT_ROLE
    owner = ""
    results = None
    inputs = tuple[JobInput, ...]()
    secrets = tuple[TaskSecret, ...]()
    # Otherwise the task was replaced, and is about to be killed. A later job may have its name.
    if job is not None and job.index < task.fence:
        instance = state.registry.jobs.instance(name, number)
        is_old = job.good is not None and instance is not None and instance.version != job.version
        described = job.good.info if is_old and job.good is not None else job.info
        info = run_info(described, number, attempt, info, _peers(state, job, task))
        role = job.info.role
        owner = job.owner
        if described.secrets:
            secrets = _select_secrets(state.registry, job, described, task.info)
        results = _plan_results(job, described, number, attempt)
        inputs = tuple(_locate_input(state, job, each) for each in job.info.input_from)
    order = RunTask(
        JOBS,
        info,
        task.fence,
        user="",
        role=role,
        owner=owner,
        predecessor=task.behind,
        results=results,
        inputs=inputs,
        secrets=secrets,
    )
    return SendOrder(link_id, order)


def _select_secrets(
    registry: RegistryState, job: JobRecord, info: JobInfo, task: TaskInfo
) -> tuple[TaskSecret, ...]:
    """Return the encrypted secrets of a task, or for each of them why the task cannot have it."""
    # The task may be of a replaced version, which another user has submitted without secrets.
    is_current = _program_of(task) == _program_of(info.template)
    secrets: list[TaskSecret] = []
    for use in info.secrets:
        error = validate_use(registry, job.owner, info.role, use)
        error = error if is_current else "the job has been updated since the task was created"
        record = None if error else find_secret(registry, job.owner, info.role, use.name)
        sealed = b"" if record is None else record.sealed
        secrets.append(TaskSecret(use.name, use.variable, use.file, sealed, error or ""))
    return tuple(secrets)


def _program_of(task: TaskInfo) -> tuple[object, ...]:
    """Return the parts of a task that decide which code runs. Its ports differ from its job's."""
    return task.command, task.container and task.container.image, task.health_check


def _plan_results(job: JobRecord, info: JobInfo, number: int, attempt: int) -> ResultPlan | None:
    if not (info.outputs or info.store):
        return None
    prefix = f"{job.store_prefix}/{number}/{attempt}" if info.store else ""
    container = info.template.container
    has_image = container is not None and container.image is not None
    outputs = outputs_of(info, number)
    return ResultPlan(outputs, info.store, prefix, info.is_default_store, has_image)


def _locate_input(state: LeaderState, job: JobRecord, name: JobName) -> JobInput:
    """Return an input of a job. The result is cached while the dependency does not change."""
    jobs = state.registry.jobs
    cache = state.jobs.inputs
    key = (job.index, name)
    other = jobs.find(name)
    if key not in cache or cache[key][0] is not other:
        cache[key] = other, locate_input(jobs, job, name)
        keep_newest(cache, _INPUTS_CACHED)
    return cache[key][1]


def peers_of(
    registry: RegistryState, job: JobRecord, attempt: int, host_of: Callable[[AgentRecord], str]
) -> tuple[str, ...]:
    """Return `HOST:PORT` with the first port of each instance, in order of their numbers.

    The address is `HOST` if the job has no ports. It is "" for an instance that has already
    finished, which its peers may see after a failover.

    Args:
        attempt: The attempt number, which all instances of a gang share.
    """
    found: list[str] = []
    for number in range(job.info.count):
        task = registry.tasks.get(TaskKey(JOBS, task_id_of(job.info.name, number, attempt)))
        if task is None:
            found.append("")
            continue
        host = host_of(registry.agents[task.agent_id])
        ports = ports_of(task.info)
        if ports:
            host = join_host_port(host, ports[0])
        found.append(host)
    return tuple(found)
