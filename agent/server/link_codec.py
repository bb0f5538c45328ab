"""Converts the messages between agents and masters from and to protobuf.

A master may be newer than the agent, or have a bug, and it resends its orders to an agent that
reconnects. So an undecodable order is never a reason to disconnect: each undecodable task is
refused individually, and the rest of the order is executed.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Final

from google.protobuf.message import DecodeError
from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.link.access import access_rules_from_proto, client_grant_from_proto
from trimast.link.agent_messages import MACHINE_REPORT, NOTICES, SERVICE_TASK, hello_to_proto
from trimast.link.launches import launch_from_proto
from trimast.link.orders import (
    KILL,
    PAUSE,
    SINGLE_ORDERS,
    held_volume_to_proto,
    kept_volume_from_proto,
)
from trimast.link.reports import report_to_proto
from trimast.model.agent_link import (
    AgentMessage,
    AgentRejected,
    Hello,
    Inventory,
    KeepVolumes,
    Pong,
    RunTask,
    StatusReports,
    VolumesDestroyed,
    Welcome,
)
from trimast.model.command import validate_command, validate_uris
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId, validate_id
from trimast.model.jobs.launch_rules import check_launch
from trimast.model.resource_kind import plain, without_volumes
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import NOTHING, Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind, TaskInfo
from trimast.net.grpc.messages import BadMessage, in_batches
from trimast.protos.trimast.v1 import access_pb2
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

LINK_TIMEOUT_MS_MIN: Final = 100

_FIELD_OF: Final = {codec.value_type: name for name, codec in NOTICES.items()}


class OrderDecoder:
    """Decodes the messages of one link, and joins the parts of access rules."""

    def __init__(self) -> None:
        self._parts = pb.MasterMessage()

    def decode(self, message: pb.MasterMessage) -> ev.Order | None:
        """Return the order, or None if further parts follow. See `order_from_proto`."""
        if message.HasField("access"):
            self._parts.MergeFrom(message)
            if message.access.has_more:
                return None
            message = self._parts
            self._parts = pb.MasterMessage()
        return order_from_proto(message)


def order_from_proto(message: pb.MasterMessage) -> ev.Order:
    """Decode an order from a master.

    Raises:
        BadMessage: The message has no epoch, so it is not from a master of this cluster.
    """
    if not message.epoch:
        raise BadMessage("a master's message must contain its epoch")
    try:
        return _decode_order(message)
    except Exception as error:  # Catch our own bugs too: the master would resend forever.
        return ev.UnreadableOrder(
            (f"{message.WhichOneof('what')}: {describe_decode_error(error)}",)
        )


def _decode_order(message: pb.MasterMessage) -> ev.Order:
    """Decode an order. Ids that are only looked up need no validation: an invalid id is unknown."""
    name = message.WhichOneof("what")
    match name:
        case "launches":
            runs, errors = _read_each(_decode_launch, message.launches.tasks)
            return _with_errors(ev.RunTasks(runs), errors)
        case "kill":
            return ev.KillTasks(tuple(map(KILL.read, message.kill.tasks)))
        case "pause":
            return ev.PauseTasks(tuple(map(PAUSE.read, message.pause.tasks)))
        case "keep_volumes":
            kept, errors = _read_each(kept_volume_from_proto, message.keep_volumes.volumes)
            return _with_errors(KeepVolumes(kept), errors)
        case "access":
            return _decode_access_rules(message.access)
        case None | "greeting":
            raise BadMessage("the order is empty, or requires a newer version of the agent")
        case _:
            return _sanitize(SINGLE_ORDERS[name].read(getattr(message, name)))


def message_to_protos(message: AgentMessage) -> Iterator[pb.AgentMessage]:
    """Encode a message, split into as few parts as gRPC's size limit allows."""
    match message:
        case StatusReports():
            yield from reports_to_protos(message.reports)
        case VolumesDestroyed():
            for volumes in in_batches(map(held_volume_to_proto, message.volumes)):
                yield pb.AgentMessage(volumes_destroyed=pb.VolumesDestroyed(volumes=volumes))
        case Pong():
            samples = (
                pb.TaskSample(
                    task_id=sample.task_id,
                    calls_done=sample.calls.done,
                    calls_failed=sample.calls.failed,
                    cpu_milli=sample.cpu_milli,
                    is_starved=sample.is_starved,
                    copy_problem=sample.copy_problem,
                )
                for sample in message.samples
            )
            pong = pb.Pong(samples=samples, probe=message.probe)
            if message.machine is not None:
                pong.machine.SetInParent()
                MACHINE_REPORT.fill(pong.machine, message.machine)
            yield pb.AgentMessage(pong=pong)
        case Inventory():
            held = [
                pb.HeldTask(framework_id=t.framework_id, task_id=t.task_id, fence=t.fence)
                for t in message.tasks
            ]
            parts = list(in_batches(held)) or [[]]
            for part in parts:
                inventory = pb.Inventory(tasks=part, has_more=part is not parts[-1])
                if not inventory.has_more:
                    inventory.services.extend(map(SERVICE_TASK.write, message.services))
                yield pb.AgentMessage(inventory=inventory)
        case Hello():
            yield pb.AgentMessage(hello=hello_to_proto(message))
        case _:
            name = _FIELD_OF[type(message)]
            yield pb.AgentMessage(**{name: NOTICES[name].write(message)})


