"""The gRPC service for agents. Each agent has one stream that carries reports in and orders out."""

from collections.abc import AsyncIterator
from contextlib import aclosing
from functools import partial
from secrets import token_bytes
from typing import Any, Final

import grpc.aio
import structlog
from msgspec.structs import replace

from master.edge.agent_link_codec import event_from_message, messages_from_orders
from master.edge.grpc_users import ip_address_of
from master.edge.leader_check import LeaderCheck
from master.edge.leadership import ActiveLeader
from master.edge.silent_streams import IdleStreams
from master.edge.streams import Streams
from master.leader.events import AgentDisconnected
from protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc
from trimast.edge.access.principal import Principal, current_principal
from trimast.edge.clock import wall_ms
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.status_codec import UUID_BYTES
from trimast.model.agent_link import Hello, LinkId, Order, RunTask, StatusReports
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId
from trimast.model.status_update import StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState

log = structlog.get_logger()

REPORTS_PER_BATCH_MAX: Final = 100

_Context = grpc.aio.ServicerContext[Any, Any]


class AgentService(agent_link_pb2_grpc.AgentLinkServicer):
    def __init__(
        self, leader_check: LeaderCheck, links: Streams[Order], idle_streams: IdleStreams
    ) -> None:
        self._leader_check = leader_check
        self._links = links
        self._idle_streams = idle_streams

    async def Connect(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[agent_link_pb2.AgentMessage], context: _Context
    ) -> AsyncIterator[agent_link_pb2.MasterMessage]:
        leader = await self._leader_check.leader_or_redirect(context)
        link_id = LinkId(self._links.new_number())
        receiver = _Receiver(leader, link_id, ip_address_of(context.peer()))
        messages = _in_parts(self._idle_streams.with_deadline(request_iterator))
        exchange = self._leader_check.exchange(
            self._links, link_id, leader, messages, receiver.receive, context
        )
        try:
            async with aclosing(exchange) as batches:
                async for batch in batches:
                    for message in self._messages(leader, link_id, batch):
                        yield message
        finally:
            leader.submit(AgentDisconnected(link_id))

    def _messages(
        self, leader: ActiveLeader, link_id: LinkId, orders: list[Order]
    ) -> list[agent_link_pb2.MasterMessage]:
        return messages_from_orders(
            orders,
            epoch=leader.state.epoch,
            on_unsendable=partial(_on_unsendable, leader, link_id),
        )


def _on_unsendable(leader: ActiveLeader, link_id: LinkId, order: Order, why: str) -> None:
    """Fail a task that cannot be sent to its agent, as if the agent had rejected it."""
    log.error("order_not_sent", order=type(order).__name__, reason=why)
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
            message=f"refused: it cannot be sent to its agent: {why}",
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
    """

    def __init__(self, leader: ActiveLeader, link_id: LinkId, ip_address: str) -> None:
        self._leader = leader
        self._ip_address = ip_address
        self._link_id = link_id
        self._has_received_hello = False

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
        is_hello = isinstance(event, Hello)
        if is_hello is self._has_received_hello:
            raise BadMessage("an agent sends its hello first, and only once")
        self._has_received_hello = True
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
