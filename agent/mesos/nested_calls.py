"""Serves calls about nested containers: launch, attach, wait, kill, remove."""

import asyncio
import shlex
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

from aiohttp import web
from msgspec.structs import replace

from trimast.agent.mesos.content_types import negotiate_format, record_type_of_request
from trimast.agent.mesos.nested_containers import (
    Name,
    NestedContainer,
    NestedContainers,
    OutputChunk,
    Parents,
)
from trimast.agent.mesos.nested_streams import (
    CONNECTION_CHECK_S,
    Output,
    forward_input,
    read_calls,
    stream_output,
)
from trimast.agent.runtime.exec import ExecFailed, ExecOrder
from trimast.agent.runtime.terminals import AttachedTerminal, Terminals
from trimast.auth.access_log import record_read, record_refused, record_run
from trimast.mesos.calls import Refusal, encoded, require
from trimast.mesos.codecs.commands import command_from_proto
from trimast.mesos.operator_calls import name_of
from trimast.model.access import Verb
from trimast.model.ids import validate_id
from trimast.net.grpc.messages import BadMessage
from trimast.net.server.http_server import is_client_connected
from trimast.process.fair_slots import NoFreeSlot
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.agent import agent_pb2

NO_SWITCHBOARD: Final = "I/O switchboard server was disabled for this container"
"""The message by which clients recognize that a task has no terminal."""
NOT_ALLOWED: Final = "This agent does not run commands in tasks; see its --allow-exec"
ID_CHARS_MAX: Final = 242
FIRST_RECORD_TIMEOUT_S: Final = 10.0
_Call = agent_pb2.Call
_Input = agent_pb2.Call.AttachContainerInput
_SUPPORTED_CONTAINER_FIELDS: Final = {"type", "tty_info"}

_Handler = Callable[[web.Request, agent_pb2.Call], Awaitable[web.StreamResponse]]


