"""A job: work that the masters queue, place on agents and restart.

A job has `count` instances, numbered from 0. Each attempt to run an instance is a task.
"""

import glob
import posixpath
from itertools import islice
from shlex import quote
from typing import Annotated, Any, Final

from msgspec.structs import force_setattr, replace

from trimast.model.attributes import Attribute
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, Network, PortMapping, Volume
from trimast.model.ids import JOBS as JOBS
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.additions import Since
from trimast.model.jobs.braces import substitute
from trimast.model.jobs.choices import PORTS_MAX, Strategy
from trimast.model.jobs.cron import Cron
from trimast.model.jobs.gangs import describe_rank, describe_rendezvous
from trimast.model.jobs.items import JobItems
from trimast.model.jobs.names import name_of
from trimast.model.jobs.placeholders import substitute_item, substitute_slurm_patterns
from trimast.model.jobs.process_options import ProcessOptions, VolumeMount
from trimast.model.jobs.routes import Routes
from trimast.model.jobs.sandbox_paths import CWD_VARIABLE
from trimast.model.jobs.traits import NO_TRAITS, JobTraits, read_traits
from trimast.model.jobs.uses import list_dependent_variables
from trimast.model.jobs.volumes import VolumeClaim
from trimast.model.notifications import Event
from trimast.model.ports import PORTS, as_resources, number_of_ports, variable_of
from trimast.model.releases import FeatureGate
from trimast.model.resources import Resources
from trimast.model.task import TaskInfo, has_image, network_of
from trimast.model.value import Value

ITEM: Final = "TRIMAST_ITEM"
"""The variable with the item of an instance."""
PEERS: Final = "TRIMAST_PEERS"
"""The variable with the addresses of all instances of a gang."""


class Constraint(Value):
    """A condition on the attributes of an agent, such as `rack=r1|r2`, `os!=old` or `ssd`.

    Attributes:
        text: None accepts any value.
        alternatives: Further values that count like `text`, or without one, further names.
    """

    name: str
    text: str | None = None
    is_negated: bool = False
    alternatives: Annotated[tuple[str, ...], Since(FeatureGate.CONSTRAINT_ALTERNATIVES)] = ()

    def __str__(self) -> str:
        if self.text is None:
            first = f"!{self.name}" if self.is_negated else self.name
        else:
            operator = "!=" if self.is_negated else "="
            first = f"{self.name}{operator}{self.text}"
        return "|".join((first, *self.alternatives))

    @property
    def patterns(self) -> list[tuple[str, str | None]]:
        """The name and value of each attribute that matches. None stands for any value."""
        if self.text is None:
            return [(name, None) for name in (self.name, *self.alternatives)]
        return [(self.name, text) for text in (self.text, *self.alternatives)]

    def accepts(self, attributes: tuple[Attribute, ...]) -> bool:
        found = any(
            attribute.name == name and text in (None, attribute.text)
            for name, text in self.patterns
            for attribute in attributes
        )
        return found is not self.is_negated


class Dependency(Value):
    """Another job, or one instance of it, that must finish before this job starts.

    Attributes:
        may_fail: Start this job even if the other one has failed.
        number: The instance, or None for the whole job.
        is_implied: It follows from `uses`, and so may change with an update.
    """

    job: JobName
    may_fail: bool = False
    number: Annotated[int | None, Since(FeatureGate.DEPEND_ON_INSTANCES)] = None
    is_implied: Annotated[bool, Since(FeatureGate.USED_SERVICES)] = False

    def __str__(self) -> str:
        return self.describe(name_of(self.job))

    def describe(self, name: str) -> str:
        """Return the dependency as users write it, given the name of its job."""
        return name if self.number is None else f"{name}.{self.number}"


class UpdatePace(Value):
    """The pace of a rolling update of a service.

    Attributes:
        max_parallel: How many instances may be down, or not yet healthy, at a time.
        healthy_ms: How long a new instance must run before the next one is replaced.
        surges: Whether a new instance starts before the old one stops, where there is room.
    """

    max_parallel: int
    healthy_ms: int
    surges: bool


class Scale(Value):
    """The bounds of the count of a service that scales with its CPU use.

    Attributes:
        cpu_milli: The target for the mean use, in thousandths of the CPUs of an instance.
    """

    min: int
    max: int
    cpu_milli: int

    def clamp(self, count: int) -> int:
        return max(self.min, min(self.max, count))


