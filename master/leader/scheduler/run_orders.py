"""Builds the order that tells an agent to run a task."""

from collections.abc import Callable, Iterator
from typing import Final

from msgspec.structs import replace

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import SendOrder
from trimast.master.leader.frameworks.launch import build_run_order
from trimast.master.leader.grace_periods import limit_grace
from trimast.master.leader.results.checkpoints import list_changes, plan_checkpoint
from trimast.master.leader.scheduler.gangs import list_members
from trimast.master.leader.scheduler.leases import holds_lease
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.registry.jobs.images import pin_image, pin_local_image
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.secrets import find_secret, validate_use
from trimast.master.registry.jobs.slurm_ids import with_slurm_ids
from trimast.master.registry.jobs.volumes import volumes_of_task
from trimast.master.registry.records import AgentRecord, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.accounts import ACCOUNT_VARIABLE
from trimast.model.addresses import address_in, join_host_port
from trimast.model.agent_link import LinkId, RunTask, TaskSecret
from trimast.model.command import CommandInfo
from trimast.model.framework import DEFAULT_ROLE
from trimast.model.jobs.checkpoints import CheckpointPlan
from trimast.model.jobs.choices import LOOPBACK_VARIABLE
from trimast.model.jobs.context import (
    COMMIT_VARIABLE,
    CONTEXT_VARIABLE,
    DEFAULT_LOCALE,
    encode_context,
)
from trimast.model.jobs.gangs import NODE_KEY
from trimast.model.jobs.info import (
    JOBS,
    JobInfo,
    command_of,
    has_own_loopback,
    options_of,
    outputs_of,
    ports_of,
    run_info,
)
from trimast.model.jobs.names import cron_job_of
from trimast.model.jobs.process_options import ProcessOptions, VolumeMount
from trimast.model.jobs.provenance import find_commit
from trimast.model.jobs.ranges import Follower
from trimast.model.jobs.results import ResultPlan, attempt_prefix
from trimast.model.jobs.variables import INHERITED_SECRET
from trimast.model.releases import FeatureGate
from trimast.model.task import TaskInfo, has_image

FOLLOWER_CHARS_MAX: Final = 128 * 1024
"""An order omits the followers beyond this size, which the agent's report then returns."""


def run_task(state: JobScheduler, link_id: LinkId, task: TaskRecord) -> SendOrder:
    if task.framework_id == JOBS:
        return SendOrder(link_id, _order_for_job(state, task))
    return SendOrder(link_id, build_run_order(state, task))


def _peers(state: JobScheduler, job: JobRecord, task: TaskRecord) -> tuple[str, ...]:
    """Return the addresses of a gang. Its tasks share a fence, so the result is cached by fence."""
    if not job.info.policy.is_gang:
        return ()
    if state.peers[0] != task.fence:
        attempt = task.instance_id.attempt
        peers = peers_of(state.registry, job, attempt, lambda agent: _host_of(state, agent))
        state.peers = task.fence, peers
    return state.peers[1]


def _list_node_agents(state: JobScheduler, job: JobRecord, task: TaskRecord) -> tuple[str, ...]:
    """Return `ProcessOptions.node_agents`, which is cached like the peers."""
    if state.node_agents[0] != task.fence:
        registry = state.registry
        agents = []
        for member in list_members(registry, job, task.instance_id.attempt):
            if member is None:
                agents.append("")
                continue
            key = registry.access.key_of_agent(member.agent_id) or ""
            agents.append(f"{key}@{registry.agents[member.agent_id].info.http_address}")
        state.node_agents = task.fence, tuple(agents)
    return state.node_agents[1]


def _host_of(state: LeaderContext, agent: AgentRecord) -> str:
    """Return the agent's IP address if known, since other machines may not resolve its name."""
    if address := address_in(agent.info.hostname):
        return address
    link = state.agents.link_of.get(agent.agent_id)
    if link is not None and link.ip_address:
        return link.ip_address
    return agent.info.hostname