class NestedCalls:
    """The handlers of the calls about nested containers.

    Args:
        is_allowed: False to refuse all calls.
    """

    def __init__(
        self,
        nested: NestedContainers,
        parents: Parents,
        terminals: Terminals,
        *,
        is_allowed: bool,
    ) -> None:
        self._nested = nested
        self._parents = parents
        self._terminals = terminals
        self._is_allowed = is_allowed
        self.handlers: Final[dict[int, _Handler]] = {
            _Call.LAUNCH_NESTED_CONTAINER: self._launch,
            _Call.LAUNCH_CONTAINER: self._launch,
            _Call.LAUNCH_NESTED_CONTAINER_SESSION: self._launch_session,
            _Call.ATTACH_CONTAINER_OUTPUT: self._attach_output,
            _Call.WAIT_NESTED_CONTAINER: self._wait,
            _Call.WAIT_CONTAINER: self._wait,
            _Call.KILL_NESTED_CONTAINER: self._kill,
            _Call.KILL_CONTAINER: self._kill,
            _Call.REMOVE_NESTED_CONTAINER: self._remove,
            _Call.REMOVE_CONTAINER: self._remove,
        }

    def check(self, request: web.Request, call: agent_pb2.Call) -> None:
        """Raise Refusal unless the caller may make this call."""
        named = _body_of(call).container_id
        container = named.parent.value or named.value or "(not named yet)"
        action = f"{name_of(call)} for container {container}"
        reason: str | None = None
        if not self._is_allowed:
            reason = NOT_ALLOWED
        elif "Origin" in request.headers:
            reason = "Not allowed for web pages"
        if reason is not None:
            record_refused(action, reason)
            raise Refusal(403, reason)
        require(Verb.EXEC, action)

    async def attach_input(self, request: web.Request) -> web.StreamResponse:
        """Serve the only call whose request is a stream. Raises Refusal."""
        record_type = record_type_of_request(request)
        negotiate_format(request, is_stream=False)
        self.check(request, agent_pb2.Call(type=_Call.ATTACH_CONTAINER_INPUT))
        calls = read_calls(request, record_type)
        try:
            async with asyncio.timeout(FIRST_RECORD_TIMEOUT_S):
                first = await anext(calls, None)
        except TimeoutError:
            raise Refusal(408, "The first record did not arrive in time") from None
        if first is None:
            raise Refusal(400, "Received EOF while reading request body")
        if (
            first.type != _Call.ATTACH_CONTAINER_INPUT
            or first.attach_container_input.type != _Input.CONTAINER_ID
        ):
            raise Refusal(400, "Expecting the first record to name a container")
        container_id = first.attach_container_input.container_id
        if container_id.HasField("parent"):
            nested = self._find(container_id)
            if nested.ended.done():
                raise Refusal(500, "The container has terminated")
            await forward_input(nested.pipes, nested.process.ended, calls)
        else:
            await self._send_to_terminal(container_id, calls)
        response = web.Response(status=200)
        if not request.content.at_eof():
            response.force_close()  # Discards the rest of the request.
        return response

    # Launch

    async def _launch(self, request: web.Request, call: agent_pb2.Call) -> web.StreamResponse:
        body = _body_of(call)
        name = _name_of(body.container_id)
        if self._nested.is_taken(name):
            return web.Response(status=202)
        self._nested.start_reading(await self._start_container(name, body))
        return web.Response(status=200)

    async def _launch_session(
        self, request: web.Request, call: agent_pb2.Call
    ) -> web.StreamResponse:
        body = call.launch_nested_container_session
        response_format = negotiate_format(request, is_stream=True)
        name = _name_of(body.container_id)
        if self._nested.is_taken(name):
            raise Refusal(400, f"Container '{name[1]}' has been launched already")
        nested = await self._start_container(name, body)
        try:
            response, serving = await stream_output(request, nested.listen(), response_format)
            self._nested.start_reading(nested)
            await serving
            return response
        finally:
            # The client has disconnected, which terminates its session.
            self._nested.start_reading(nested)
            self._nested.kill(nested, signal.SIGKILL)

    async def _start_container(self, name: Name, body: Any) -> NestedContainer:
        """Launch the nested container that a call describes. Raises Refusal."""
        parent = self._parents.find(name[0])
        if not body.HasField("command"):
            raise Refusal(400, "Expecting 'command' to be present")
        try:
            command = command_from_proto(body.command, "Nested container")
        except BadMessage as error:
            raise Refusal(400, str(error)) from None
        order = _with_terminal(self._parents.order(parent, command), body.container)
        record_run(f"run {shlex.join(order.arguments)} in container {name[0]}")
        try:
            return await self._nested.launch(name, order)
        except NoFreeSlot as error:
            raise Refusal(503, str(error)) from None
        except ExecFailed as failure:
            raise Refusal(500, f"{order.program} cannot be run: {failure}") from None

    # Attach, wait, kill, remove

    async def _attach_output(
        self, request: web.Request, call: agent_pb2.Call
    ) -> web.StreamResponse:
        response_format = negotiate_format(request, is_stream=True)
        container_id = call.attach_container_output.container_id
        record_read(f"the output of container {container_id.parent.value or container_id.value}")
        output: Output
        if container_id.HasField("parent"):
            output = self._find(container_id).listen()
        else:
            output = TerminalOutput(await self._terminal(container_id))
        response, serving = await stream_output(request, output, response_format)
        await serving
        return response

    async def _send_to_terminal(
        self, container_id: mesos_pb2.ContainerID, calls: AsyncIterator[agent_pb2.Call]
    ) -> None:
        """Forward input to a task's terminal. Raises Refusal."""
        record_run(f"type into the terminal of container {container_id.value}")
        terminal = await self._terminal(container_id)
        ended = asyncio.create_task(_drain(terminal))
        try:
            await forward_input(terminal, ended, calls)
        finally:
            ended.cancel()
            terminal.close()

    async def _terminal(self, container_id: mesos_pb2.ContainerID) -> AttachedTerminal:
        """Attach to a task's terminal. Raises Refusal."""
        parent = self._parents.find(container_id.value)
        terminal = await self._terminals.attach(parent.launch)
        if terminal is None:
            raise Refusal(500, NO_SWITCHBOARD)
        return terminal

    async def _wait(self, request: web.Request, call: agent_pb2.Call) -> web.StreamResponse:
        response_format = negotiate_format(request, is_stream=False)
        nested = self._find(_body_of(call).container_id)
        while not nested.ended.done():
            if not is_client_connected(request):
                raise Refusal(500, "The client has disconnected")
            await asyncio.wait([nested.ended], timeout=CONNECTION_CHECK_S)
        message = agent_pb2.Response()
        if call.type == _Call.WAIT_CONTAINER:
            message.type = agent_pb2.Response.WAIT_CONTAINER
            message.wait_container.exit_status = nested.ended.result()
        else:
            message.type = agent_pb2.Response.WAIT_NESTED_CONTAINER
            message.wait_nested_container.exit_status = nested.ended.result()
        return web.Response(
            body=encoded(message, response_format.content_type),
            headers={"Content-Type": response_format.content_type},
        )

    async def _kill(self, request: web.Request, call: agent_pb2.Call) -> web.StreamResponse:
        body = _body_of(call)
        number = body.signal if body.HasField("signal") else signal.SIGKILL
        if number not in set(signal.Signals):
            raise Refusal(400, f"Unknown signal {number}")
        nested = self._find(body.container_id)
        record_run(f"send signal {number} to container {'.'.join(_name_of(body.container_id))}")
        self._nested.kill(nested, number)
        return web.Response(status=200)

    async def _remove(self, request: web.Request, call: agent_pb2.Call) -> web.StreamResponse:
        nested = self._find(_body_of(call).container_id)
        if not nested.ended.done():
            raise Refusal(500, "The container has not terminated yet")
        self._nested.remove(nested)
        return web.Response(status=200)

    def _find(self, container_id: mesos_pb2.ContainerID) -> NestedContainer:
        name = _name_of(container_id)
        nested = self._nested.find(name)
        if nested is None:
            raise Refusal(404, f"Container '{name[0]}.{name[1]}' cannot be found")
        return nested


