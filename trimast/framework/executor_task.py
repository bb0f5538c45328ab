"""Builds the TaskInfo of a task that a custom executor runs."""

from collections.abc import Mapping, Sequence

from trimast.model.command import CommandInfo
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import AgentId, ExecutorId, TaskId
from trimast.model.resources import Resources
from trimast.model.task import NO_COMMAND, TaskInfo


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
        command: a string is a shell command; a list is a program and its arguments.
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
        data: passed to the executor.
        cpus, mem_mib: in addition to the resources of the executor.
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
