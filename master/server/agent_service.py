"""The gRPC service for agents: one stream per agent carries reports and orders."""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from secrets import token_bytes
from typing import Any, Final, NoReturn, assert_never

import grpc.aio
import structlog
from google.protobuf.message import EncodeError
from msgspec.structs import replace

from trimast.auth.codec import access_rules_to_proto, split_access_rules
from trimast.auth.principal import Principal, current_principal
from trimast.link.compat.option_variables import downgrade_order
from trimast.link.instances import RUN_INSTANCE
from trimast.link.orders import (
    INSTANCES_SINCE,
    KILL,
    LINK_VERSION,
    PAUSE,
    RUN_TASK,
    SINGLE_ORDERS,
    held_volume_from_proto,
)
from trimast.link.reports import status_report_from_proto
from trimast.master.auth.grpc_users import ip_address_of
from trimast.master.leader import events as ev
from trimast.master.leader.events import AgentDisconnected
from trimast.master.server.admission import HELLO_WITHIN_S, WELCOME_WITHIN_S, Admission
from trimast.master.server.grpc_status import abort
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.streams import IdleStreams, Streams
from trimast.mesos.codecs.agents import agent_info_from_proto
from trimast.mesos.codecs.resources import check_resource_count
from trimast.mesos.codecs.statuses import UUID_BYTES
from trimast.model import agent_link
from trimast.model.access import AccessRules
from trimast.model.agent import BrokenGpu, HeldTask
from trimast.model.agent_link import (
    Hello,
    KeepVolumes,
    KillTask,
    LinkId,
    Order,
    PauseTask,
    ReportsTaken,
    RunTask,
    StatusReports,
)
from trimast.model.identity import IdentityKind
from trimast.model.ids import JOBS, AgentId, ExecutorId, FrameworkId, TaskId, validate_id
from trimast.model.status_update import CallCounts, StatusReason, StatusSource, StatusUpdate
from trimast.model.strings import printable
from trimast.model.task_lifecycle import TaskState
from trimast.net.grpc_server import MESSAGE_BYTES_MAX
from trimast.net.messages import BATCH_BYTES_MAX, BadMessage, check_text, reads_a_message
from trimast.process.clock import monotonic_ms, wall_ms
from trimast.protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc, cluster_pb2
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

log = structlog.get_logger()

REPORTS_PER_BATCH_MAX: Final = 100
GREETING_CACHED_MS: Final = 20
INVENTORY_TASKS_MAX: Final = 1_000_000

_Context = grpc.aio.ServicerContext[Any, Any]


