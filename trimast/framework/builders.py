"""Builds the descriptions of tasks that run a command or a custom executor."""

import math
from collections.abc import Mapping, Sequence

from trimast.model.checks import Check, HealthCheck
from trimast.model.command import CommandInfo, Uri
from trimast.model.container import ContainerInfo
from trimast.model.ids import AgentId, ExecutorId, TaskId
from trimast.model.ports import as_resources, variable_of
from trimast.model.resources import Resources
from trimast.model.task import NO_COMMAND, DiscoveryInfo, ExecutorInfo, TaskInfo


def command_task(
    task_id: str,
    command: str | Sequence[str],
    *,
    cpus: float = 0.1,
    mem_mib: float = 32,
    disk_mib: float = 0,
    name: str = "",
    environment: Mapping[str, str] | None = None,
    kill_grace_ms: int | None = None,
    cpus_limit: float | None = None,
    mem_limit_mib: float | None = None,
    uris: Sequence[Uri] = (),
    check: Check | None = None,
    health_check: HealthCheck | None = None,
    max_completion_ms: int | None = None,
    container: ContainerInfo | None = None,
    ports: Sequence[int] = (),
    discovery: DiscoveryInfo | None = None,
) -> TaskInfo:
    """Return a task that runs a command. Its agent is set when it is launched on an offer.

    Args:
        command: A string is a shell command; a list is a program and its arguments.
        name: Shown in listings; defaults to the id.
        cpus_limit, mem_limit_mib: The most that the task may use; `math.inf` is unlimited. By
            default it may use idle CPU time beyond `cpus`, but no more memory than `mem_mib`.
        uris: Fetched into the sandbox before the task starts.
        container: If it has an image, the command runs in that image.
        ports: Agent ports, chosen from `ports_in(offer.resources)`. They are passed to the command
            in PORT, PORT1, PORT2, …
        discovery: Describes the task to service discovery systems such as Mesos-DNS.
    """
    port_variables = {variable_of(position): str(port) for position, port in enumerate(ports)}
    variables = tuple({**port_variables, **(environment or {})}.items())
    if isinstance(command, str):
        command_info = CommandInfo(command, environment=variables, uris=tuple(uris))
    else:
        command_info = CommandInfo(
            command[0],
            shell=False,
            arguments=tuple(command),
            environment=variables,
            uris=tuple(uris),
        )
    scalars = {"cpus": round(cpus * 1000), "mem": round(mem_mib * 1000)}
    if disk_mib:
        scalars["disk"] = round(disk_mib * 1000)
    return TaskInfo(
        task_id=TaskId(task_id),
        name=name or task_id,
        agent_id=AgentId(""),
        resources=Resources.of(scalars) + as_resources(ports),
        command=command_info,
        kill_grace_ms=kill_grace_ms,
        limits=tuple(
            (resource, _limit_to_milli(limit))
            for resource, limit in (("cpus", cpus_limit), ("mem", mem_limit_mib))
            if limit is not None
        ),
        check=check,
        health_check=health_check,
        max_completion_ms=max_completion_ms,
        container=container,
        discovery=discovery,
    )


def _limit_to_milli(limit: float) -> int | None:
    """Return a limit in thousandths, or None if it is unlimited."""
    if limit == math.inf:
        return None
    return round(limit * 1000)


def executor(
    executor_id: str,
    command: str | Sequence[str],
    *,
    cpus: float = 0.1,
    mem_mib: float = 32,
    environment: Mapping[str, str] | None = None,
) -> ExecutorInfo:
    """Return a custom executor. All tasks that it should run must use an identical one.

    Args:
        command: A string is a shell command; a list is a program and its arguments.
    """
    variables = tuple((environment or {}).items())
    if isinstance(command, str):
        what = CommandInfo(command, environment=variables)
    else:
        what = CommandInfo(command[0], shell=False, arguments=tuple(command), environment=variables)
    return ExecutorInfo(
        ExecutorId(executor_id), command=what, resources=_amounts(cpus, mem_mib), name=executor_id
    )


def executor_task(
    task_id: str,
    by: ExecutorInfo,
    *,
    data: bytes = b"",
    cpus: float = 0.1,
    mem_mib: float = 32,
    name: str = "",
) -> TaskInfo:
    """Return a task for a custom executor. Its agent is set when it is launched on an offer.

    Args:
        data: Passed to the executor.
        cpus, mem_mib: In addition to the resources of the executor.
    """
    return TaskInfo(
        task_id=TaskId(task_id),
        name=name or task_id,
        agent_id=AgentId(""),
        resources=_amounts(cpus, mem_mib),
        command=NO_COMMAND,
        data=data,
        executor=by,
    )


def _amounts(cpus: float, mem_mib: float) -> Resources:
    return Resources.of({"cpus": round(cpus * 1000), "mem": round(mem_mib * 1000)})