def _order_for_job(state: JobScheduler, task: TaskRecord) -> RunTask:
    instance_id = task.instance_id
    number = instance_id.number
    job = state.registry.jobs.records.get(instance_id.job)
    if job is None or job.index >= task.fence:
        # The task was replaced, and is about to be killed. A later job may have its name.
        return RunTask(
            JOBS, task.info, task.fence, user="", role=DEFAULT_ROLE, predecessor=task.behind
        )
    version = _version_of(state.registry, job, task)
    peers = _peers(state, job, task)
    pinned = pin_image(state.registry, job, task)
    task_info = run_info(version, number, instance_id.attempt, pinned, peers)
    task_info = with_slurm_ids(task_info, job, number)
    task_info = _with_account(state.registry, job, task_info)
    task_info = _with_defaults(state.registry, job, version, task_info)
    options = options_of(version, number, task_info, peers)
    options = pin_local_image(state.registry, job, task, options)
    if len(peers) > 1 and state.registry.follows(FeatureGate.GANGS_START_TOGETHER):
        options = replace(options, awaits_gang=True)
    secrets = _select_secrets(state.registry, job, version, task.info)
    if variables := state.registry.jobs.variables.sets.get(version.run.variables_digest):
        secrets += (TaskSecret(INHERITED_SECRET, "", "", variables.sealed),)
    if version.policy.has_nodes:
        options = replace(options, node_agents=_list_node_agents(state, job, task))
        # The server derives the key from this value, which is the same for every leader.
        attempt = f"{task.fence} {instance_id.job} {instance_id.attempt}"
        secrets += (TaskSecret(NODE_KEY, "", NODE_KEY, attempt.encode()),)
    return RunTask(
        JOBS,
        limit_grace(state, task_info),
        task.fence,
        user="",
        ends_with_agent=version.policy.has_nodes,  # The connections between nodes end with it.
        role=job.info.policy.role,
        owner=job.owner,
        predecessor=task.behind,
        results=_plan_results(job, version, number, instance_id.attempt),
        inputs=tuple(
            state.inputs.locate(state.registry, job, name, task.fence)
            for name in job.info.policy.input_from
        ),
        secrets=secrets,
        options=_with_volumes(state.registry, task, options),
        checkpoint=_plan_checkpoint(state, job, task),
        gpu_slot=task.gpu_slot,
        needs_lease=holds_lease(state, job, task),
        followers=tuple(_describe_followers(version, task)),
    )


def _describe_followers(job: JobInfo, task: TaskRecord) -> Iterator[Follower]:
    """Yield how the command of each follower differs from that of its task."""
    if task.open_range is None or task.open_range.is_given_up:
        return

    def find_command(number: int) -> CommandInfo:
        return command_of(job, number, task.instance_id.attempt, task.info.command, ports=())

    first = find_command(task.instance_id.number)
    first_variables = dict(first.environment)
    first_outputs = outputs_of(job, task.instance_id.number)
    room = FOLLOWER_CHARS_MAX
    for number in task.open_range.followers:
        command = find_command(number)
        variables = dict(command.environment)
        changed = tuple(pair for pair in variables.items() if pair not in first_variables.items())
        outputs = job.run.outputs and outputs_of(job, number)
        follower = Follower(
            number,
            command=None if command.value == first.value else command.value,
            arguments=() if command.arguments == first.arguments else command.arguments,
            environment=changed,
            outputs=() if outputs == first_outputs else outputs,
        )
        room -= len(follower.command or "")
        room -= sum(len(text) + 4 for text in (*follower.arguments, *follower.outputs))
        room -= sum(len(name) + len(value) for name, value in changed)
        has_same_names = variables.keys() == first_variables.keys()
        if room < 0 or not has_same_names or number in task.open_range.withdrawn:
            return
        yield follower


def _with_account(registry: RegistryState, job: JobRecord, task: TaskInfo) -> TaskInfo:
    """Let a task have the home of its owner's mapped account."""
    account = registry.access.accounts.get(job.owner)
    if not job.uses_home or account is None or not account.login or has_image(task):
        return task
    variables = (*task.command.environment, (ACCOUNT_VARIABLE, account.login))
    return replace(task, command=replace(task.command, environment=variables))


