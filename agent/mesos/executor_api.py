"""Serves the Mesos executor API over HTTP."""

import asyncio
import hmac
from collections.abc import Callable
from typing import Final, assert_never

from aiohttp import web

from trimast.agent.auth.guard import EXECUTOR_PATHS
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.events import (
    AgentEvent,
    ExecutorMessageReceived,
    ExecutorReported,
    ExecutorSubscribed,
    ExecutorUnsubscribed,
)
from trimast.agent.core.executor_messages import (
    Acknowledged,
    EndTask,
    ExecutorMessage,
    ExecutorStatus,
    FrameworkMessage,
    Launch,
    LaunchGroup,
    Shutdown,
    Subscribed,
)
from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.state import AgentState
from trimast.agent.mesos.executor_streams import ExecutorStream, ExecutorStreams
from trimast.auth.connection_owner import ConnectionOwners
from trimast.mesos.calls import JSON, Refusal, accepted_type, encoded, read_call
from trimast.mesos.codecs.agents import agent_info_to_proto
from trimast.mesos.codecs.resources import resources_from_proto
from trimast.mesos.codecs.statuses import status_from_proto
from trimast.mesos.codecs.tasks import executor_info_to_proto, task_info_to_proto
from trimast.mesos.legacy_routes import with_refusal_responses
from trimast.mesos.listings import fit_attributes, listed_framework
from trimast.mesos.recordio import to_record
from trimast.mesos.resource_formats import fit_resources
from trimast.model.addresses import address_in
from trimast.model.ids import ExecutorId, ExecutorKey, FrameworkId, TaskId, TaskKey, validate_id
from trimast.model.status_update import RESERVED_LABELS, UUID_BYTES
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import NS_PER_MS
from trimast.net.grpc.messages import BadMessage, check_resource_count, missing_fields
from trimast.net.server.http_server import is_client_connected
from trimast.process.clock import wall_ms
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.executor import executor_pb2

HEARTBEAT_S: Final = 30 * 60.0
CONNECTION_CHECK_S: Final = 1.0
"""The interval at which an idle stream checks whether its connection has closed."""

_Call = executor_pb2.Call


