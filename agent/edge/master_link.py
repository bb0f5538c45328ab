"""Connects the agent to the leading master, and reconnects when the link breaks."""

import asyncio
import secrets
from collections import deque
from collections.abc import AsyncIterable, Callable
from random import Random
from typing import Final

import grpc.aio
import structlog

from agent.edge.link_codec import messages_from, order_from_proto, reports_in_messages
from agent.events import LinkClosed, LinkOpened, OrderReceived, UnreadableOrder
from agent.reports.unsent import UnsentReports
from protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc
from trimast.edge.fatal import start_critical_task
from trimast.edge.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.edge.next_leader import Heartbeats, next_leader
from trimast.edge.wire.bad_message import BadMessage
from trimast.model.agent_link import (
    AgentMessage,
    LinkId,
    MessageFromExecutor,
    StatusReports,
    Welcome,
)
from trimast.model.backoff import retry_delay_ms

log = structlog.get_logger()

LinkEvent = LinkOpened | LinkClosed | OrderReceived

OUTBOX_REPORTS_MAX: Final = 100_000
"""With more unsent reports, the master reads too slowly, and the link is closed."""
OUTBOX_WORDS_MAX: Final = 1_000
"""Limit for unsent messages of executors, which may be dropped."""
REPORTS_A_MESSAGE_MAX: Final = 500
FIRST_HEARTBEAT_S: Final = 5.0
"""How long a leader may take to welcome us before we ask whether it still leads."""
FIRST_WAIT_MS: Final = 50
MOST_WAIT_MS: Final = 2_000
TELL_EVERY_S: Final = 10.0

_Call = grpc.aio.StreamStreamCall[agent_link_pb2.AgentMessage, agent_link_pb2.MasterMessage]


class _Outbox:
    """Unsent messages of one link. Reports of the same turn of the loop share a message."""

    def __init__(self) -> None:
        self._messages: deque[agent_link_pb2.AgentMessage] = deque()
        self._reports = UnsentReports()
        self._filled = asyncio.Event()

    def put(self, message: AgentMessage) -> None:
        """Raises OverflowError."""
        match message:
            case StatusReports():
                if len(self._reports) + len(message.reports) > OUTBOX_REPORTS_MAX:
                    raise OverflowError
                self._reports.put(message.reports)
            case MessageFromExecutor() if len(self._messages) >= OUTBOX_WORDS_MAX:
                return  # They may be lost.
            case _:
                self._messages.extend(messages_from(message))
        self._filled.set()

    async def take(self) -> agent_link_pb2.AgentMessage:
        """Other messages go before reports, because a late pong would cost the link."""
        while not (self._messages or self._reports):
            self._filled.clear()
            await self._filled.wait()
        if not self._messages:
            self._messages.extend(reports_in_messages(self._reports.take(REPORTS_A_MESSAGE_MAX)))
        return self._messages.popleft()


