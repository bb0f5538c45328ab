"""A job: work that the masters queue, place on agents and restart.

A job has `count` instances, numbered from 0. Each attempt to run an instance is a task.
"""

import glob
import posixpath
from itertools import islice
from shlex import quote
from typing import Any, Final

from msgspec.structs import replace

from trimast.model.attributes import Attribute
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, Network, PortMapping, Volume
from trimast.model.ids import JOBS as JOBS
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.choices import PORTS_MAX, OomPolicy, Strategy
from trimast.model.jobs.cron import Cron
from trimast.model.jobs.placeholders import substitute, substitute_item, substitute_slurm_patterns
from trimast.model.jobs.process_options import ProcessOptions
from trimast.model.jobs.routes import Routes
from trimast.model.ports import PORTS, as_resources, number_of_ports, variable_of
from trimast.model.resources import Resources
from trimast.model.task import TaskInfo, has_image, network_of
from trimast.model.value import Value

ITEM: Final = "TRIMAST_ITEM"
"""The variable with the item of an instance."""
PEERS: Final = "TRIMAST_PEERS"
"""The variable with the addresses of all instances of a gang."""


class Constraint(Value):
    """A condition on the attributes of an agent, such as `rack=r1`, `os!=old` or `ssd`.

    Attributes:
        text: None accepts any value.
    """

    name: str
    text: str | None = None
    is_negated: bool = False

    def __str__(self) -> str:
        if self.text is None:
            if self.is_negated:
                return f"!{self.name}"
            return self.name
        operator = "!=" if self.is_negated else "="
        return f"{self.name}{operator}{self.text}"

    def accepts(self, attributes: tuple[Attribute, ...]) -> bool:
        found = any(
            attribute.name == self.name and self.text in (None, attribute.text)
            for attribute in attributes
        )
        return found is not self.is_negated


class Dependency(Value):
    """Another job that must finish before this one starts.

    Attributes:
        may_fail: Start this job even if the other one has failed.
    """

    job: JobName
    may_fail: bool = False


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


class JobInfo(Value):
    """A validated job. `JobSpec` defines the fields that users write, and their defaults.

    Attributes:
        template: the task of each instance, without id and agent.
        items: one for each instance, in its variable TRIMAST_ITEM; or none.
        max_parallel: how many instances may run at a time.
        is_service: instances are restarted whenever they end.
        retries: how often an instance is started again after a failure; None is without limit.
        max_failed: with more failed instances than this, the job is cancelled.
        lost_after_ms: how long an agent may be unreachable before its instances are replaced;
            None: forever.
        priority: higher ones are served first.
        constraints: constraints on agents; all of them must hold.
        max_per_agent: how many instances may run on one agent; None is without limit.
        after: jobs that must end before this one starts.
        ports: how many ports of its agent are allocated to each instance, besides static ones.
        is_gang: all instances start at the same time, or none does; and if one has to be
            started again, all are.
        cron: when to start the job; None: now, and once.
        update: how a service changes to a new version.
        is_filled_in: `{}` in the command stands for the item of the instance, or for its number.
        health_port: index of the port that the health check probes; None: that of the template.
        cwd: the working directory; "" is the sandbox.
        output, error: files that receive a copy of the output, relative to `cwd`; "" for none.
        has_stdin: a client writes to the stdin of the task, through its agent.
        is_at_most_once: an instance whose process may have started is never started again.
        outputs: patterns of the files that are results; () for all files that a task writes.
        store: the URL of the result store, or "".
        is_default_store: the store was the cluster's default when the job was submitted.
        input_from: the dependencies whose results each task gets.
        kill_signal: the name of the signal that asks a task to stop.
        calls: how many calls the instances make together, or 0 if they count none.
        final_exit_codes: exit codes after which an instance is not started again.
        scale: if set, the leader chooses `count`.
        routes: what the labels of a service mean for Traefik; None for other jobs.
    """

    name: JobName
    template: TaskInfo
    count: int
    items: tuple[str, ...]
    max_parallel: int
    is_service: bool
    retries: int | None
    max_failed: int
    lost_after_ms: int | None
    priority: int
    constraints: tuple[Constraint, ...]
    strategy: Strategy
    max_per_agent: int | None
    role: str
    after: tuple[Dependency, ...]
    ports: int
    health_port: int | None
    is_gang: bool
    update: UpdatePace
    cron: Cron | None
    is_filled_in: bool
    cwd: str
    output: str
    error: str
    has_stdin: bool
    is_at_most_once: bool
    outputs: tuple[str, ...]
    store: str
    is_default_store: bool
    input_from: tuple[JobName, ...]
    kill_signal: str
    oom_policy: OomPolicy
    calls: int
    final_exit_codes: tuple[int, ...]
    scale: Scale | None
    secrets: tuple[SecretUse, ...]
    routes: Routes | None = None

    def accepts(self, attributes: tuple[Attribute, ...]) -> bool:
        """Return whether an agent with these attributes satisfies all constraints."""
        return all(constraint.accepts(attributes) for constraint in self.constraints)

    @property
    def min_started(self) -> int:
        """The fewest instances that can start at a time: all of a gang, and otherwise one."""
        if self.is_gang:
            return self.count
        return 1

    @property
    def port_count(self) -> int:
        """The number of allocated and static ports of an instance."""
        return self.ports + number_of_ports(self.template.resources)

    def runs_like(self, other: "JobInfo") -> bool:
        """Return whether both jobs have the same tasks, so that none has to be replaced."""
        return _task_fields(self) == _task_fields(other)

    def with_tasks_of(self, other: "JobInfo") -> "JobInfo":
        return replace(self, **_task_fields(other))


