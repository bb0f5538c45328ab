"""Builds the operator API's listings of tasks, executors and containers, in small steps.

The set of listed objects is fixed in the first step. Their properties are read in later steps.
"""

from collections.abc import Callable, Iterable, Mapping

from agent.container_names import container_id
from agent.edge.containerizer.usage import TaskUsage
from agent.edge.mesos.holdings import (
    NOT_STARTED,
    ExecutorEntry,
    framework_of,
    group_by_framework,
    list_completed_entries,
    list_executor_entries,
    resources_of,
)
from agent.edge.mesos.nested import NestedContainer
from agent.held.task import Task
from agent.reports.container_status import status_of_executor, status_of_task
from agent.state import AgentState
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.agent import agent_pb2
from trimast.edge.mesos.attribute_types import fit_attributes
from trimast.edge.mesos.calls import Steps
from trimast.edge.mesos.listed import (
    listed_executor,
    listed_framework,
    listed_status,
    put_description,
)
from trimast.edge.mesos.resource_formats import fit_resources
from trimast.edge.wire.agent_codec import agent_info_to_proto
from trimast.edge.wire.container_status_codec import container_status_to_proto
from trimast.edge.wire.discovery_codec import discovery_to_proto
from trimast.edge.wire.labels_codec import labels_to_proto
from trimast.edge.wire.resources_codec import resources_to_proto
from trimast.edge.wire.status_codec import task_state_to_proto
from trimast.model.ids import FrameworkId, LaunchId
from trimast.model.resources import Resources

_Response = agent_pb2.Response
Usage = Mapping[LaunchId, TaskUsage]


def fill_agent(state: AgentState, message: _Response.GetAgent) -> None:
    message.agent_info.CopyFrom(agent_info_to_proto(state.info))
    fit_resources(message.agent_info.resources)
    fit_attributes(message.agent_info.attributes)
    if state.agent_id is not None:
        message.agent_info.id.value = state.agent_id


def fill_tasks(state: AgentState, message: _Response.GetTasks) -> Steps:
    yield from _fill_tasks(state, list(state.tasks.values()), _completed(state), message)


def fill_executors(state: AgentState, message: _Response.GetExecutors) -> Steps:
    yield from _fill_executors([*list_executor_entries(state), *_completed(state)], message)


def fill_frameworks(state: AgentState, message: _Response.GetFrameworks) -> Steps:
    held, completed = (
        group_by_framework(state, list_executor_entries(state)),
        list_completed_entries(state),
    )
    yield from _fill_frameworks(state, held, completed, message)


def fill_state(state: AgentState, message: _Response.GetState) -> Steps:
    for part in (message.get_tasks, message.get_executors, message.get_frameworks):
        part.SetInParent()
    tasks, held, completed = (
        list(state.tasks.values()),
        list_executor_entries(state),
        _completed(state),
    )
    frameworks, ended = group_by_framework(state, held), list_completed_entries(state)
    yield from _fill_tasks(state, tasks, completed, message.get_tasks)
    yield from _fill_executors([*held, *completed], message.get_executors)
    yield from _fill_frameworks(state, frameworks, ended, message.get_frameworks)


def _completed(state: AgentState) -> list[ExecutorEntry]:
    return [entry for ended in list_completed_entries(state).values() for entry in ended]


def _fill_tasks(
    state: AgentState,
    tasks: list[Task],
    completed: list[ExecutorEntry],
    message: _Response.GetTasks,
) -> Steps:
    of_live = [task for each in state.executors.values() for task in state.completed.tasks_of(each)]
    for task in tasks:
        if not task.is_live:
            field = message.terminated_tasks
        elif task.phase in NOT_STARTED:
            has_executor = task.metadata.executor_id is not None
            field = message.queued_tasks if has_executor else message.pending_tasks
        else:
            field = message.launched_tasks
        _fill_task(state, task, field.add())
        yield
    for task in (*of_live, *(task for entry in completed for task in entry.tasks)):
        _fill_task(state, task, message.completed_tasks.add())
        yield