class TerminalOutput:
    """The output of a task's terminal."""

    def __init__(self, terminal: AttachedTerminal) -> None:
        self._terminal = terminal

    async def next(self) -> OutputChunk | None:
        data = await self._terminal.read()
        if not data:
            return None
        return ("stdout", data)

    def close(self) -> None:
        self._terminal.close()


async def _drain(terminal: AttachedTerminal) -> None:
    """Discard output until EOF; only clients of ATTACH_CONTAINER_OUTPUT want it."""
    while await terminal.read():
        pass


def _body_of(call: agent_pb2.Call) -> Any:
    return getattr(call, agent_pb2.Call.Type.Name(call.type).lower())


def _name_of(container_id: mesos_pb2.ContainerID) -> Name:
    """Validate the id of a nested container, and return its name. Raises Refusal."""
    if not container_id.HasField("parent"):
        raise Refusal(400, "Expecting 'container_id.parent' to be present")
    if container_id.parent.HasField("parent"):
        raise Refusal(400, "Nested containers cannot have containers of their own")
    error = validate_id(container_id.value)
    if error is None and len(container_id.value) > ID_CHARS_MAX:
        error = f"it has more than {ID_CHARS_MAX} characters"
    if error is not None:
        raise Refusal(400, f"'container_id.value' is invalid: {error}")
    return container_id.parent.value, container_id.value


def _with_terminal(order: ExecOrder, container: mesos_pb2.ContainerInfo) -> ExecOrder:
    """Add a terminal to the order if the container requests one. Raises Refusal."""
    for field, _ in container.ListFields():
        if field.name not in _SUPPORTED_CONTAINER_FIELDS:
            raise Refusal(400, f"Nested container uses {field.name}, which is not supported")
    if not container.HasField("tty_info"):
        return order
    size = container.tty_info.window_size
    has_size = container.tty_info.HasField("window_size")
    return replace(
        order,
        has_terminal=True,
        terminal_size=(size.rows, size.columns) if has_size else None,
    )