class SecretUse(Value):
    """A secret that the tasks of a job get in a variable, in a file, or in both; "" for neither."""

    name: str
    variable: str
    file: str


class JobRun(Value):
    """The task definition of a job. Any change creates a new version of a service.

    Attributes:
        template: The task of each instance, without id and agent.
        options: The options of its process, which `options_of` completes for each instance. Here,
            `output` and `error` are relative to `cwd`, and may have placeholders.
        items: One for each instance, in its variable TRIMAST_ITEM; or none.
        is_filled_in: `{}` in the command stands for the item of the instance, or for its number.
        cwd: The working directory; "" is the sandbox.
        ports: How many ports of its agent are allocated to each instance, besides static ones.
        health_port: The index of the port that the health check probes; None for the template's.
        outputs: Patterns of the files that are results; () for all files that a task writes.
        store: The URL of the result store, or "".
        is_default_store: The store was the cluster's default when the job was submitted.
        calls: How many calls the instances make together, or 0 if they count none.
        routes: What the labels of a service mean for Traefik; None for other jobs.
        claims: The volumes that tie each instance to a machine.
        checkpoint: The directory of the sandbox that follows an instance, or "".
        parameters: The names of the values in each item; see `JobItems`.
        traits: Derived from `template`, whatever was passed or stored.
        variables_digest: The key of its inherited variables in `JobsState.variables`, or b"".
        may_leave_host: It is a batch job that names no network; see `has_own_loopback`.
    """

    template: TaskInfo
    options: ProcessOptions
    items: tuple[str, ...]
    is_filled_in: bool
    cwd: str
    ports: int
    health_port: int | None
    outputs: tuple[str, ...]
    store: str
    is_default_store: bool
    calls: int
    secrets: tuple[SecretUse, ...]
    routes: Routes | None
    claims: Annotated[tuple[VolumeClaim, ...], Since(FeatureGate.NAMED_VOLUMES)] = ()
    checkpoint: Annotated[str, Since(FeatureGate.CHECKPOINTS)] = ""
    parameters: Annotated[tuple[str, ...], Since(FeatureGate.PARAMETERS)] = ()
    traits: JobTraits = NO_TRAITS
    variables_digest: Annotated[bytes, Since(FeatureGate.INHERITED_VARIABLES)] = b""
    may_leave_host: Annotated[bool, Since(FeatureGate.OWN_LOOPBACKS)] = False

    def __post_init__(self) -> None:
        force_setattr(self, "traits", read_traits(self.template))


class TimeLimitChange(Value):
    """A time limit that replaces the submitted one.

    Attributes:
        is_exempt: Whether an operator has allowed it although it exceeds a maximum.
    """

    limit_ms: int
    is_exempt: bool = False