class ExecutorApi:
    """The handler of the executor API.

    Args:
        needs_token: Refuse executors without a token, unless they connect as the Unix user that
            they run as: that user's processes could read the token from the environment anyway. A
            wrong token is always refused.
        user_of: Returns the uid that an executor runs as, or None if it is unknown.
    """

    def __init__(
        self,
        state: AgentState,
        streams: ExecutorStreams,
        submit: Callable[[AgentEvent], None],
        *,
        needs_token: bool,
        user_of: Callable[[Executor], int | None],
    ) -> None:
        self._state = state
        self._streams = streams
        self._submit = submit
        self._needs_token = needs_token
        self._user_of = user_of
        self._owners = ConnectionOwners()

    def mount(self, app: web.Application) -> None:
        for path in EXECUTOR_PATHS:
            app.router.add_route("*", path, with_refusal_responses(self._handle_call))

    async def _handle_call(self, request: web.Request) -> web.StreamResponse:
        """Handle a call with the same checks and order as Mesos, because clients rely on them."""
        if not self._state.endpoint:
            raise Refusal(503, "Agent has not finished recovery")
        call = await _read_call(request)
        accepted = accepted_type(request) if call.type == _Call.SUBSCRIBE else JSON
        if call.type == _Call.HEARTBEAT:
            return web.Response(status=202)
        executor = self._authenticate(request, call)
        if call.type == _Call.SUBSCRIBE:
            return await self._stream(request, call, accepted)
        if executor.stream_id is None:
            raise Refusal(403, "Executor is not subscribed")
        if call.type == _Call.MESSAGE:
            self._submit(event_from_message(call))
        else:
            self._submit(event_from_update(call, wall_ms()))
        return web.Response(status=202)

    def _authenticate(self, request: web.Request, call: executor_pb2.Call) -> Executor:
        key = key_of(call)
        if all(held.framework_id != key.framework_id for held in self._state.executors):
            raise Refusal(400, "Framework cannot be found")
        executor = self._state.executors.get(key)
        if executor is None:
            raise Refusal(400, "Executor cannot be found")
        given = request.headers.get("Authorization")
        if given is None and (not self._needs_token or self._is_executor_user(request, executor)):
            return executor
        expected = f"Bearer {executor.metadata.token}"
        if given is None or not hmac.compare_digest(given.encode(), expected.encode()):
            raise Refusal(
                403,
                f"The token does not belong to executor {call.executor_id.value}: send the one "
                "in MESOS_EXECUTOR_AUTHENTICATION_TOKEN, as 'Authorization: Bearer'",
            )
        return executor

    def _is_executor_user(self, request: web.Request, executor: Executor) -> bool:
        """Return whether the caller is root or the Unix user that the executor runs as."""
        if request.transport is None:
            return False
        caller = request.transport.get_extra_info("peername")
        called = request.transport.get_extra_info("sockname")
        if caller is None or called is None:
            return False
        user = self._owners.uid(caller[:2], called[:2])
        return user is not None and user in {0, self._user_of(executor)}

    async def _stream(
        self, request: web.Request, call: executor_pb2.Call, content_type: str
    ) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": content_type})
        await response.prepare(request)
        stream_id, stream = self._streams.open(
            lambda number: self._submit(event_from_subscribe(call, number, wall_ms()))
        )
        try:
            await self._send_events(request, response, key_of(call), stream, content_type)
        except ConnectionError:
            pass  # The executor has disconnected.
        finally:
            self._streams.drop(stream_id)
            self._submit(ExecutorUnsubscribed(key_of(call), stream_id))
        return response

    async def _send_events(
        self,
        request: web.Request,
        response: web.StreamResponse,
        key: ExecutorKey,
        stream: ExecutorStream,
        content_type: str,
    ) -> None:
        """Send events until the stream is closed or the executor disconnects."""
        loop = asyncio.get_running_loop()
        heartbeat_due = loop.time() + HEARTBEAT_S
        while is_client_connected(request):
            try:
                message = await stream.take(CONNECTION_CHECK_S)
            except TimeoutError:
                if loop.time() < heartbeat_due:
                    continue
                heartbeat_due = loop.time() + HEARTBEAT_S
                event = executor_pb2.Event(type=executor_pb2.Event.HEARTBEAT)
            else:
                if message is None:
                    return
                event = message_to_proto(message, key, self._state)
            # One record in each HTTP chunk: some clients rely on that.
            await response.write(to_record(encoded(event, content_type)))


async def _read_call(request: web.Request) -> executor_pb2.Call:
    call = await read_call(request, executor_pb2.Call)
    missing = missing_fields(call)
    try:
        if missing:
            raise BadMessage(f"Not initialized: {missing}")
        check_call(call)
    except BadMessage as error:
        raise Refusal(400, f"Failed to validate executor::Call: {error}") from None
    return call


STATUS_BYTES_MAX: Final = 64 * 1024
"""The size limit of a status, since every status is written to the masters' log."""
LAST_STATUS_BYTES_MAX: Final = 512 * 1024
"""The size limit of a terminal status.

It is higher because a terminal status may carry a result, and the task cannot finish without it.
Masters keep up to 100 statuses of a task, but only one terminal status.
"""
MESSAGE_BYTES_MAX: Final = 1024 * 1024


_Event = executor_pb2.Event
_ADDRESS_CHARS_MAX: Final = 64
"""The length limit of an address, since an IPv6 address may end with an arbitrary string."""
_BODIES: Final = {_Call.SUBSCRIBE: "subscribe", _Call.UPDATE: "update", _Call.MESSAGE: "message"}
_MASTER_ONLY_STATES: Final = {TaskState.UNREACHABLE, TaskState.UNKNOWN}