def _fill_executors(held: list[ExecutorEntry], message: _Response.GetExecutors) -> Steps:
    for entry in held:
        field = message.executors if entry.is_live else message.completed_executors
        info = field.add().executor_info
        if entry.executor is not None:
            info.CopyFrom(listed_executor(entry.executor.metadata.info))
        else:
            info.executor_id.value = entry.key.task_id
            info.name, info.source = entry.name, entry.source
            info.resources.extend(resources_to_proto(entry.resources))
            if entry.labels:
                info.labels.CopyFrom(labels_to_proto(entry.labels))
            described = entry.tasks[0].info
            if described is not None and described.discovery is not None:
                info.discovery.CopyFrom(discovery_to_proto(described.discovery))
        fit_resources(info.resources, role=entry.role)
        info.framework_id.value = entry.key.framework_id
        yield


def _fill_frameworks(
    state: AgentState,
    frameworks: Mapping[FrameworkId, list[ExecutorEntry]],
    completed: Mapping[FrameworkId, list[ExecutorEntry]],
    message: _Response.GetFrameworks,
) -> Steps:
    for framework_id, held in frameworks.items():
        info = framework_of(state, framework_id, held)
        message.frameworks.add(framework_info=listed_framework(info, framework_id))
        yield
    for framework_id, held in completed.items():
        if framework_id not in frameworks:
            info = framework_of(state, framework_id, held)
            message.completed_frameworks.add(framework_info=listed_framework(info, framework_id))
            yield


def fill_containers(
    state: AgentState,
    usage: Usage,
    message: _Response.GetContainers,
    within: Callable[[str], Iterable[NestedContainer]],
) -> Steps:
    """Fill in the response to GET_CONTAINERS.

    Args:
        within: Returns the nested containers of a parent.
    """
    for entry in list_executor_entries(state):
        if not entry.pid:
            continue
        _fill_container(state, entry, usage, message.containers.add())
        parent = container_id(entry.key, entry.fence)
        for nested in within(parent):
            container = message.containers.add()
            container.container_id.value = nested.name[1]
            container.container_id.parent.value = parent
            container.container_status.executor_pid = nested.process.pid
        yield


def _fill_container(
    state: AgentState,
    entry: ExecutorEntry,
    usage: Usage,
    message: _Response.GetContainers.Container,
) -> None:
    message.framework_id.value = entry.key.framework_id
    message.executor_id.value = entry.key.task_id
    message.executor_name = entry.name
    message.container_id.value = container_id(entry.key, entry.fence)
    status = (
        status_of_task(state, entry.tasks[0])
        if entry.executor is None
        else status_of_executor(state, entry.executor)
    )
    container_status_to_proto(status, message.container_status)
    used = usage.get(LaunchId(entry.key, entry.fence))
    if used is not None:
        _fill_statistics(used, entry.resources.amounts, message.resource_statistics)


def _fill_statistics(
    used: TaskUsage, requested: Resources, message: mesos_pb2.ResourceStatistics
) -> None:
    message.timestamp = used.at_s
    message.processes = used.pids
    message.cpus_limit = message.cpus_soft_limit = requested.scalar_milli("cpus") / 1000
    message.mem_soft_limit_bytes = requested.scalar_milli("mem") * 2**20 // 1000
    message.cpus_user_time_secs = used.cpu_user_s
    message.cpus_system_time_secs = used.cpu_system_s
    message.cpus_throttled_time_secs = used.throttled_s
    message.mem_total_bytes = used.mem_bytes
    message.mem_rss_bytes = used.rss_bytes
    if used.mem_limit_bytes is not None:
        message.mem_limit_bytes = used.mem_limit_bytes


def _fill_task(state: AgentState, task: Task, message: mesos_pb2.Task) -> None:
    message.name = task.metadata.name
    message.task_id.value = task.key.task_id
    message.framework_id.value = task.key.framework_id
    if task.metadata.executor_id is not None:
        message.executor_id.value = task.metadata.executor_id
    message.agent_id.value = state.agent_id or ""
    message.state = task_state_to_proto(task.state)
    message.resources.extend(resources_to_proto(resources_of(task)))
    fit_resources(message.resources, role=task.role)
    message.statuses.extend(map(listed_status, task.stream.statuses))
    if task.stream.statuses:
        latest = task.stream.statuses[-1]
        message.status_update_state = task_state_to_proto(latest.state)
        message.status_update_uuid = latest.uuid
    if task.info is not None:
        put_description(message, task.info)
