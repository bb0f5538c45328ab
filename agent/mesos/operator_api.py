"""Serves the v1 operator API of an agent: `POST /api/v1`.

Clients depend on the order of the checks and on their messages, so both are the same as in Mesos.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Final

from aiohttp import web

from trimast.agent.core.container_ids import container_id
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.reports import status_of_executor, status_of_task
from trimast.agent.core.tasks.task import Task
from trimast.agent.mesos.content_types import MESSAGE_TYPE, RECORDIO, negotiate_format
from trimast.agent.mesos.file_calls import FileCalls
from trimast.agent.mesos.inventory import (
    NOT_STARTED,
    ExecutorEntry,
    framework_of,
    group_by_framework,
    list_completed_entries,
    list_executor_entries,
    resources_of,
)
from trimast.agent.mesos.nested_calls import NestedCalls
from trimast.agent.mesos.nested_containers import NestedContainer, NestedContainers
from trimast.agent.runtime.usage import TaskUsage
from trimast.auth.access_log import record_read
from trimast.mesos.calls import Refusal, Steps, encoded, in_slices, read_call, require
from trimast.mesos.codecs.agents import agent_info_to_proto
from trimast.mesos.codecs.containers import container_status_to_proto
from trimast.mesos.codecs.labels import discovery_to_proto, labels_to_proto
from trimast.mesos.codecs.resources import resources_to_proto
from trimast.mesos.codecs.statuses import task_state_to_proto
from trimast.mesos.legacy_routes import body_response
from trimast.mesos.listings import (
    fit_attributes,
    listed_executor,
    listed_framework,
    listed_status,
    put_description,
)
from trimast.mesos.logging_level import set_by_call
from trimast.mesos.operator_calls import check_call, empty_response, fill_process_response, name_of
from trimast.mesos.renderer import Renderer
from trimast.mesos.resource_formats import fit_resources
from trimast.model.access import Verb
from trimast.model.ids import FrameworkId, LaunchId
from trimast.model.resources import Resources
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.agent import agent_pb2

PATHS: Final = ("/api/v1", "/slave(1)/api/v1")

_Call = agent_pb2.Call
_LISTINGS: Final = {
    _Call.GET_STATE,
    _Call.GET_TASKS,
    _Call.GET_EXECUTORS,
    _Call.GET_FRAMEWORKS,
    _Call.GET_CONTAINERS,
}
"""The calls whose responses list all tasks, and are therefore rendered in slices."""
Usage = Mapping[LaunchId, TaskUsage]


class OperatorApi:
    """The handler of the operator API.

    Args:
        flags: The settings, by name.
    """

    def __init__(
        self,
        state: AgentState,
        *,
        flags: Mapping[str, str],
        metrics: Callable[[], Mapping[str, float]],
        renderer: Renderer,
        usage: Callable[[], Awaitable[Usage]],
        files: FileCalls,
        nested: NestedContainers,
        nested_calls: NestedCalls,
    ) -> None:
        self._state = state
        self._flags = flags
        self._metrics = metrics
        self._renderer = renderer
        self._usage = usage
        self._files = files
        self._nested = nested
        self._nested_calls = nested_calls

    def mount(self, app: web.Application) -> None:
        for path in PATHS:
            for ending in ("", "/"):
                app.router.add_route("*", path + ending, self._handle)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        try:
            if not self._state.endpoint:
                raise Refusal(503, "Agent has not finished recovery")
            if request.method == "POST" and request.headers.get("Content-Type") == RECORDIO:
                return await self._nested_calls.attach_input(request)
            return await self._handle_call(request, await _read_call(request))
        except Refusal as refusal:
            return refusal.as_response()

    async def _handle_call(self, request: web.Request, call: agent_pb2.Call) -> web.StreamResponse:
        handler = self._nested_calls.handlers.get(call.type)
        if handler is not None:
            self._nested_calls.check(request, call)
            return await handler(request, call)
        if call.type == _Call.ATTACH_CONTAINER_INPUT:
            raise Refusal(415, f"Expecting 'Content-Type' of {RECORDIO} for a streaming call")
        if call.type == _Call.SET_LOGGING_LEVEL:
            return set_by_call(call)
        content_type = negotiate_format(request, is_stream=False).content_type
        if call.type in _LISTINGS:
            body = await self._listing(call, content_type)
        else:
            message = empty_response(agent_pb2.Response, name_of(call))
            await self._fill(call, message)
            body = encoded(message, content_type)
        return await body_response(request, body, {"Content-Type": content_type})

    async def _listing(self, call: agent_pb2.Call, content_type: str) -> bytes:
        """Render the response to a listing call. Raises Refusal."""
        containers = call.type == _Call.GET_CONTAINERS
        usage = await self._usage() if containers else {}
        shows_nested = call.get_containers.show_nested

        def begin() -> Iterator[bytes]:
            message = empty_response(agent_pb2.Response, name_of(call))
            if containers:
                # Mesos omits the field if there are no containers.
                message.ClearField("get_containers")
            steps = self._steps(call.type, message, usage, shows_nested)
            return in_slices(message, steps, content_type)

        # Requests with newer statistics need a listing of their own.
        sample_id = id(usage) if containers else None
        key = (call.type, content_type, shows_nested, sample_id)
        return await self._renderer.render(key, begin)

    def _steps(
        self,
        call_type: _Call.Type.ValueType,
        message: agent_pb2.Response,
        usage: Usage,
        shows_nested: bool,
    ) -> Steps:
        state = self._state
        match call_type:
            case _Call.GET_STATE:
                return fill_state(state, message.get_state)
            case _Call.GET_TASKS:
                return fill_tasks(state, message.get_tasks)
            case _Call.GET_EXECUTORS:
                return fill_executors(state, message.get_executors)
            case _Call.GET_FRAMEWORKS:
                return fill_frameworks(state, message.get_frameworks)
            case _:
                within = self._nested.within if shows_nested else _no_nested_containers
                return fill_containers(state, usage, message.get_containers, within)

    async def _fill(self, call: agent_pb2.Call, message: agent_pb2.Response) -> None:
        """Fill in the response to a call that is not a listing. Raises Refusal."""
        match call.type:
            case _Call.GET_AGENT:
                fill_agent(self._state, message.get_agent)
            case _Call.GET_OPERATIONS | _Call.GET_RESOURCE_PROVIDERS:
                pass  # Masters carry out all operations, and agents have no providers.
            case _Call.LIST_FILES:
                require(Verb.LOGS, f"read {call.list_files.path}")
                record_read(call.list_files.path)
                await self._files.list(call.list_files, message.list_files)
            case _Call.READ_FILE:
                require(Verb.LOGS, f"read {call.read_file.path}")
                record_read(call.read_file.path)
                await self._files.read(call.read_file, message.read_file)
            case _:
                name = name_of(call)
                fill_process_response(message, name, flags=self._flags, metrics=self._metrics)


def _no_nested_containers(_parent: str) -> tuple[NestedContainer, ...]:
    return ()


async def _read_call(request: web.Request) -> agent_pb2.Call:
    """Read and validate the call in a request. Raises Refusal."""
    call = await read_call(request, agent_pb2.Call)
    if MESSAGE_TYPE in request.headers:
        raise Refusal(415, f"Expecting '{MESSAGE_TYPE}' not to be set for a call that is no stream")
    check_call(call, "agent")
    return call


# Listings are built in small steps. The set of listed objects is fixed in the first step, and their
# properties are read in later steps.

_Response = agent_pb2.Response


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
    held = group_by_framework(state, list_executor_entries(state))
    completed = list_completed_entries(state)
    yield from _fill_frameworks(state, held, completed, message)


def fill_state(state: AgentState, message: _Response.GetState) -> Steps:
    for part in (message.get_tasks, message.get_executors, message.get_frameworks):
        part.SetInParent()
    tasks = list(state.tasks.values())
    held = list_executor_entries(state)
    completed = _completed(state)
    frameworks = group_by_framework(state, held)
    ended = list_completed_entries(state)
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
    of_live = [
        task for executor in state.executors.values() for task in state.completed.tasks_of(executor)
    ]
    for task in tasks:
        if not task.is_live:
            field = message.terminated_tasks
        elif task.phase not in NOT_STARTED:
            field = message.launched_tasks
        elif task.metadata.executor_id is not None:
            field = message.queued_tasks
        else:
            field = message.pending_tasks
        _fill_task(state, task, field.add())
        yield
    for task in (*of_live, *(task for entry in completed for task in entry.tasks)):
        _fill_task(state, task, message.completed_tasks.add())
        yield


def _fill_executors(held: list[ExecutorEntry], message: _Response.GetExecutors) -> Steps:
    for entry in held:
        if entry.is_live:
            field = message.executors
        else:
            field = message.completed_executors
        info = field.add().executor_info
        if entry.executor is not None:
            info.CopyFrom(listed_executor(entry.executor.metadata.info))
        else:
            info.executor_id.value = entry.key.task_id
            info.name = entry.name
            info.source = entry.source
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
    if entry.executor is None:
        status = status_of_task(state, entry.tasks[0])
    else:
        status = status_of_executor(state, entry.executor)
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