def check_call(call: executor_pb2.Call) -> None:
    """Validate a call.

    Raises:
        BadMessage: The call is invalid. The message is the same as in Mesos, where Mesos has one.
    """
    if not call.HasField("type") or call.type == _Call.UNKNOWN:
        raise BadMessage("Expecting 'type' to be present")
    for what, text in (
        ("framework", call.framework_id.value),
        ("executor", call.executor_id.value),
    ):
        error = validate_id(text)
        if error is not None:
            raise BadMessage(f"{what} id: {error}")
    body = _BODIES.get(call.type)
    if body is not None and body not in {field.name for field, _ in call.ListFields()}:
        raise BadMessage(f"Expecting '{body}' to be present")
    if call.type == _Call.UPDATE:
        _check_status(call, call.update.status)
    for update in call.subscribe.unacknowledged_updates:
        _check_status(call, update.status)
    if len(call.message.data) > MESSAGE_BYTES_MAX:
        raise BadMessage(f"a message must not have more than {MESSAGE_BYTES_MAX} bytes")


def key_of(call: executor_pb2.Call) -> ExecutorKey:
    return ExecutorKey(FrameworkId(call.framework_id.value), ExecutorId(call.executor_id.value))


def event_from_subscribe(
    call: executor_pb2.Call, stream_id: int, now_ms: int
) -> ExecutorSubscribed:
    """Convert a SUBSCRIBE call to an event.

    Args:
        now_ms: The wall clock time, for statuses without a timestamp.
    """
    body = call.subscribe
    return ExecutorSubscribed(
        key_of(call),
        stream_id,
        frozenset(TaskId(task.task_id.value) for task in body.unacknowledged_tasks),
        tuple(_status(call, update.status, now_ms) for update in body.unacknowledged_updates),
    )


def event_from_update(call: executor_pb2.Call, now_ms: int) -> ExecutorReported:
    return ExecutorReported(key_of(call), _status(call, call.update.status, now_ms))


def event_from_message(call: executor_pb2.Call) -> ExecutorMessageReceived:
    return ExecutorMessageReceived(key_of(call), call.message.data)


def message_to_proto(
    message: ExecutorMessage, key: ExecutorKey, state: AgentState
) -> executor_pb2.Event:
    """Encode a message for the executor with this key."""
    event = executor_pb2.Event()
    match message:
        case Subscribed():
            event.type = _Event.SUBSCRIBED
            _fill_subscribed(event.subscribed, message, state)
        case Launch():
            event.type = _Event.LAUNCH
            _fill_task(event.launch.task, message.task, key, state)
        case LaunchGroup():
            event.type = _Event.LAUNCH_GROUP
            for task in message.tasks:
                _fill_task(event.launch_group.task_group.tasks.add(), task, key, state)
        case EndTask():
            event.type = _Event.KILL
            event.kill.task_id.value = message.task_id
            if message.grace_ms is not None:
                event.kill.kill_policy.grace_period.nanoseconds = message.grace_ms * NS_PER_MS
        case Acknowledged():
            event.type = _Event.ACKNOWLEDGED
            event.acknowledged.task_id.value = message.task_id
            event.acknowledged.uuid = message.uuid
        case FrameworkMessage():
            event.type = _Event.MESSAGE
            event.message.data = message.data
        case Shutdown():
            event.type = _Event.SHUTDOWN
        case _:
            assert_never(message)
    return event


def _fill_subscribed(
    proto: executor_pb2.Event.Subscribed, message: Subscribed, state: AgentState
) -> None:
    framework_id = message.framework_id
    info = message.metadata.info
    proto.executor_info.CopyFrom(executor_info_to_proto(info))
    proto.executor_info.framework_id.value = framework_id
    proto.framework_info.CopyFrom(listed_framework(message.metadata.framework, framework_id))
    proto.agent_info.CopyFrom(agent_info_to_proto(state.info))
    proto.agent_info.id.value = state.agent_id or ""
    key = ExecutorKey(framework_id, info.executor_id)
    proto.container_id.value = container_id(key.process_key, message.fence)
    fit_resources(proto.agent_info.resources)
    fit_attributes(proto.agent_info.attributes)
    executor = state.executors.get(key)
    role = ""
    if executor is not None:
        role = next((state.tasks[task_key].role for task_key in executor.tasks), "")
    fit_resources(proto.executor_info.resources, role=role)