def _with_defaults(
    registry: RegistryState, job: JobRecord, version: JobInfo, task: TaskInfo
) -> TaskInfo:
    """Add the commit, the network, and the context of a service or a cron job, unless it has them.

    They are not stored with the tasks, so a change of them restarts nothing.
    """
    defaults = {}
    if version.provenance and (commit := find_commit(version.provenance)):
        defaults[COMMIT_VARIABLE] = commit
    if (job.is_run or version.policy.is_service) and not has_image(task):
        context = {"LANG": DEFAULT_LOCALE}
        parent = registry.jobs.records.get(cron_job_of(version.name)) if job.is_run else None
        if parent is not None and parent.info.policy.cron is not None:
            context["TZ"] = parent.info.policy.cron.time_zone
        defaults[CONTEXT_VARIABLE] = encode_context(context)
    if has_own_loopback(version, task):
        defaults[LOOPBACK_VARIABLE] = "1"
    if not defaults:
        return task
    variables = defaults | dict(task.command.environment)
    return replace(task, command=replace(task.command, environment=tuple(variables.items())))


def _plan_checkpoint(
    state: JobScheduler, job: JobRecord, task: TaskRecord
) -> CheckpointPlan | None:
    """Return the plan of a task's checkpoint. A gang's changes are cached like its peers."""
    plan = plan_checkpoint(state.registry, job, task)
    if plan is None:
        return None
    # The next attempt may run on any agent, which must be able to read this one's checkpoint.
    plan = replace(plan, carries_results=not state.agents.has_outdated())
    if plan.resume is None or not job.info.policy.is_gang:
        return plan
    if state.changes[0] != task.fence:
        state.changes = task.fence, list_changes(state.registry, plan.resume.id)
    return replace(plan, changes=state.changes[1])


def _version_of(registry: RegistryState, job: JobRecord, task: TaskRecord) -> JobInfo:
    """Return the specification with which a task was started."""
    instance = registry.jobs.instance(job.info.name, task.instance_id.number)
    if instance is None:
        return job.info
    version = instance.version
    if instance.outgoing is not None and registry.jobs.is_outgoing(task.instance_id):
        version = instance.outgoing.version
    if job.rejected is not None and version == job.newest_version:
        return job.rejected
    return job.at_version(version).info


def _with_volumes(
    registry: RegistryState, task: TaskRecord, options: ProcessOptions
) -> ProcessOptions:
    """Name the volumes that the task has claimed. The agent refuses a mount that has none."""
    if not registry.job_volumes:
        return options
    mounts = {mount.path: mount for mount in options.mounts}
    for volume in volumes_of_task(registry, task):
        if volume.path:
            mounts[volume.path] = VolumeMount(volume.path, volume.held.persistence_id)
    return replace(options, mounts=tuple(mounts.values()))


def _select_secrets(
    registry: RegistryState, job: JobRecord, info: JobInfo, task: TaskInfo
) -> tuple[TaskSecret, ...]:
    """Return the encrypted secrets of a task, or for each of them why the task cannot have it."""
    if not info.run.secrets:
        return ()
    # The task may be of a replaced version, which another user has submitted without secrets.
    is_current = _program_of(task) == _program_of(info.run.template)
    secrets: list[TaskSecret] = []
    for use in info.run.secrets:
        error = validate_use(registry, job.owner, info.policy.role, use)
        if not is_current:
            error = "the job has been updated since the task was created"
        record = None if error else find_secret(registry, job.owner, info.policy.role, use.name)
        sealed = b"" if record is None else record.sealed
        secrets.append(TaskSecret(use.name, use.variable, use.file, sealed, error or ""))
    return tuple(secrets)


def _program_of(task: TaskInfo) -> tuple[object, ...]:
    """Return the parts of a task that decide which code runs. Its ports differ from its job's."""
    return task.command, task.container and task.container.image, task.health_check


def _plan_results(job: JobRecord, info: JobInfo, number: int, attempt: int) -> ResultPlan | None:
    if not (info.run.outputs or info.run.store):
        return None
    prefix = attempt_prefix(job.store_prefix, number, attempt) if info.run.store else ""
    outputs = outputs_of(info, number)
    return ResultPlan(
        outputs, info.run.store, prefix, info.run.is_default_store, has_image(info.run.template)
    )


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
    for task in list_members(registry, job, attempt):
        if task is None:
            found.append("")
            continue
        host = host_of(registry.agents[task.agent_id])
        ports = ports_of(task.info)
        if ports:
            host = join_host_port(host, ports[0])
        found.append(host)
    return tuple(found)