class AgentService(agent_link_pb2_grpc.AgentLinkServicer):
    """Keeps agents waiting until this master leads and has time for them, and then serves them.

    Args:
        describe_master: Returns what this master knows about the others and the leader.
        cluster_size: Returns the number of agents in the registry.
        decrypt: Decrypts the secrets in an order.
    """

    def __init__(
        self,
        leader_check: LeaderCheck,
        links: Streams[Order],
        idle_streams: IdleStreams,
        admission: Admission,
        describe_master: Callable[[], cluster_pb2.GetLeaderReply],
        cluster_size: Callable[[], int],
        decrypt: Callable[[Order], Order],
    ) -> None:
        self._decrypt = decrypt
        self._leader_check = leader_check
        self._links = links
        self._idle_streams = idle_streams
        self._admission = admission
        self._describe_master = describe_master
        self._cluster_size = cluster_size
        self._greetings: dict[int, tuple[int, pb.MasterMessage]] = {}

    async def Connect(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[agent_link_pb2.AgentMessage], context: _Context
    ) -> AsyncIterator[agent_link_pb2.MasterMessage]:
        admission = self._admission
        leadership = self._leader_check.leadership
        ticket = admission.enqueue()
        try:
            if not ticket.invited.done():
                yield self._greeting(0)
                await ticket.invited
            leader = leadership.leader
            if leader is not None:
                yield self._greeting(leader.state.epoch)
            if leader is None or leadership.leader is not leader:
                await abort(context, grpc.StatusCode.UNAVAILABLE, "the leader has changed")
            admission.expect(ticket, HELLO_WITHIN_S)
            link_id = LinkId(self._links.new_number())
            receiver = _Receiver(
                leader,
                link_id,
                ip_address_of(context.peer()),
                on_hello=partial(admission.expect, ticket, WELCOME_WITHIN_S),
            )
            messages = _in_parts(self._idle_streams.with_deadline(request_iterator))
            exchange = self._leader_check.exchange(
                self._links, link_id, leader, messages, receiver.receive, context=context
            )
            try:
                async with aclosing(exchange) as batches:
                    async for batch in batches:
                        if ticket.timer is not None:  # This is the response to the hello.
                            admission.release(ticket)
                        for message in self._messages(leader, link_id, batch, receiver.version):
                            yield message
            finally:
                leader.submit(AgentDisconnected(link_id))
        finally:
            admission.release(ticket)

    def _greeting(self, epoch: int) -> pb.MasterMessage:
        """Return an invitation to this epoch, or with 0 a mere greeting. Thousands share one."""
        created_ms, message = self._greetings.get(epoch, (0, None))
        if message is None or monotonic_ms() - created_ms > GREETING_CACHED_MS:
            agents = max(self._cluster_size(), self._admission.waiting + len(self._links))
            greeting = pb.Greeting(
                master=self._describe_master(), agents=agents, is_invitation=bool(epoch)
            )
            message = pb.MasterMessage(epoch=epoch, greeting=greeting)
            if epoch:  # Invitations to earlier epochs are never sent again.
                for earlier_epoch in self._greetings.keys() - {0}:
                    del self._greetings[earlier_epoch]
            self._greetings[epoch] = monotonic_ms(), message
        return message

    def _messages(
        self, leader: ActiveLeader, link_id: LinkId, orders: list[Order], link_version: int
    ) -> Iterator[agent_link_pb2.MasterMessage]:
        return messages_from_orders(
            map(self._decrypt, orders),
            epoch=leader.state.epoch,
            link_version=link_version,
            on_unsendable=partial(_on_unsendable, leader, link_id),
        )


def _on_unsendable(leader: ActiveLeader, link_id: LinkId, order: Order, reason: str) -> None:
    """Fail a task that cannot be sent to its agent, as if the agent had rejected it."""
    log.error("order_not_sent", order=type(order).__name__, reason=reason)
    if isinstance(order, RunTask):
        refused = StatusUpdate(
            framework_id=order.framework_id,
            task_id=order.task.task_id,
            agent_id=order.task.agent_id,
            state=TaskState.ERROR,
            source=StatusSource.MASTER,
            timestamp_ms=wall_ms(),
            uuid=token_bytes(UUID_BYTES),
            sequence=1,
            fence=order.fence,
            reason=StatusReason.TASK_INVALID,
            message=f"refused: it cannot be sent to its agent: {reason}",
        )
        leader.submit(StatusReports(link_id, (refused,)))


async def _in_parts(
    messages: AsyncIterator[agent_link_pb2.AgentMessage],
) -> AsyncIterator[agent_link_pb2.AgentMessage]:
    """Split messages with many reports, so that other streams are served in between."""
    async for message in messages:
        reports = message.reports.reports
        if len(reports) <= REPORTS_PER_BATCH_MAX:
            yield message
            continue
        for begin in range(0, len(reports), REPORTS_PER_BATCH_MAX):
            part = reports[begin : begin + REPORTS_PER_BATCH_MAX]
            yield agent_link_pb2.AgentMessage(reports=agent_link_pb2.StatusReports(reports=part))