class JobPolicy(Value):
    """When, where and how often the instances of a job run. A change applies in place.

    The exception is a service whose instances violate its new `constraints` or `max_per_agent`.

    Attributes:
        is_service: Instances are restarted whenever they exit.
        is_gang: All instances start at the same time, or none does; and if one has to be
            started again, all are.
        is_at_most_once: An instance whose process may have started is never started again.
        priority: Higher ones are served first.
        max_parallel: How many instances may run at a time.
        constraints: Constraints on agents; all of them must hold.
        max_per_agent: How many instances may run on one agent; None for no limit.
        after: The jobs that must finish before this one starts.
        input_from: The dependencies whose results each task gets.
        cron: When to start the job; None to start it now, and once.
        retries: How often an instance is started again after a failure; None for no limit.
        final_exit_codes: Exit codes after which an instance is not started again.
        max_failed: With more failed instances than this, the job is cancelled.
        lost_after_ms: How long an agent may be unreachable before its instances are replaced;
            None for no limit.
        update: How a service changes to a new version.
        scale: If set, the leader chooses the job's `count`.
        progress_deadline_ms: How long a rollout may go without a new healthy instance; 0 for the
            default, and None for no limit.
        max_unavailable: How many instances may be down after a planned stop; None for the default.
        is_shared: Whether the job belongs to the members of its role.
        time_limit_change: The latest `ChangeTimeLimit` of this version, or None.
        takes_name: Whether its submission takes the name from the user's earlier job.
        is_on_every_agent: The leader gives the service an instance for each agent that suits it.
        begin_ms: The wall clock time before which the job does not start, or 0.
        notify, notify_on: The recipients of messages about the job, and the events that cause one.
        ntasks: For a gang whose instances are `nodes`, the processes that `mpiexec` starts; else 0.
        is_exclusive: Whether each instance takes a whole agent; see `scheduler/whole_agents.py`.
    """

    is_service: bool
    is_gang: bool
    is_at_most_once: bool
    role: str
    priority: int
    max_parallel: int
    constraints: tuple[Constraint, ...]
    strategy: Strategy
    max_per_agent: int | None
    after: tuple[Dependency, ...]
    input_from: tuple[JobName, ...]
    cron: Cron | None
    retries: int | None
    final_exit_codes: tuple[int, ...]
    max_failed: int
    lost_after_ms: int | None
    update: UpdatePace
    scale: Scale | None
    progress_deadline_ms: Annotated[int | None, Since(FeatureGate.PACE_UPDATES)] = 0
    max_unavailable: Annotated[int | None, Since(FeatureGate.PACE_UPDATES)] = None
    is_shared: Annotated[bool, Since(FeatureGate.SHARED_JOBS)] = False
    time_limit_change: Annotated[TimeLimitChange | None, Since(FeatureGate.CHANGE_TIME_LIMITS)] = (
        None
    )
    takes_name: Annotated[bool, Since(FeatureGate.REPLACE_JOBS)] = False
    is_on_every_agent: Annotated[bool, Since(FeatureGate.EVERY_AGENT)] = False
    begin_ms: Annotated[int, Since(FeatureGate.BEGIN_TIMES)] = 0
    notify: Annotated[tuple[str, ...], Since(FeatureGate.NOTIFICATIONS)] = ()
    notify_on: Annotated[tuple[Event, ...], Since(FeatureGate.NOTIFICATIONS)] = ()
    ntasks: Annotated[int, Since(FeatureGate.NODES)] = 0
    is_exclusive: Annotated[bool, Since(FeatureGate.EXCLUSIVE_AGENTS)] = False

    @property
    def has_nodes(self) -> bool:
        """Whether only the first of several instances runs the command."""
        return self.ntasks > 0


class JobInfo(Value):
    """A validated job. `JobSpec` defines the fields that users write, and their defaults.

    A new field goes into one of the parts, and is marked with `Since`.

    Attributes:
        provenance: Where the files and packages of `run` came from; see `provenance.py`.
    """

    name: JobName
    count: int
    run: JobRun
    policy: JobPolicy
    provenance: Annotated[bytes, Since(FeatureGate.PROVENANCE)] = b""

    def accepts(self, attributes: tuple[Attribute, ...]) -> bool:
        """Return whether an agent with these attributes satisfies all constraints."""
        return all(constraint.accepts(attributes) for constraint in self.policy.constraints)

    @property
    def min_started(self) -> int:
        """The fewest instances that can start at a time: all of a gang, and otherwise one."""
        if self.policy.is_gang:
            return self.count
        return 1

    @property
    def explicit_dependencies(self) -> list[Dependency]:
        """The dependencies without those that `uses` implies."""
        return [dependency for dependency in self.policy.after if not dependency.is_implied]

    @property
    def port_count(self) -> int:
        """The number of allocated and static ports of an instance."""
        return self.run.ports + number_of_ports(self.run.template.resources)

    @property
    def time_limit_ms(self) -> int | None:
        """The time limit of each attempt, or None. The template has only the submitted one."""
        if change := self.policy.time_limit_change:
            return change.limit_ms
        return self.run.template.max_completion_ms

    @property
    def is_exempt_from_time_max(self) -> bool:
        change = self.policy.time_limit_change
        return change is not None and change.is_exempt

    def runs_like(self, other: JobInfo) -> bool:
        """Return whether both jobs have the same tasks, so that none has to be replaced."""
        return self.run == other.run

    def with_version_of(self, other: JobInfo) -> JobInfo:
        """Return a copy with what belongs to a version: the tasks, and where they may run.

        Whether a service may surge depends on its volumes, so that setting goes with them.
        """
        placed = self.with_policy(
            constraints=other.policy.constraints,
            max_per_agent=other.policy.max_per_agent,
            time_limit_change=other.policy.time_limit_change,
        )
        surges = other.policy.update.surges
        if surges != self.policy.update.surges and _data_of(other.run) != _data_of(self.run):
            # A `max_unavailable` of 0 is valid only with surges, so it cannot stay behind.
            placed = placed.with_policy(
                update=replace(self.policy.update, surges=surges),
                max_unavailable=other.policy.max_unavailable,
            )
        return replace(placed, run=other.run, provenance=other.provenance)

    def inherit_provenance(self, earlier: JobInfo) -> JobInfo:
        """Return the job with the provenance of an earlier one, if both have the same tasks.

        A submission that differs only in its commit is then equal to the earlier one.
        """
        if self.provenance == earlier.provenance or not self.runs_like(earlier):
            return self
        return replace(self, provenance=earlier.provenance)

    def inherit_time_limit(self, earlier: JobInfo) -> JobInfo:
        """Return the job with the changed time limit of an earlier submission."""
        return self.with_policy(time_limit_change=earlier.policy.time_limit_change)

    def with_run(self, **changes: Any) -> JobInfo:
        """Return a copy in which these fields of `run` are changed."""
        return replace(self, run=replace(self.run, **changes))

    def with_resources(self, resources: Resources) -> JobInfo:
        """Return a copy whose instances take more resources. No limit stays below its request."""
        template = self.run.template
        limits = tuple(
            (name, milli and max(milli, resources.scalar_milli(name)))
            for name, milli in template.limits
        )
        return self.with_run(template=replace(template, resources=resources, limits=limits))

    def with_policy(self, **changes: Any) -> JobInfo:
        """Return a copy in which these fields of `policy` are changed."""
        return replace(self, policy=replace(self.policy, **changes))