def _task_fields(job: JobInfo) -> dict[str, Any]:
    names = ("template", "items", "is_filled_in", "ports", "health_port", "kill_signal")
    of_process = ("cwd", "output", "error", "has_stdin", "outputs", "store", "is_default_store")
    others = ("oom_policy", "calls", "secrets", "routes")
    return {name: getattr(job, name) for name in (*names, *of_process, *others)}


class InstanceId(Value):
    """Identifies one attempt to run an instance of a job. Its task id is `job.number.attempt`."""

    job: JobName
    number: int
    attempt: int

    @classmethod
    def parse(cls, task_id: TaskId) -> "InstanceId":
        """Return the instance of a task of a job, or raise ValueError for another task id."""
        job, number, attempt = task_id.rsplit(".", 2)
        return cls(JobName(job), int(number), int(attempt))


def task_id_of(job: JobName, number: int, attempt: int) -> TaskId:
    return TaskId(f"{job}.{number}.{attempt}")


def resources_of(job: JobInfo, ports: tuple[int, ...]) -> Resources:
    """Return the resources that one instance uses on its agent."""
    needed = job.template.resources
    if ports:
        return needed + as_resources(ports)
    return needed


def task_of(
    job: JobInfo, number: int, attempt: int, agent_id: AgentId, ports: tuple[int, ...] = ()
) -> TaskInfo:
    """Return the task of one attempt, as the registry stores it."""
    return replace(
        job.template,
        task_id=task_id_of(job.name, number, attempt),
        name=f"{job.name}.{number}",
        agent_id=agent_id,
        resources=resources_of(job, ports),
        container=_assign_ports(job.template.container, ports),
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


def run_info(
    job: JobInfo, number: int, attempt: int, task: TaskInfo, peers: tuple[str, ...] = ()
) -> TaskInfo:
    """Return the task as it is sent to its agent, with all per-instance values filled in.

    Args:
        peers: For a gang, the addresses of all instances, by number.
    """
    mapped = _map_ports(task)
    ports = tuple(mapped.values())
    command = _command_of(job, number, attempt, task.command, ports)
    if peers:
        gang_variables = (("TRIMAST_COUNT", str(job.count)), ("TRIMAST_PEER_0", peers[0]))
        variables = (*command.environment, *gang_variables, (PEERS, ",".join(peers)))
        command = replace(command, environment=variables)
    task = replace(task, command=command, container=_with_ports(task, mapped))
    if job.health_port is None or task.health_check is None or job.health_port >= len(ports):
        return task
    check = task.health_check.check
    probe = replace(check.probe, port=ports[job.health_port])
    health_check = replace(task.health_check, check=replace(check, probe=probe))
    return replace(task, health_check=health_check)


def options_of(
    job: JobInfo, number: int, task: TaskInfo, peers: tuple[str, ...] = ()
) -> ProcessOptions:
    """Return the options of an instance.

    Args:
        task: The result of `run_info`.
        peers: For a gang, the addresses of all instances, by number.
    """
    runs_entrypoint = not task.command.value
    return ProcessOptions(
        has_stdin=job.has_stdin,
        output=output_path(job, number, job.output),
        error=output_path(job, number, job.error),
        workdir=_fill_in(job, number, job.cwd) if runs_entrypoint else None,
        kill_signal=job.kill_signal,
        survives_oom=job.oom_policy is OomPolicy.CONTINUE,
        is_service=job.is_service,
        counts_calls=bool(job.calls),
        secret_variables=tuple(use.variable for use in job.secrets if use.variable),
        peers=peers,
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


def _command_of(
    job: JobInfo, number: int, attempt: int, command: CommandInfo, ports: tuple[int, ...]
) -> CommandInfo:
    variables = [
        ("TRIMAST_JOB", str(job.name)),
        ("TRIMAST_TASK_NUMBER", str(number)),
        ("TRIMAST_ATTEMPT", str(attempt)),
    ]
    if number < len(job.items):
        variables.append((ITEM, job.items[number]))
    if job.is_filled_in:
        command = substitute_item(command, _item_of(job, number))
    # The entrypoint of an image gets its directory from `ProcessOptions.workdir`.
    if command.value and job.cwd:
        command = _in_directory(job, command, _fill_in(job, number, job.cwd))
    variables += [(variable_of(position), str(port)) for position, port in enumerate(ports)]
    return replace(command, environment=(*command.environment, *variables))


def _item_of(job: JobInfo, number: int) -> str:
    if job.items:
        return job.items[number]
    return str(number)


def _fill_in(job: JobInfo, number: int, text: str) -> str:
    if job.is_filled_in:
        return substitute(text, _item_of(job, number))
    return text


def outputs_of(job: JobInfo, number: int) -> tuple[str, ...]:
    """Return the patterns of an instance's outputs. Its item stands for itself in them."""
    if not job.is_filled_in:
        return job.outputs
    return tuple(substitute(pattern, glob.escape(_item_of(job, number))) for pattern in job.outputs)


def output_path(job: JobInfo, number: int, path: str) -> str:
    """Return an output file of an instance, absolute or relative to its sandbox; "" for none."""
    if not path:
        return ""
    path = substitute_slurm_patterns(path, job.name, _item_of(job, number), is_array=job.count > 1)
    return _fill_in(job, number, posixpath.join(job.cwd, path))


def _in_directory(job: JobInfo, command: CommandInfo, directory: str) -> CommandInfo:
    """Return a command that changes the directory itself, and so with the task's permissions."""
    if command.shell:
        return replace(command, value=f"cd -- {quote(directory)} || exit\n{command.value}")
    # The `env` of BusyBox has no -C, and every `env` takes a program with "=" for a variable.
    if has_image(job.template) or "=" in command.value:
        prefix: tuple[str, ...] = ("/bin/sh", "-c", 'cd -- "$0" && exec "$@"', directory)
    else:
        prefix = ("/usr/bin/env", "-C", directory)
    return replace(command, value=prefix[0], arguments=(*prefix, *command.arguments))
