"""Converts the messages between agents and masters from and to protobuf.

A master may be newer than the agent, or have a bug, and it repeats its orders to an agent that
reconnects. So an order that cannot be read is never a reason to disconnect: each task that is
unreadable is refused by itself, and all that can be read is done.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypeVar

from msgspec.structs import replace

from agent import events as ev
from agent.edge.run_order_codec import run_task_from_proto, why_unreadable
from protos.trimast.v1 import access_pb2
from protos.trimast.v1 import agent_link_pb2 as pb
from trimast.edge.wire.access_codec import access_rules_from_proto, client_grant_from_proto
from trimast.edge.wire.agent_codec import agent_info_to_proto
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.batches import in_batches
from trimast.edge.wire.order_codec import KILL, PAUSE, SINGLE_ORDERS
from trimast.edge.wire.status_codec import status_report_to_proto
from trimast.edge.wire.volume_codec import held_volume_to_proto, kept_volume_from_proto
from trimast.model.agent import BrokenGpu
from trimast.model.agent_link import (
    AgentMessage,
    AgentRejected,
    BrokenGpus,
    DiskSpace,
    ExecutorExited,
    Hello,
    Inventory,
    KeepVolumes,
    MessageFromExecutor,
    Pong,
    StatusReports,
    VolumesDestroyed,
    Welcome,
)
from trimast.model.identity import IdentityKind
from trimast.model.ids import validate_id
from trimast.model.status_update import StatusUpdate

SILENCE_LEAST_MS: Final = 100

MessageT = TypeVar("MessageT")
ValueT = TypeVar("ValueT")


def order_from_proto(message: pb.MasterMessage) -> ev.Order:
    """
    Raises:
        BadMessage: without an epoch, it is not from a master of this cluster.
    """
    if not message.epoch:
        raise BadMessage("a master's message must contain its epoch")
    try:
        return _order(message)
    except Exception as error:  # Also our own mistakes: the master would repeat them for ever.
        return ev.UnreadableOrder((f"{message.WhichOneof('what')}: {why_unreadable(error)}",))


def _order(message: pb.MasterMessage) -> ev.Order:
    """Ids that are only looked up need no check: an invalid one is unknown here."""
    name = message.WhichOneof("what")
    match name:
        case "run":
            runs, faults = _read_each(run_task_from_proto, message.run.tasks)
            return _with_faults(ev.RunTasks(runs), faults)
        case "kill":
            return ev.KillTasks(tuple(map(KILL.read, message.kill.tasks)))
        case "pause":
            return ev.PauseTasks(tuple(map(PAUSE.read, message.pause.tasks)))
        case "keep_volumes":
            kept, faults = _read_each(kept_volume_from_proto, message.keep_volumes.volumes)
            return _with_faults(KeepVolumes(kept), faults)
        case "access":
            return _access(message.access)
        case None:
            raise BadMessage("the order is empty, or only later versions know it")
        case _:
            return _checked(SINGLE_ORDERS[name].read(getattr(message, name)))


def messages_from(said: AgentMessage) -> Iterator[pb.AgentMessage]:
    """As few messages as possible, each small enough for gRPC: an executor may add much data."""
    match said:
        case StatusReports():
            yield from reports_in_messages(said.reports)
        case VolumesDestroyed():
            for volumes in in_batches(map(held_volume_to_proto, said.volumes)):
                yield pb.AgentMessage(volumes_destroyed=pb.VolumesDestroyed(volumes=volumes))
        case Pong():
            yield pb.AgentMessage(pong=pb.Pong())
        case DiskSpace():
            yield pb.AgentMessage(disk_space=pb.DiskSpace(is_short=said.is_short))
        case BrokenGpus():
            yield pb.AgentMessage(broken_gpus=pb.BrokenGpus(gpus=map(_broken_gpu, said.gpus)))
        case Inventory():
            held = [
                pb.HeldTask(framework_id=t.framework_id, task_id=t.task_id, fence=t.fence)
                for t in said.tasks
            ]
            yield pb.AgentMessage(inventory=pb.Inventory(tasks=held))
        case MessageFromExecutor(_, framework_id, executor_id, data):
            executor = {"framework_id": framework_id, "executor_id": executor_id}
            yield pb.AgentMessage(from_executor=pb.ExecutorMessage(**executor, data=data))
        case ExecutorExited(_, framework_id, executor_id, status):
            executor = {"framework_id": framework_id, "executor_id": executor_id}
            yield pb.AgentMessage(executor_ended=pb.ExecutorExited(**executor, status=status))
        case Hello():
            hello = pb.Hello(
                agent_id=said.agent_id or "",
                info=agent_info_to_proto(said.info),
                boot_id=said.info.boot_id,
                version=said.info.version,
                epoch_seen=said.epoch_seen,
                inventory_digest=said.digest,
                is_short_of_space=said.is_short_of_space,
                can_bridge=said.can_bridge,
                broken_gpus=map(_broken_gpu, said.broken_gpus),
            )
            yield pb.AgentMessage(hello=hello)


def _broken_gpu(broken: BrokenGpu) -> pb.BrokenGpu:
    return pb.BrokenGpu(gpu=broken.gpu, why=broken.why)


def reports_in_messages(reports: Iterable[StatusUpdate]) -> Iterator[pb.AgentMessage]:
    for batch in in_batches(map(status_report_to_proto, reports)):
        yield pb.AgentMessage(reports=pb.StatusReports(reports=batch))


def _checked(order: ev.Order) -> ev.Order:
    match order:
        case Welcome():
            fault = validate_id(order.agent_id)
            if fault is not None:
                raise BadMessage(f"agent id: {fault}")
            return replace(order, link_timeout_ms=max(SILENCE_LEAST_MS, order.link_timeout_ms))
        case AgentRejected():
            return replace(order, reason=order.reason[:1000])
        case _:
            return order


def _access(message: pb.AccessRules) -> ev.Order:
    """Identities of an unknown kind, and clients with an unknown level, get no access."""
    try:
        return access_rules_from_proto(message)
    except ValueError:
        grants, of_grants = _read_each(_known_grant, message.grants)
        identities, of_identities = _read_each(_known_identity, message.identities)
    known = pb.AccessRules()
    known.CopyFrom(message)
    del known.grants[:], known.identities[:]
    known.grants.extend(grants)
    known.identities.extend(identities)
    return _with_faults(access_rules_from_proto(known), of_grants + of_identities)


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
    """Returns the values that can be read, and why the others cannot."""
    values: list[ValueT] = []
    faults: list[str] = []
    for message in messages:
        try:
            values.append(read(message))
        except ValueError as error:
            faults.append(why_unreadable(error))
    return tuple(values), tuple(faults)


def _with_faults(order: ev.Order, faults: tuple[str, ...]) -> ev.Order:
    return ev.UnreadableOrder(faults, order) if faults else order