class InstanceId(Value):
    """Identifies one attempt to run an instance of a job. Its task id is `job.number.attempt`."""

    job: JobName
    number: int
    attempt: int

    @classmethod
    def parse(cls, task_id: TaskId) -> InstanceId:
        """Return the instance of a task of a job, or raise ValueError for another task id."""
        job, number, attempt = task_id.rsplit(".", 2)
        return cls(JobName(job), int(number), int(attempt))


def items_of(job: JobInfo) -> JobItems:
    return JobItems(job.run.parameters, job.run.items)


def name_of_job(task_id: TaskId) -> JobName:
    """Return the job name in a task id. For an invented id, no such job exists."""
    return JobName(task_id.rsplit(".", 2)[0])


def task_id_of(job: JobName, number: int, attempt: int) -> TaskId:
    return TaskId(f"{job}.{number}.{attempt}")


def resources_of(job: JobInfo, ports: tuple[int, ...]) -> Resources:
    """Return the resources that one instance uses on its agent."""
    needed = job.run.template.resources
    if ports:
        return needed + as_resources(ports)
    return needed


def task_of(
    job: JobInfo, number: int, attempt: int, agent_id: AgentId, ports: tuple[int, ...] = ()
) -> TaskInfo:
    """Return the task of one attempt, as the registry stores it."""
    return replace(
        job.run.template,
        task_id=task_id_of(job.name, number, attempt),
        name=f"{job.name}.{number}",
        agent_id=agent_id,
        resources=resources_of(job, ports),
        container=_assign_ports(job.run.template.container, ports),
        max_completion_ms=job.time_limit_ms,
    )


def _assign_ports(container: ContainerInfo | None, ports: tuple[int, ...]) -> ContainerInfo | None:
    if container is None or not container.port_mappings:
        return container
    free = iter(sorted(ports))
    mappings = (
        replace(mapping, host_port=mapping.host_port or next(free))
        for mapping in container.port_mappings
    )
    return replace(container, port_mappings=tuple(mappings))


def ports_of(task: TaskInfo) -> tuple[int, ...]:
    """Return the ports of the agent at which an instance is reached: the published ones first."""
    return tuple(_map_ports(task))


def ports_of_launch(task: TaskInfo) -> tuple[int, ...]:
    """Return `ports_of` an instance, given the result of `run_info`."""
    ports = ports_of(task)
    if network_of(task) is Network.BRIDGE:
        return ports
    # Without a bridge, the mappings are gone, and only the variables have the order.
    variables = dict(task.command.environment)
    positions = {variables.get(variable_of(position)): position for position in range(len(ports))}
    return tuple(sorted(ports, key=lambda port: positions.get(str(port), len(ports))))


