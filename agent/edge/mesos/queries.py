"""Answers queries of the operator API about tasks, executors and containers, in small steps.

Which of them are listed is fixed in the first step. Their properties are read in later steps.
"""

from collections.abc import Callable, Iterable, Mapping

from agent.container_names import container_id
from agent.edge.containerizer.usage import TaskUsage
from agent.edge.mesos.holdings import (
    NOT_STARTED,
    Holding,
    by_framework,
    completed_holdings,
    framework_of,
    holdings,
    resources_of,
)
from agent.edge.mesos.nested import Nested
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
    yield from _fill_executors([*holdings(state), *_completed(state)], message)


def fill_frameworks(state: AgentState, message: _Response.GetFrameworks) -> Steps:
    held, completed = by_framework(state, holdings(state)), completed_holdings(state)
    yield from _fill_frameworks(state, held, completed, message)


def fill_state(state: AgentState, message: _Response.GetState) -> Steps:
    for part in (message.get_tasks, message.get_executors, message.get_frameworks):
        part.SetInParent()
    tasks, held, completed = list(state.tasks.values()), holdings(state), _completed(state)
    frameworks, ended = by_framework(state, held), completed_holdings(state)
    yield from _fill_tasks(state, tasks, completed, message.get_tasks)
    yield from _fill_executors([*held, *completed], message.get_executors)
    yield from _fill_frameworks(state, frameworks, ended, message.get_frameworks)


def _completed(state: AgentState) -> list[Holding]:
    return [holding for ended in completed_holdings(state).values() for holding in ended]


def _fill_tasks(
    state: AgentState, tasks: list[Task], completed: list[Holding], message: _Response.GetTasks
) -> Steps:
    of_live = [task for each in state.executors.values() for task in state.completed.tasks_of(each)]
    for task in tasks:
        if not task.is_live:
            place = message.terminated_tasks
        elif task.phase in NOT_STARTED:
            has_executor = task.metadata.executor_id is not None
            place = message.queued_tasks if has_executor else message.pending_tasks
        else:
            place = message.launched_tasks
        _fill_task(state, task, place.add())
        yield
    for task in (*of_live, *(task for holding in completed for task in holding.tasks)):
        _fill_task(state, task, message.completed_tasks.add())
        yield


def _fill_executors(held: list[Holding], message: _Response.GetExecutors) -> Steps:
    for holding in held:
        place = message.executors if holding.is_live else message.completed_executors
        info = place.add().executor_info
        if holding.executor is not None:
            info.CopyFrom(listed_executor(holding.executor.metadata.info))
        else:
            info.executor_id.value = holding.key.task_id
            info.name, info.source = holding.name, holding.source
            info.resources.extend(resources_to_proto(holding.resources))
            if holding.labels:
                info.labels.CopyFrom(labels_to_proto(holding.labels))
            described = holding.tasks[0].info
            if described is not None and described.discovery is not None:
                info.discovery.CopyFrom(discovery_to_proto(described.discovery))
        fit_resources(info.resources, role=holding.role)
        info.framework_id.value = holding.key.framework_id
        yield


def _fill_frameworks(
    state: AgentState,
    frameworks: Mapping[FrameworkId, list[Holding]],
    completed: Mapping[FrameworkId, list[Holding]],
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
    within: Callable[[str], Iterable[Nested]],
) -> Steps:
    """
    Args:
        within: returns the nested containers of a parent.
    """
    for holding in holdings(state):
        if not holding.pid:
            continue
        _fill_container(state, holding, usage, message.containers.add())
        parent = container_id(holding.key, holding.fence)
        for nested in within(parent):
            container = message.containers.add()
            container.container_id.value = nested.name[1]
            container.container_id.parent.value = parent
            container.container_status.executor_pid = nested.process.pid
        yield


def _fill_container(
    state: AgentState,
    holding: Holding,
    usage: Usage,
    message: _Response.GetContainers.Container,
) -> None:
    message.framework_id.value = holding.key.framework_id
    message.executor_id.value = holding.key.task_id
    message.executor_name = holding.name
    message.container_id.value = container_id(holding.key, holding.fence)
    status = (
        status_of_task(state, holding.tasks[0])
        if holding.executor is None
        else status_of_executor(state, holding.executor)
    )
    container_status_to_proto(status, message.container_status)
    used = usage.get(LaunchId(holding.key, holding.fence))
    if used is not None:
        _fill_statistics(used, holding.resources.amounts, message.resource_statistics)


def _fill_statistics(
    used: TaskUsage, asked: Resources, message: mesos_pb2.ResourceStatistics
) -> None:
    message.timestamp = used.at_s
    message.processes = used.pids
    message.cpus_limit = message.cpus_soft_limit = asked.scalar_milli("cpus") / 1000
    message.mem_soft_limit_bytes = asked.scalar_milli("mem") * 2**20 // 1000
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