def reports_to_protos(reports: Iterable[StatusUpdate]) -> Iterator[pb.AgentMessage]:
    for batch in in_batches(map(report_to_proto, reports)):
        message = pb.AgentMessage()
        message.updates.reports.extend(batch)
        yield message


def _sanitize(order: ev.Order) -> ev.Order:
    match order:
        case Welcome():
            error = validate_id(order.agent_id)
            if error is not None:
                raise BadMessage(f"agent id: {error}")
            return replace(order, link_timeout_ms=max(LINK_TIMEOUT_MS_MIN, order.link_timeout_ms))
        case AgentRejected():
            return replace(order, reason=order.reason[:1000])
        case _:
            return order


def _decode_access_rules(message: pb.AccessRules) -> ev.Order:
    """Decode access rules. Identities of an unknown kind, and unknown levels, get no access."""
    try:
        return access_rules_from_proto(message)
    except ValueError:
        grants, grant_errors = _read_each(_known_grant, message.grants)
        identities, identity_errors = _read_each(_known_identity, message.identities)
    known = pb.AccessRules()
    known.CopyFrom(message)
    del known.grants[:], known.identities[:]
    known.grants.extend(grants)
    known.identities.extend(identities)
    return _with_errors(access_rules_from_proto(known), grant_errors + identity_errors)


def _known_grant(message: access_pb2.UserGrant) -> access_pb2.UserGrant:
    client_grant_from_proto(message)
    return message


def _known_identity(
    message: access_pb2.IdentityRecord,
) -> access_pb2.IdentityRecord:
    IdentityKind(message.kind)
    return message


def _read_each[MessageT, ValueT](
    read: Callable[[MessageT], ValueT], messages: Iterable[MessageT]
) -> tuple[tuple[ValueT, ...], tuple[str, ...]]:
    """Return the values that can be decoded, and the errors of the others."""
    values: list[ValueT] = []
    errors: list[str] = []
    for message in messages:
        try:
            values.append(read(message))
        except (ValueError, DecodeError) as error:
            errors.append(describe_decode_error(error))
    return tuple(values), tuple(errors)


def _with_errors(order: ev.Order, errors: tuple[str, ...]) -> ev.Order:
    if errors:
        return ev.UnreadableOrder(errors, order)
    return order


def _check_identity(order: RunTask) -> None:
    """Raise BadMessage for an order about which not even a status could be reported."""
    if not order.fence:
        raise BadMessage("an order to run a task must contain its fence")
    if error := validate_id(order.framework_id):
        raise BadMessage(f"framework id: {error}")
    if error := validate_id(order.task.task_id):
        raise BadMessage(f"task id: {error}")


def _decode_launch(message: pb.Launch) -> RunTask:
    """Decode an order to run a task. Raises BadMessage for an invalid key or fence."""
    try:
        order = launch_from_proto(message)
        _check_task(order)
    except Exception as error:  # Catch our own bugs too: the master would resend forever.
        order = _refused_order(message, error)
    _check_identity(order)
    return order


def _check_task(order: RunTask) -> None:
    """Raise BadMessage unless this agent can run the task, or hand it to its executor."""
    executor = order.task.executor
    if executor is not None:
        _check_executor(executor)
    # A custom executor decides what the command, container and checks of its task mean.
    if executor is None or executor.kind is ExecutorKind.DEFAULT:
        try:
            check_launch(order.task, order.options)
        except ValueError as error:
            raise BadMessage(str(error)) from None
    _check_resources(order.task.resources)


def _check_executor(executor: ExecutorInfo) -> None:
    if error := validate_id(executor.executor_id):
        raise BadMessage(f"executor id: {error}")
    if executor.kind is ExecutorKind.CUSTOM:
        command = executor.command or NO_COMMAND
        if error := validate_command(command) or validate_uris(command.uris):
            raise BadMessage(f"command of the executor: {error}")


def describe_decode_error(error: Exception) -> str:
    text = str(error) if isinstance(error, BadMessage) else f"{type(error).__name__}: {error}"
    return text[:900]


@lru_cache(maxsize=1024)
def _check_resources(resources: Resources) -> None:
    """Raise BadMessage unless the resources can be parsed from their string in the journal."""
    try:
        resources_from_text(str(plain(without_volumes(resources))))
    except ValueError as error:
        raise BadMessage(f"Task's resources cannot be recorded: {error}") from None


def _refused_order(message: pb.Launch, error: Exception) -> RunTask:
    """Return the minimum that is needed to refuse a task, along with the rest of its group."""
    template = pb.LaunchTemplate.FromString(message.template)
    task_id = TaskId(message.task_id)
    wanted = template.task.executor
    executor = _placeholder_executor(wanted.executor_id, is_default=wanted.kind == wanted.DEFAULT)
    return RunTask(
        framework_id=FrameworkId(template.framework_id),
        task=TaskInfo(task_id, task_id, AgentId(""), NOTHING, NO_COMMAND, executor=executor),
        fence=message.fence,
        user=template.user,
        ends_with_agent=template.ends_with_agent,
        group_size=template.group_size,
        role=template.role,
        owner=template.owner,
        predecessor=TaskId(message.predecessor) or None,
        decode_error=describe_decode_error(error),
    )


def _placeholder_executor(executor_id: str, *, is_default: bool) -> ExecutorInfo | None:
    if validate_id(executor_id) is not None:
        return None
    kind = ExecutorKind.DEFAULT if is_default else ExecutorKind.CUSTOM
    return ExecutorInfo(ExecutorId(executor_id), kind)