def _map_ports(task: TaskInfo) -> dict[int, int]:
    """Return the port on which a task listens for each of its agent's ports."""
    if not task.resources.ranges:
        return {}
    mappings = () if task.container is None else task.container.port_mappings
    published = {mapping.host_port: mapping.container_port for mapping in mappings}
    spans = dict(task.resources.ranges).get(PORTS, ())
    others = (n for first, last in spans for n in range(first, last + 1) if n not in published)
    return published | {port: port for port in islice(others, PORTS_MAX)}


def host_volumes_of(task: TaskInfo) -> list[Volume]:
    """Return the volumes of a task that are outside its sandbox."""
    image = None if task.container is None else task.container.image
    if image is None:
        return []
    return [volume for volume in image.volumes if volume.host_path.startswith("/")]


def has_writable_volume(task: TaskInfo) -> bool:
    """Return whether a task can keep data on its agent."""
    return not all(volume.read_only for volume in host_volumes_of(task))


def _data_of(run: JobRun) -> set[str]:
    """Return the host paths and the names of the volumes in which tasks keep data."""
    paths = {volume.host_path for volume in host_volumes_of(run.template) if not volume.read_only}
    return paths | {claim.name for claim in run.claims}


def has_own_loopback(job: JobInfo, task: TaskInfo) -> bool:
    """Return whether a task should get a network of its own, because nobody connects to it."""
    if not job.run.may_leave_host or job.policy.is_gang or task.health_check is not None:
        return False
    return network_of(task) is Network.HOST and not has_image(task) and not _map_ports(task)


def run_info(
    job: JobInfo, number: int, attempt: int, task: TaskInfo, peers: tuple[str, ...] = ()
) -> TaskInfo:
    """Return the task as it is sent to its agent, with all per-instance values filled in.

    Args:
        peers: For a gang, the addresses of all instances, by number.
    """
    mapped = _map_ports(task)
    ports = tuple(mapped.values())
    command = command_of(job, number, attempt, task.command, ports)
    if peers:
        defaults = _describe_world(job, number, attempt, task, peers)
        gang_variables = (("TRIMAST_COUNT", str(job.count)), ("TRIMAST_PEER_0", peers[0]))
        variables = (*defaults, *command.environment, *gang_variables, (PEERS, ",".join(peers)))
        command = replace(command, environment=variables)
    task = replace(task, command=command, container=_with_ports(task, mapped))
    if (
        job.run.health_port is None
        or task.health_check is None
        or job.run.health_port >= len(ports)
    ):
        return task
    check = task.health_check.check
    probe = replace(check.probe, port=ports[job.run.health_port])
    health_check = replace(task.health_check, check=replace(check, probe=probe))
    return replace(task, health_check=health_check)


def _describe_world(
    job: JobInfo, number: int, attempt: int, task: TaskInfo, peers: tuple[str, ...]
) -> list[tuple[str, str]]:
    """Return the variables for the distributed programs of a gang, except those that it sets."""
    if job.count == 1 or job.run.traits.assigns_own_ranks:
        return []
    job_variables = dict(job.run.template.command.environment)
    variables = describe_rendezvous(job.name, attempt, peers[0])
    gpus_milli = task.resources.scalar_milli("gpus")
    if not gpus_milli:
        variables["ACCELERATE_USE_CPU"] = "true"  # Otherwise Accelerate ignores the ranks.
    if not job.policy.has_nodes:
        rendezvous = {name: job_variables.get(name, value) for name, value in variables.items()}
        variables |= describe_rank(rendezvous, number, peers)
        if gpus_milli <= 1000:
            # With this variable, Lightning would start no process for its further GPUs.
            variables["LOCAL_RANK"] = "0"
            # It then looks no further for a launcher. Its test for MPI would abort the program.
            variables["TORCHELASTIC_RUN_ID"] = f"{job.name}.{attempt}"
    return [(name, value) for name, value in variables.items() if name not in job_variables]


def options_of(
    job: JobInfo, number: int, task: TaskInfo, peers: tuple[str, ...] = ()
) -> ProcessOptions:
    """Return the options of an instance.

    Args:
        task: The result of `run_info`.
        peers: For a gang, the addresses of all instances, by number.
    """
    runs_entrypoint = not task.command.value
    options = job.run.options
    if job.policy.has_nodes and number:  # Its processes write to the streams of the first node.
        options = replace(options, output="", error="")
    inherited = [use.variable for use in job.run.secrets if use.variable]
    if options.uses:
        inherited += list_dependent_variables(options.uses, task.command.environment)
    return replace(
        options,
        output=output_path(job, number, options.output),
        error=output_path(job, number, options.error),
        workdir=cwd_of(job, number) if runs_entrypoint else None,
        is_service=job.policy.is_service,
        counts_calls=bool(job.run.calls),
        secret_variables=tuple(inherited),
        peers=peers,
        node_tasks=job.policy.ntasks,
        mounts=tuple(VolumeMount(claim.path) for claim in job.run.claims if claim.path),
    )


