"""Converts the messages between agents and masters from and to protobuf.

A master may be newer than the agent, or have a bug, and it resends its orders to an agent that
reconnects. So an undecodable order is never a reason to disconnect: each undecodable task is
refused individually, and the rest of the order is executed.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Final, TypeVar

from google.protobuf.message import Message
from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.auth.codec import access_rules_from_proto, client_grant_from_proto
from trimast.link.compat.option_variables import upgrade_order
from trimast.link.instances import RUN_INSTANCE
from trimast.link.orders import (
    KILL,
    LINK_VERSION,
    PAUSE,
    SINGLE_ORDERS,
    held_volume_to_proto,
    kept_volume_from_proto,
)
from trimast.link.reports import status_report_to_proto
from trimast.mesos.codecs.agents import agent_info_to_proto
from trimast.mesos.codecs.frameworks import framework_info_from_proto
from trimast.mesos.codecs.tasks import task_info_from_proto
from trimast.model.agent import BrokenGpu
from trimast.model.agent_link import (
    AgentMessage,
    AgentRejected,
    BrokenGpus,
    DiskSpace,
    ExecutorExited,
    Goodbye,
    Hello,
    Inventory,
    KeepVolumes,
    MessageFromExecutor,
    Pong,
    RunTask,
    Stall,
    StatusReports,
    TaskSecret,
    VolumesDestroyed,
    Welcome,
)
from trimast.model.framework import FrameworkInfo
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId, validate_id
from trimast.model.jobs.launch_rules import check_launch
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.model.resource_kind import plain, without_volumes
from trimast.model.resource_syntax import resources_from_text
from trimast.model.resources import NOTHING, Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind, TaskInfo
from trimast.net.message_map import MessageMap
from trimast.net.messages import BadMessage, check_text, in_batches, valid_text
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.trimast.v1 import access_pb2, agent_link_pb2
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

LINK_TIMEOUT_MS_MIN: Final = 100

_RESULTS: Final = MessageMap(ResultPlan, pb.ResultPlan)
_SECRET: Final = MessageMap(TaskSecret, agent_link_pb2.TaskSecret)
_INPUT: Final = MessageMap(JobInput, pb.JobInput)

MessageT = TypeVar("MessageT")
ValueT = TypeVar("ValueT")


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
        case "run_instances":
            runs, errors = _read_each(_run_instance_from_proto, message.run_instances.instances)
            return _with_errors(ev.RunTasks(runs), errors)
        case "run":
            runs, errors = _read_each(run_task_from_proto, message.run.tasks)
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
        case Goodbye():
            yield pb.AgentMessage(goodbye=pb.Goodbye())
        case Pong():
            samples = (
                pb.TaskSample(
                    task_id=sample.task_id,
                    calls_done=sample.calls.done,
                    calls_failed=sample.calls.failed,
                    cpu_milli=sample.cpu_milli,
                )
                for sample in message.samples
            )
            yield pb.AgentMessage(pong=pb.Pong(samples=samples))
        case DiskSpace():
            yield pb.AgentMessage(disk_space=pb.DiskSpace(is_short=message.is_short))
        case Stall():
            yield pb.AgentMessage(stall=pb.Stall(reason=message.reason))
        case BrokenGpus():
            yield pb.AgentMessage(broken_gpus=pb.BrokenGpus(gpus=map(_broken_gpu, message.gpus)))
        case Inventory():
            held = [
                pb.HeldTask(framework_id=t.framework_id, task_id=t.task_id, fence=t.fence)
                for t in message.tasks
            ]
            parts = list(in_batches(held)) or [[]]
            for part in parts:
                inventory = pb.Inventory(tasks=part, has_more=part is not parts[-1])
                yield pb.AgentMessage(inventory=inventory)
        case MessageFromExecutor(_, framework_id, executor_id, data):
            executor = {"framework_id": framework_id, "executor_id": executor_id}
            yield pb.AgentMessage(from_executor=pb.ExecutorMessage(**executor, data=data))
        case ExecutorExited(_, framework_id, executor_id, status):
            executor = {"framework_id": framework_id, "executor_id": executor_id}
            yield pb.AgentMessage(executor_ended=pb.ExecutorExited(**executor, status=status))
        case Hello():
            hello = pb.Hello(
                agent_id=message.agent_id or "",
                info=agent_info_to_proto(message.info),
                boot_id=message.info.boot_id,
                version=message.info.version,
                epoch_seen=message.epoch_seen,
                inventory_digest=message.digest,
                is_short_of_space=message.is_short_of_space,
                can_bridge=message.can_bridge,
                volume_roots=message.volume_roots,
                broken_gpus=map(_broken_gpu, message.broken_gpus),
                stall=message.stall,
                link_version=LINK_VERSION,
            )
            yield pb.AgentMessage(hello=hello)


def _broken_gpu(broken: BrokenGpu) -> pb.BrokenGpu:
    return pb.BrokenGpu(gpu=broken.gpu, why=broken.why)


def reports_to_protos(reports: Iterable[StatusUpdate]) -> Iterator[pb.AgentMessage]:
    for batch in in_batches(map(status_report_to_proto, reports)):
        yield pb.AgentMessage(reports=pb.StatusReports(reports=batch))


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


def _read_each(
    read: Callable[[MessageT], ValueT], messages: Iterable[MessageT]
) -> tuple[tuple[ValueT, ...], tuple[str, ...]]:
    """Return the values that can be decoded, and the errors of the others."""
    values: list[ValueT] = []
    errors: list[str] = []
    for message in messages:
        try:
            values.append(read(message))
        except ValueError as error:
            errors.append(describe_decode_error(error))
    return tuple(values), tuple(errors)


def _with_errors(order: ev.Order, errors: tuple[str, ...]) -> ev.Order:
    if errors:
        return ev.UnreadableOrder(errors, order)
    return order


def _check_identity(framework_id: str, task_id: str, fence: int) -> None:
    """Raise BadMessage for an order about which not even a status could be reported."""
    if not fence:
        raise BadMessage("an order to run a task must contain its fence")
    if error := validate_id(framework_id):
        raise BadMessage(f"framework id: {error}")
    if error := validate_id(task_id):
        raise BadMessage(f"task id: {error}")


def _run_instance_from_proto(message: pb.RunInstance) -> RunTask:
    """Decode an order to run a task of a job. Raises BadMessage for an invalid key or fence."""
    framework_id = FrameworkId(message.framework_id)
    task_id = TaskId(message.task.task_id)
    _check_identity(framework_id, task_id, message.fence)
    try:
        _refuse_unknown_fields(message)
        order = RUN_INSTANCE.read(message)
        _check_instance(order)
    except Exception as error:  # Catch our own bugs too: the master would resend forever.
        return RunTask(
            framework_id,
            _placeholder_task(task_id),
            message.fence,
            message.user,
            role=message.role,
            owner=message.owner,
            predecessor=TaskId(message.predecessor) or None,
            decode_error=describe_decode_error(error),
        )
    return order


def _check_instance(order: RunTask) -> None:
    try:
        check_launch(order.task, order.options)
    except ValueError as error:
        raise BadMessage(str(error)) from None
    _check_resources(order.task.resources)


def run_task_from_proto(message: pb.RunTask) -> RunTask:
    """Decode an order with a task of Mesos. Raises BadMessage for an invalid key or fence."""
    task_id = TaskId(valid_text(message.task.task_id.value))
    _check_identity(message.framework_id, task_id, message.fence)
    framework: FrameworkInfo | None = None
    decode_error = ""
    try:
        task = _decode_task(message.task)
        if message.HasField("framework"):
            framework = framework_info_from_proto(message.framework)
    except Exception as error:  # Catch our own bugs too: the master would resend forever.
        task = _placeholder_task(task_id, _placeholder_executor(message.task.executor))
        decode_error = describe_decode_error(error)
    order = RunTask(
        framework_id=FrameworkId(message.framework_id),
        task=task,
        fence=message.fence,
        user=message.user,
        ends_with_agent=message.ends_with_agent,
        framework=framework,
        group_size=message.group_size,
        role=message.role,
        owner=message.owner,
        decode_error=decode_error,
        predecessor=TaskId(message.predecessor) if message.HasField("predecessor") else None,
        results=_RESULTS.read(message.results) if message.HasField("results") else None,
        inputs=tuple(map(_INPUT.read, message.inputs)),
        secrets=tuple(map(_SECRET.read, message.secrets)),
    )
    return upgrade_order(order)


def describe_decode_error(error: Exception) -> str:
    text = str(error) if isinstance(error, BadMessage) else f"{type(error).__name__}: {error}"
    return text[:900]


def _decode_task(message: mesos_pb2.TaskInfo) -> TaskInfo:
    """Decode and validate a task. Raises BadMessage."""
    check_text(message)
    _refuse_unknown_fields(message)
    task = task_info_from_proto(message)
    _check_resources(task.resources)
    return task


def _refuse_unknown_fields(message: Message) -> None:
    """Raise BadMessage, so that no task runs without a setting that it has asked for."""
    known_bytes = message.ByteSize()
    message.DiscardUnknownFields()
    if message.ByteSize() != known_bytes:
        raise BadMessage(
            "Task uses a field or a value that only later versions know: update this agent"
        )


@lru_cache(maxsize=1024)
def _check_resources(resources: Resources) -> None:
    """Raise BadMessage unless the resources can be parsed from their string in the journal."""
    try:
        resources_from_text(str(plain(without_volumes(resources))))
    except ValueError as error:
        raise BadMessage(f"Task's resources cannot be recorded: {error}") from None


def _placeholder_task(task_id: TaskId, executor: ExecutorInfo | None = None) -> TaskInfo:
    """Return the minimum that is needed to refuse a task: its id and its task group's executor."""
    return TaskInfo(task_id, task_id, AgentId(""), NOTHING, NO_COMMAND, executor=executor)


def _placeholder_executor(message: mesos_pb2.ExecutorInfo) -> ExecutorInfo | None:
    executor_id = message.executor_id.value
    # Protobuf returns a string that is not UTF-8 as bytes.
    if type(executor_id) is not str or validate_id(executor_id) is not None:
        return None
    is_default = message.type == mesos_pb2.ExecutorInfo.DEFAULT
    kind = ExecutorKind.DEFAULT if is_default else ExecutorKind.CUSTOM
    return ExecutorInfo(ExecutorId(executor_id), kind)