class MasterLink:
    """Has at most one link at a time, each with a new number.

    Args:
        submit: receives the events of the link, but none after the core has closed it.
    """

    def __init__(
        self, finder: LeaderFinder, *, random: Random, submit: Callable[[LinkEvent], None]
    ) -> None:
        self._finder = finder
        finder.agent = secrets.token_hex(8)
        self._random = random
        self._submit = submit
        self._link_id = LinkId(0)
        self._outbox: _Outbox | None = None
        self._task: asyncio.Task[None] | None = None
        self._failures = 0
        self.leader_host = ""
        """Host of the last leader that was dialled."""

    def open(self, epoch_min: int) -> None:
        """Find the leader and connect to it. Retries until there is a link, or `stop`."""
        self._drop()
        self._task = start_critical_task(self._hold_one(epoch_min))

    def close(self, link_id: LinkId, why: str) -> None:
        if link_id == self._link_id and self._outbox is not None:
            log.warning("link_closed", link_id=link_id, why=why)
            self._drop()

    def send(self, message: AgentMessage) -> None:
        """Messages for a link that was closed are dropped."""
        if message.link_id != self._link_id or self._outbox is None:
            return
        try:
            self._outbox.put(message)
        except OverflowError:
            self._lost(message.link_id, "the master reads too slowly")

    async def stop(self) -> None:
        task = self._task
        self._drop()
        if task is not None:
            await asyncio.wait([task])
        await self._finder.close()

    def _drop(self) -> None:
        self._outbox = None
        if self._task is not None:
            self._task.cancel()
        self._task = None

    def _lost(self, link_id: LinkId, why: str) -> None:
        log.warning("link_lost", link_id=link_id, why=why)
        self._drop()
        self._submit(LinkClosed(link_id, why))

    async def _hold_one(self, epoch_min: int) -> None:
        if self._failures:
            wait_ms = retry_delay_ms(
                self._failures - 1, self._random, first_ms=FIRST_WAIT_MS, most_ms=MOST_WAIT_MS
            )
            await asyncio.sleep(wait_ms / 1000)
        leader = await self._find(epoch_min)
        self._link_id = LinkId(self._link_id + 1)
        link_id = self._link_id
        outbox = self._outbox = _Outbox()
        self.leader_host = leader.grpc.rpartition(":")[0]
        log.info("link_opened", link_id=link_id, master_id=leader.master_id, grpc=leader.grpc)
        call = agent_link_pb2_grpc.AgentLinkStub(self._finder.channel(leader.grpc)).Connect()
        self._submit(LinkOpened(link_id))
        # Reset once a master registers the agent, so that the next attempt after that is immediate.
        self._failures += 1
        heartbeats = Heartbeats(FIRST_HEARTBEAT_S)
        writer = start_critical_task(_write_all(call, outbox))
        watcher = start_critical_task(self._leave_for_next_leader(link_id, heartbeats, leader))
        try:
            why = await self._read_all(call, link_id, heartbeats, leader.grpc)
        finally:
            call.cancel()
            writer.cancel()
            watcher.cancel()
        # From here on nothing is awaited: `_lost` cancels the very task that runs this.
        if self._outbox is outbox:
            self._lost(link_id, why)

    async def _find(self, epoch_min: int) -> LeaderAddress:
        while True:
            try:
                return await self._finder.find(TELL_EVERY_S, epoch_min=epoch_min)
            except NoLeader as error:
                log.warning("no_leader_found", why=str(error))

    async def _leave_for_next_leader(
        self, link_id: LinkId, heartbeats: Heartbeats, leader: LeaderAddress
    ) -> None:
        later = await next_leader(self._finder, heartbeats, leader)
        if link_id == self._link_id and self._outbox is not None:
            self._lost(link_id, f"{later.master_id} leads by now")

    async def _read_all(
        self, call: _Call, link_id: LinkId, heartbeats: Heartbeats, address: str
    ) -> str:
        """Returns why the link has ended."""
        # gRPC logs why a message is not valid protobuf, and returns None instead.
        messages: AsyncIterable[agent_link_pb2.MasterMessage | None] = call
        epoch = 0
        try:
            async for message in messages:
                if not epoch:
                    # Now that the other side has spoken, the kernel knows who holds the connection.
                    why = self._finder.validate_port_owner(address, is_connected=True)
                    if why is not None:
                        return f"{address} {why}"
                heartbeats.received()
                if message is not None:
                    _note_next(message, heartbeats)
                    order, epoch = order_from_proto(message), message.epoch
                elif epoch:
                    order = UnreadableOrder(("a message that is not valid protobuf",))
                else:
                    return "its first message is not valid protobuf"
                self._submit(OrderReceived(link_id, epoch, order))
                if isinstance(order, Welcome) and self._outbox is not None:
                    self._failures = 0  # The core has accepted the registration.
        except BadMessage as error:
            return f"invalid message of the master: {error}"
        except grpc.aio.AioRpcError as error:
            return f"{error.code().name}: {error.details()}"
        return "the master has closed it"


def _note_next(message: agent_link_pb2.MasterMessage, heartbeats: Heartbeats) -> None:
    """Note when the next message of the master is due, if this one says so."""
    if message.HasField("welcome"):
        heartbeats.received(message.welcome.ping_ms / 1000 or FIRST_HEARTBEAT_S)
    elif message.ping.next_ms:
        # A leader with many agents pings each less often.
        heartbeats.received(message.ping.next_ms / 1000)


async def _write_all(call: _Call, outbox: _Outbox) -> None:
    try:
        while True:
            await call.write(await outbox.take())
    except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
        return  # The link has ended; its reader gets the reason.