def _with_ports(task: TaskInfo, mapped: dict[int, int]) -> ContainerInfo | None:
    """Return the container with all of its ports mapped if it has a bridge, and otherwise none."""
    if task.container is None:
        return None
    pairs = mapped.items() if network_of(task) is Network.BRIDGE else ()
    mappings = (PortMapping(*pair, protocol) for pair in pairs for protocol in ("tcp", "udp"))
    container = replace(task.container, port_mappings=tuple(mappings))
    if container == ContainerInfo():
        return None
    return container


def command_of(
    job: JobInfo, number: int, attempt: int, command: CommandInfo, ports: tuple[int, ...]
) -> CommandInfo:
    """Return the command of an attempt, with its variables and its item."""
    variables = [
        ("TRIMAST_JOB", name_of(job.name)),
        ("TRIMAST_TASK_NUMBER", str(number)),
        ("TRIMAST_ATTEMPT", str(attempt)),
    ]
    parameters = items_of(job).strings_of(number)
    if parameters:
        variables += parameters.items()
    elif number < len(job.run.items):
        variables.append((ITEM, job.run.items[number]))
    if job.run.is_filled_in:
        command = substitute_item(command, _item_of(job, number), **parameters)
    # The entrypoint of an image gets its directory from `ProcessOptions.workdir`.
    if command.value and job.run.cwd:
        command = _in_directory(job, command, cwd_of(job, number))
    if job.run.cwd and (job.run.outputs or not has_image(job.run.template)):
        variables.append((CWD_VARIABLE, cwd_of(job, number)))
    variables += [(variable_of(position), str(port)) for position, port in enumerate(ports)]
    return replace(command, environment=(*command.environment, *variables))


def _item_of(job: JobInfo, number: int) -> str:
    if job.run.items and not job.run.parameters:
        return job.run.items[number]
    return str(number)


def _values_of(job: JobInfo, number: int) -> dict[str, str]:
    return {"": _item_of(job, number), **items_of(job).strings_of(number)}


def _fill_in(job: JobInfo, number: int, text: str) -> str:
    if job.run.is_filled_in:
        return substitute(text, _values_of(job, number))
    return text


def outputs_of(job: JobInfo, number: int) -> tuple[str, ...]:
    """Return the patterns of an instance's outputs. Its item stands for itself in them."""
    if not job.run.is_filled_in:
        return job.run.outputs
    values = {name: glob.escape(value) for name, value in _values_of(job, number).items()}
    return tuple(substitute(pattern, values) for pattern in job.run.outputs)


def cwd_of(job: JobInfo, number: int) -> str:
    """Return the working directory of an instance, absolute or relative to its sandbox."""
    return job.run.cwd and _fill_in(job, number, job.run.cwd)


def output_path(job: JobInfo, number: int, path: str) -> str:
    """Return an output file of an instance, absolute or relative to its sandbox; "" for none."""
    if not path:
        return ""
    is_array = job.count > 1 and not job.policy.has_nodes
    path = substitute_slurm_patterns(
        path, name_of(job.name), _item_of(job, number), is_array=is_array
    )
    return _fill_in(job, number, posixpath.join(job.run.cwd, path))


def _in_directory(job: JobInfo, command: CommandInfo, directory: str) -> CommandInfo:
    """Return a command that changes the directory itself, and so with the task's permissions."""
    if command.shell:
        return replace(command, value=f"cd -- {quote(directory)} || exit\n{command.value}")
    # The `env` of BusyBox has no -C, and every `env` takes a program with "=" for a variable.
    if has_image(job.run.template) or "=" in command.value:
        prefix: tuple[str, ...] = ("/bin/sh", "-c", 'cd -- "$0" && exec "$@"', directory)
    else:
        prefix = ("/usr/bin/env", "-C", directory)
    return replace(command, value=prefix[0], arguments=(*prefix, *command.arguments))