class _Receiver:
    """A receiver that requires an agent to send its hello first, and only once.

    Malformed messages after the hello are skipped. Closing the stream would not help, because the
    agent resends them when it reconnects. The agent may also be newer than its masters.

    Attributes:
        version: The newest version of the link that the agent understands.
    """

    def __init__(
        self, leader: ActiveLeader, link_id: LinkId, ip_address: str, on_hello: Callable[[], None]
    ) -> None:
        self._leader = leader
        self._on_hello = on_hello
        self._ip_address = ip_address
        self._link_id = link_id
        self._has_received_hello = False
        self._inventory: list[HeldTask] = []
        self.version = 1

    def receive(self, message: agent_link_pb2.AgentMessage) -> None:
        try:
            event = event_from_message(self._link_id, message, self._ip_address)
        except BadMessage as error:
            if not self._has_received_hello:
                raise
            log.warning("agent_message_skipped", error=str(error))
            return
        if isinstance(event, Hello):
            event = _apply_certificate_id(event, current_principal())
            self.version = message.hello.link_version or 1
            self._on_hello()
        is_hello = isinstance(event, Hello)
        if is_hello is self._has_received_hello:
            raise BadMessage("an agent sends its hello first, and only once")
        self._has_received_hello = True
        if isinstance(event, agent_link.Inventory):
            self._inventory += event.tasks
            if len(self._inventory) > INVENTORY_TASKS_MAX:
                raise BadMessage(f"an agent may have at most {INVENTORY_TASKS_MAX} tasks")
            if message.inventory.has_more:
                return
            event = replace(event, tasks=tuple(self._inventory))
            self._inventory = []
        self._leader.submit(event)


def _apply_certificate_id(hello: Hello, principal: Principal) -> Hello:
    """Return the hello with the agent id from the agent's certificate, if it has one.

    Raises:
        BadMessage: The hello names a different agent than the certificate.
    """
    if principal.kind is not IdentityKind.AGENT:
        return hello
    if hello.agent_id not in {None, principal.name}:
        raise BadMessage(
            f"the work directory belongs to agent {hello.agent_id}, and the certificate to agent"
            f" {principal.name}: use an empty work directory, or the certificate of that agent"
        )
    return replace(hello, agent_id=AgentId(principal.name))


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
        case "goodbye":
            return agent_link.Goodbye(link_id)
        case "pong":
            return agent_link.Pong(link_id, tuple(map(_sample_from_proto, message.pong.samples)))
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
        case "stall":
            return agent_link.Stall(link_id, _displayable(message.stall.reason))
        case "broken_gpus":
            return agent_link.BrokenGpus(link_id, _broken_gpus(message.broken_gpus.gpus))
        case "from_executor":
            received = message.from_executor
            framework_id, executor_id = _executor(received.framework_id, received.executor_id)
            return agent_link.MessageFromExecutor(link_id, framework_id, executor_id, received.data)
        case "executor_ended":
            exited = message.executor_ended
            framework_id, executor_id = _executor(exited.framework_id, exited.executor_id)
            return agent_link.ExecutorExited(link_id, framework_id, executor_id, exited.status)
        case "volumes_destroyed":
            check_text(message.volumes_destroyed)
            gone = map(held_volume_from_proto, message.volumes_destroyed.volumes)
            return agent_link.VolumesDestroyed(link_id, tuple(gone))
        case None:
            raise BadMessage("the agent's message has no content that this master knows")
        case never:
            assert_never(never)


class _AccessMessages:
    """A cache of the encoded access rules, which every agent receives."""

    def __init__(self) -> None:
        self._rules: AccessRules | None = None
        self._messages: list[pb.MasterMessage] = []

    def of(self, rules: AccessRules, epoch: int) -> list[pb.MasterMessage]:
        if rules is not self._rules or epoch != self._messages[0].epoch:
            parts = split_access_rules(access_rules_to_proto(rules))
            self._messages = [pb.MasterMessage(epoch=epoch, access=part) for part in parts]
            self._rules = rules
        return self._messages


_ACCESS_MESSAGES: Final = _AccessMessages()


def _raise_cannot_send(order: Order, reason: str) -> NoReturn:
    raise CannotSend(f"{type(order).__name__}: {reason}")


