"""Converts between messages of agents and the leader's events and effects."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NoReturn, assert_never

from google.protobuf.message import EncodeError
from msgspec.structs import replace

from master.leader import events as ev
from protos.trimast.v1 import agent_link_pb2 as pb
from trimast.edge.grpc_server import MESSAGE_BYTES_MAX
from trimast.edge.wire.access_codec import access_rules_to_proto
from trimast.edge.wire.agent_codec import agent_info_from_proto
from trimast.edge.wire.bad_message import BadMessage, reads_a_message
from trimast.edge.wire.batches import BATCH_BYTES_MAX
from trimast.edge.wire.framework_codec import framework_info_from_proto, framework_info_to_proto
from trimast.edge.wire.message_map import Converter, MessageMap
from trimast.edge.wire.order_codec import KILL, PAUSE, SINGLE_ORDERS
from trimast.edge.wire.resources_codec import check_few
from trimast.edge.wire.status_codec import status_report_from_proto
from trimast.edge.wire.task_codec import task_info_from_proto, task_info_to_proto
from trimast.edge.wire.text_check import check_text
from trimast.edge.wire.volume_codec import held_volume_from_proto
from trimast.model import agent_link
from trimast.model.access import AccessRules
from trimast.model.agent import BrokenGpu
from trimast.model.agent_link import (
    KeepVolumes,
    KillTask,
    LinkId,
    Order,
    PauseTask,
    ReportsTaken,
    RunTask,
)
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId, validate_id
from trimast.model.inventory import HeldTask
from trimast.model.printable import printable
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo

_RUN: Final = MessageMap(
    RunTask,
    pb.RunTask,
    {
        TaskInfo: Converter(task_info_to_proto, task_info_from_proto),
        FrameworkInfo: Converter(framework_info_to_proto, framework_info_from_proto),
    },
    besides=("decode_error",),
)
_FIELD_OF: Final = {codec.value_type: name for name, codec in SINGLE_ORDERS.items()}
_MERGEABLE: Final = (RunTask, KillTask, PauseTask, ReportsTaken)
"""Consecutive orders of these types are merged into one message."""
_VOLUMES_PER_ORDER_MAX: Final = 1_000
_BROKEN_GPUS_MAX: Final = 256
_GPU_CHARS_MAX: Final = 10
_REASON_CHARS_MAX: Final = 200
_DETAILS: Final = ("timestamp", "labels", "limitation", "check_status", "container_status")
"""Optional fields of a status, which are dropped if the status cannot be decoded."""


class CannotSend(Exception):
    """An order cannot be encoded, or is too large for a message."""


@reads_a_message
def event_from_message(
    link_id: LinkId, message: pb.AgentMessage, ip_address: str = ""
) -> ev.LeaderEvent:
    """Convert a message from an agent to a leader event.

    Args:
        ip_address: The agent's IP address, or "" if it is unknown.
    """
    match message.WhichOneof("what"):
        case "reports":
            reports = message.reports.reports
            return agent_link.StatusReports(link_id, tuple(map(_report_from_proto, reports)))
        case "pong":
            return agent_link.Pong(link_id)
        case "hello":
            return _hello_from_proto(link_id, message.hello, ip_address)
        case "inventory":
            held = (
                HeldTask(FrameworkId(t.framework_id), TaskId(t.task_id), t.fence)
                for t in message.inventory.tasks
            )
            return agent_link.Inventory(link_id, tuple(held))
        case "disk_space":
            return agent_link.DiskSpace(link_id, message.disk_space.is_short)
        case "broken_gpus":
            return agent_link.BrokenGpus(link_id, _broken_gpus(message.broken_gpus.gpus))
        case "from_executor":
            received = message.from_executor
            framework_id, executor_id = _executor(received.framework_id, received.executor_id)
            return agent_link.MessageFromExecutor(link_id, framework_id, executor_id, received.data)
        case "executor_ended":
            ended = message.executor_ended
            framework_id, executor_id = _executor(ended.framework_id, ended.executor_id)
            return agent_link.ExecutorExited(link_id, framework_id, executor_id, ended.status)
        case "volumes_destroyed":
            check_text(message.volumes_destroyed)
            gone = map(held_volume_from_proto, message.volumes_destroyed.volumes)
            return agent_link.VolumesDestroyed(link_id, tuple(gone))
        case None:
            raise BadMessage("the agent's message has no content that this master knows")
        case never:
            assert_never(never)


def _raise_cannot_send(order: Order, why: str) -> NoReturn:
    raise CannotSend(f"{type(order).__name__}: {why}")


def messages_from_orders(
    orders: Iterable[Order],
    *,
    epoch: int,
    on_unsendable: Callable[[Order, str], None] = _raise_cannot_send,
) -> list[pb.MasterMessage]:
    """Encode orders in sequence, merging consecutive orders of one type up to a size limit.

    Args:
        on_unsendable: Called with each order that cannot be sent, and the reason. The other orders
            are still sent. The default raises CannotSend.
    """
    messages: list[pb.MasterMessage] = []
    last_bytes = 0
    previous: Order | None = None
    for order in _in_parts(orders):
        message = pb.MasterMessage(epoch=epoch)
        try:
            _put(message, order)
            data = message.SerializeToString()
        except (ValueError, TypeError, EncodeError) as error:
            on_unsendable(order, str(error))
            continue
        if len(data) > MESSAGE_BYTES_MAX:
            on_unsendable(order, f"it has {len(data)} bytes; {MESSAGE_BYTES_MAX} are allowed")
            continue
        if (
            isinstance(order, _MERGEABLE)
            and type(order) is type(previous)
            and last_bytes + len(data) <= BATCH_BYTES_MAX
        ):
            messages[-1].MergeFromString(data)
            last_bytes += len(data)
        else:
            messages.append(message)
            last_bytes = len(data)
        previous = order
    return messages


def _in_parts(orders: Iterable[Order]) -> Iterator[Order]:
    """Split orders with very many volumes.

    This is safe because agents store each volume separately.
    """
    for order in orders:
        if not isinstance(order, KeepVolumes):
            yield order
            continue
        for begin in range(0, max(1, len(order.volumes)), _VOLUMES_PER_ORDER_MAX):
            yield replace(order, volumes=order.volumes[begin : begin + _VOLUMES_PER_ORDER_MAX])


def _report_from_proto(message: pb.StatusReport) -> StatusUpdate:
    """Decode a status report, dropping its optional details if they are malformed.

    Raises:
        BadMessage: The report is malformed even without its details.
    """
    try:
        return status_report_from_proto(message)
    except (ValueError, KeyError, OverflowError) as error:
        for detail in _DETAILS:
            message.status.ClearField(detail)
        message.status.message = f"The report of the agent cannot be read completely: {error}"
        return status_report_from_proto(message)


def _hello_from_proto(link_id: LinkId, hello: pb.Hello, ip_address: str) -> agent_link.Hello:
    check_text(hello)
    check_few(hello.info.attributes)
    check_few(hello.info.resources)
    error = validate_id(hello.agent_id) if hello.agent_id else None
    if error is not None:
        raise BadMessage(f"agent id: {error}")
    return agent_link.Hello(
        link_id,
        AgentId(hello.agent_id) if hello.agent_id else None,
        agent_info_from_proto(hello.info, boot_id=hello.boot_id, version=hello.version),
        hello.inventory_digest,
        hello.epoch_seen,
        hello.is_short_of_space,
        ip_address,
        hello.can_bridge,
        _broken_gpus(hello.broken_gpus),
    )


def _broken_gpus(messages: Sequence[pb.BrokenGpu]) -> tuple[BrokenGpu, ...]:
    """Decode broken GPUs as bounded, printable strings, since they are stored and displayed."""
    found = {
        printable(each.gpu)[:_GPU_CHARS_MAX]: printable(each.why)[:_REASON_CHARS_MAX]
        for each in messages[:_BROKEN_GPUS_MAX]
    }
    return tuple(BrokenGpu(gpu, why) for gpu, why in found.items())


def _executor(framework_id: str, executor_id: str) -> tuple[FrameworkId, ExecutorId]:
    for what, text in (("framework", framework_id), ("executor", executor_id)):
        error = validate_id(text)
        if error is not None:
            raise BadMessage(f"{what} id: {error}")
    return FrameworkId(framework_id), ExecutorId(executor_id)


def _put(message: pb.MasterMessage, order: Order) -> None:
    match order:
        case RunTask():
            _RUN.fill(message.run.tasks.add(), order)
        case KillTask():
            KILL.fill(message.kill.tasks.add(), order)
        case PauseTask():
            PAUSE.fill(message.pause.tasks.add(), order)
        case AccessRules():
            message.access.CopyFrom(access_rules_to_proto(order))
        case _:
            name = _FIELD_OF[type(order)]
            content = getattr(message, name)
            content.SetInParent()  # The order may have no fields to set.
            SINGLE_ORDERS[name].fill(content, order)
