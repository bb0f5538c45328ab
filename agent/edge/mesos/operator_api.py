"""Serves the v1 operator API of an agent: `POST /api/v1`, also below `/slave(1)`.

Clients depend on the order of the checks and on their messages, so both are the same as in Mesos.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Final

from aiohttp import web

from agent.edge.containerizer.usage import TaskUsage
from agent.edge.mesos.content_types import MESSAGE_TYPE, RECORDIO, negotiate_format
from agent.edge.mesos.file_calls import FileCalls
from agent.edge.mesos.nested import NestedContainer, NestedContainers
from agent.edge.mesos.nested_calls import NestedCalls
from agent.edge.mesos.queries import (
    fill_agent,
    fill_containers,
    fill_executors,
    fill_frameworks,
    fill_state,
    fill_tasks,
)
from agent.state import AgentState
from protos.mesos.v1.agent import agent_pb2
from trimast.edge.access.access_log import note_read
from trimast.edge.mesos.calls import Refusal, Steps, encoded, in_slices, read_call, require
from trimast.edge.mesos.logging_level import set_by_call
from trimast.edge.mesos.operator_calls import (
    check_call,
    empty_response,
    fill_process_response,
    name_of,
)
from trimast.edge.mesos.rendering import Renderer
from trimast.edge.mesos.responses import body_response
from trimast.model.access import Verb
from trimast.model.ids import LaunchId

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
        call_type: "_Call.Type.ValueType",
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
                note_read(call.list_files.path)
                await self._files.list(call.list_files, message.list_files)
            case _Call.READ_FILE:
                require(Verb.LOGS, f"read {call.read_file.path}")
                note_read(call.read_file.path)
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