def messages_from_orders(
    orders: Iterable[Order],
    *,
    epoch: int,
    link_version: int = LINK_VERSION,
    on_unsendable: Callable[[Order, str], None] = _raise_cannot_send,
) -> Iterator[pb.MasterMessage]:
    """Encode orders in sequence, merging consecutive orders of one type up to a size limit.

    Each message is encoded on demand, so that the event loop runs between large ones.

    Args:
        link_version: The newest version of the link that the agent understands.
        on_unsendable: Called with each order that cannot be sent, and the reason. The other orders
            are still sent. The default raises CannotSend.
    """
    messages: list[pb.MasterMessage] = []
    last_bytes = 0
    for order in _split_order(orders):
        if isinstance(order, AccessRules):
            messages += _ACCESS_MESSAGES.of(order, epoch)
            continue
        message = pb.MasterMessage(epoch=epoch)
        try:
            _put(message, order, link_version)
            data = message.SerializeToString()
        except (ValueError, TypeError, EncodeError) as error:
            on_unsendable(order, str(error))
            continue
        if len(data) > MESSAGE_BYTES_MAX:
            on_unsendable(order, f"it has {len(data)} bytes; {MESSAGE_BYTES_MAX} are allowed")
            continue
        # Merging another field of the `oneof` would erase the orders in the last message.
        if (
            isinstance(order, _MERGEABLE)
            and messages
            and message.WhichOneof("what") == messages[-1].WhichOneof("what")
            and last_bytes + len(data) <= BATCH_BYTES_MAX
        ):
            messages[-1].MergeFromString(data)
            last_bytes += len(data)
        else:
            yield from messages
            messages = [message]
            last_bytes = len(data)
    yield from messages


def _split_order(orders: Iterable[Order]) -> Iterator[Order]:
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
    check_resource_count(hello.info.attributes)
    check_resource_count(hello.info.resources)
    error = validate_id(hello.agent_id) if hello.agent_id else None
    if error is not None:
        raise BadMessage(f"agent id: {error}")
    return agent_link.Hello(
        link_id=link_id,
        agent_id=AgentId(hello.agent_id) or None,
        info=agent_info_from_proto(hello.info, boot_id=hello.boot_id, version=hello.version),
        digest=hello.inventory_digest,
        epoch_seen=hello.epoch_seen,
        is_short_of_space=hello.is_short_of_space,
        ip_address=ip_address,
        can_bridge=hello.can_bridge,
        broken_gpus=_broken_gpus(hello.broken_gpus),
        volume_roots=tuple(hello.volume_roots),
        stall=_displayable(hello.stall),
    )


def _sample_from_proto(message: pb.TaskSample) -> agent_link.TaskSample:
    calls = CallCounts(message.calls_done, message.calls_failed)
    cpu_milli = message.cpu_milli if message.HasField("cpu_milli") else None
    return agent_link.TaskSample(TaskId(message.task_id), calls, cpu_milli)


def _broken_gpus(messages: Sequence[pb.BrokenGpu]) -> tuple[BrokenGpu, ...]:
    """Decode broken GPUs as bounded, printable strings, since they are stored and displayed."""
    found = {
        printable(message.gpu)[:_GPU_CHARS_MAX]: _displayable(message.why)
        for message in messages[:_BROKEN_GPUS_MAX]
    }
    return tuple(BrokenGpu(gpu, reason) for gpu, reason in found.items())


def _displayable(reason: str) -> str:
    return printable(reason)[:_REASON_CHARS_MAX]


def _executor(framework_id: str, executor_id: str) -> tuple[FrameworkId, ExecutorId]:
    for what, text in (("framework", framework_id), ("executor", executor_id)):
        error = validate_id(text)
        if error is not None:
            raise BadMessage(f"{what} id: {error}")
    return FrameworkId(framework_id), ExecutorId(executor_id)


def _put(message: pb.MasterMessage, order: Order, link_version: int) -> None:
    match order:
        case RunTask() if order.framework_id != JOBS:
            RUN_TASK.fill(message.run.tasks.add(), order)
        case RunTask() if link_version < INSTANCES_SINCE:
            RUN_TASK.fill(message.run.tasks.add(), downgrade_order(order))
        case RunTask():
            RUN_INSTANCE.fill(message.run_instances.instances.add(), order)
        case KillTask():
            KILL.fill(message.kill.tasks.add(), order)
        case PauseTask():
            PAUSE.fill(message.pause.tasks.add(), order)
        case _:
            name = _FIELD_OF[type(order)]
            content = getattr(message, name)
            content.SetInParent()  # The order may have no fields to set.
            SINGLE_ORDERS[name].fill(content, order)