def _fill_task(
    proto: mesos_pb2.TaskInfo, task: TaskInfo, key: ExecutorKey, state: AgentState
) -> None:
    """Encode a task. As in Mesos, resources use the newest format even for old frameworks."""
    proto.CopyFrom(task_info_to_proto(task))
    proto.executor.framework_id.value = key.framework_id
    known = state.tasks.get(TaskKey(key.framework_id, task.task_id))
    role = "" if known is None else known.role
    for resources in (proto.resources, proto.executor.resources):
        fit_resources(resources, role=role)


def _check_status(call: executor_pb2.Call, status: mesos_pb2.TaskStatus) -> None:
    executor_id = call.executor_id.value
    if not status.HasField("uuid"):
        raise BadMessage("Expecting 'uuid' to be present")
    if len(status.uuid) != UUID_BYTES:
        raise BadMessage(f"Not a valid UUID: it has {len(status.uuid)} bytes, not {UUID_BYTES}")
    if status.HasField("executor_id") and status.executor_id.value != executor_id:
        raise BadMessage(
            f"ExecutorID in Call: {executor_id} does not match ExecutorID in TaskStatus: "
            f"{status.executor_id.value}"
        )
    if not status.HasField("source") or status.source != mesos_pb2.TaskStatus.SOURCE_EXECUTOR:
        raise BadMessage(
            f"Received Call from executor {executor_id} with invalid source, expecting "
            "'SOURCE_EXECUTOR'"
        )
    error = validate_id(status.task_id.value)
    if error is not None:
        raise BadMessage(f"task id: {error}")
    state = _state(status)
    if state is TaskState.STAGING or state in _MASTER_ONLY_STATES:
        raise BadMessage(
            f"Received TASK_{state.name} from executor {executor_id} which is not allowed"
        )
    if state.is_terminal:
        bytes_max = LAST_STATUS_BYTES_MAX
    else:
        bytes_max = STATUS_BYTES_MAX
    if status.ByteSize() > bytes_max:
        raise BadMessage(
            f"a status must not have more than {STATUS_BYTES_MAX} bytes, and the last one of a task"
            f" not more than {LAST_STATUS_BYTES_MAX}"
        )
    check_resource_count(status.limitation.resources)
    resources_from_proto(status.limitation.resources)


def _state(status: mesos_pb2.TaskStatus) -> TaskState:
    return TaskState[mesos_pb2.TaskState.Name(status.state).removeprefix("TASK_")]


def _status(call: executor_pb2.Call, status: mesos_pb2.TaskStatus, now_ms: int) -> ExecutorStatus:
    kept = mesos_pb2.TaskStatus()
    kept.CopyFrom(status)
    del kept.labels.labels[:]
    kept.labels.labels.extend(
        label
        for label in status.labels.labels
        if label.key not in RESERVED_LABELS  # Only the agent sets these.
    )
    update = status_from_proto(kept, FrameworkId(call.framework_id.value))
    address = "" if update.container is None else update.container.ip_address
    return ExecutorStatus(
        update.task_id,
        update.state,
        update.uuid,
        reason=update.reason,
        message=update.message,
        healthy=update.healthy,
        check=update.check,
        data=update.data,
        labels=update.labels,
        timestamp_ms=update.timestamp_ms if status.HasField("timestamp") else now_ms,
        limitation=update.limitation,
        ip_address=address_in(address[:_ADDRESS_CHARS_MAX]) or "",
    )
