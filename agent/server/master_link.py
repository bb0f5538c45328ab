"""Connects the agent to the leading master, and reconnects when the link breaks."""

import asyncio
import secrets
import time
from collections import deque
from collections.abc import AsyncIterable, Callable, Sequence
from random import Random
from typing import Final

import grpc.aio
import structlog

from agent.core.events import LinkClosed, LinkOpened, OrderReceived, UnreadableOrder
from agent.core.tasks.unsent_reports import UnsentReports
from agent.server.link_codec import message_to_protos, order_from_proto, reports_to_protos
from agent.server.tls_diagnosis import diagnose_tls
from protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc
from trimast.model.addresses import host_in
from trimast.model.agent_link import (
    AgentMessage,
    Goodbye,
    LinkId,
    MessageFromExecutor,
    StatusReports,
    Welcome,
)
from trimast.model.backoff import retry_delay_ms
from trimast.model.ids import JobName
from trimast.net.failover import Heartbeats, next_leader
from trimast.net.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.net.messages import BadMessage
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

LinkEvent = LinkOpened | LinkClosed | OrderReceived

OUTBOX_REPORTS_MAX: Final = 100_000
"""The limit of unsent reports. Beyond it, the master is too slow and the link is closed."""
OUTBOX_MESSAGES_MAX: Final = 1_000
"""Limit for unsent messages of executors, which may be dropped."""
REPORTS_PER_MESSAGE_MAX: Final = 500
FIRST_HEARTBEAT_S: Final = 5.0
"""How long a leader may take to welcome the agent before the agent looks for a newer leader."""
GOODBYE_TIMEOUT_S: Final = 1.0
BACKOFF_INITIAL_MS: Final = 50
QUERY_TIMEOUT_S: Final = 2.0
BACKOFF_MAX_MS: Final = 2_000
NO_LEADER_LOG_INTERVAL_S: Final = 10.0
TLS_LOG_INTERVAL_S: Final = 60.0

_Call = grpc.aio.StreamStreamCall[agent_link_pb2.AgentMessage, agent_link_pb2.MasterMessage]


class _Outbox:
    """The unsent messages of one link. Reports of one event loop iteration share a message."""

    def __init__(self) -> None:
        self._messages: deque[agent_link_pb2.AgentMessage] = deque()
        self._reports = UnsentReports()
        self._filled = asyncio.Event()

    def put(self, message: AgentMessage) -> None:
        """Queue a message. Raises OverflowError if too many reports are unsent."""
        match message:
            case StatusReports():
                if len(self._reports) + len(message.reports) > OUTBOX_REPORTS_MAX:
                    raise OverflowError
                self._reports.put(message.reports)
            case MessageFromExecutor() if len(self._messages) >= OUTBOX_MESSAGES_MAX:
                return  # Delivery of executor messages is best effort.
            case _:
                self._messages.extend(message_to_protos(message))
        self._filled.set()

    async def take(self) -> agent_link_pb2.AgentMessage:
        """Return the next message. Reports go last, because a late pong would close the link."""
        while not (self._messages or self._reports):
            self._filled.clear()
            await self._filled.wait()
        if not self._messages:
            self._messages.extend(reports_to_protos(self._reports.take(REPORTS_PER_MESSAGE_MAX)))
        return self._messages.popleft()


class MasterLink:
    """The agent's link to the leader. At most one is open at a time, each with a new id.

    Args:
        submit: Receives the events of the link, but none after the core has closed it.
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
        self._is_leaving = False
        self._quiet_until_s = 0.0
        self._leader_address = ""
        self.leader_host = ""
        """The host of the most recently dialed leader."""

    def open(self, epoch_min: int) -> None:
        """Find the leader and connect to it, retrying until a link opens or `stop` is called."""
        self._drop()
        self._task = start_critical_task(self._run_link(epoch_min))

    def close(self, link_id: LinkId, reason: str) -> None:
        if link_id == self._link_id and self._outbox is not None:
            log.warning("link_closed", link_id=link_id, reason=reason)
            self._drop()

    def send(self, message: AgentMessage) -> None:
        """Queue a message, or drop it if its link is closed."""
        if message.link_id != self._link_id or self._outbox is None:
            return
        try:
            self._outbox.put(message)
        except OverflowError:
            self._on_lost(message.link_id, "the master reads too slowly")

    async def find_running(self, launches: Sequence[tuple[JobName, int]]) -> list[bool] | None:
        """Ask the leader whether each launch is of an unfinished job; None if there is no link."""
        if self._outbox is None:
            return None
        request = agent_link_pb2.FindRunningRequest()
        for job, fence in launches:
            request.launches.add(job=job, fence=fence)
        stub = agent_link_pb2_grpc.RunningJobsStub(self._finder.channel(self._leader_address))
        try:
            reply = await stub.FindRunning(request, timeout=QUERY_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            log.debug("running_jobs_unknown", error=error.code().name)
            return None
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            return None  # gRPC cancels the call when the finder closes its channel.
        return list(reply.is_running) if len(reply.is_running) == len(launches) else None

    async def say_goodbye(self) -> None:
        """Tell the leader that the tasks keep running, and wait until it has closed the link."""
        if self._outbox is not None and self._task is not None:
            self._is_leaving = True
            self._outbox.put(Goodbye(self._link_id))
            await asyncio.wait([self._task], timeout=GOODBYE_TIMEOUT_S)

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

    def _on_lost(self, link_id: LinkId, reason: str) -> None:
        log.warning("link_lost", link_id=link_id, reason=reason)
        self._drop()
        self._submit(LinkClosed(link_id, reason))

    async def _run_link(self, epoch_min: int) -> None:
        if self._failures:
            wait_ms = retry_delay_ms(
                self._failures - 1,
                self._random,
                first_ms=BACKOFF_INITIAL_MS,
                max_ms=BACKOFF_MAX_MS,
            )
            await asyncio.sleep(wait_ms / 1000)
        leader = await self._find(epoch_min)
        self._link_id = LinkId(self._link_id + 1)
        link_id = self._link_id
        outbox = self._outbox = _Outbox()
        self._leader_address, self.leader_host = leader.grpc, host_in(leader.grpc)
        log.info("link_opened", link_id=link_id, master_id=leader.master_id, grpc=leader.grpc)
        call = agent_link_pb2_grpc.AgentLinkStub(self._finder.channel(leader.grpc)).Connect()
        self._submit(LinkOpened(link_id))
        # Reset once a master registers the agent, so that the next attempt after that is immediate.
        self._failures += 1
        heartbeats = Heartbeats(FIRST_HEARTBEAT_S)
        writer = start_critical_task(_write_all(call, outbox))
        watcher = start_critical_task(self._watch_for_new_leader(link_id, heartbeats, leader))
        try:
            reason = await self._read_all(call, link_id, heartbeats, leader.grpc)
        finally:
            call.cancel()
            writer.cancel()
            watcher.cancel()
        # Do not await after this point: `_on_lost` cancels the task that runs this code.
        if self._outbox is outbox and not self._is_leaving:
            self._on_lost(link_id, reason)

    async def _find(self, epoch_min: int) -> LeaderAddress:
        while True:
            try:
                return await self._finder.find(NO_LEADER_LOG_INTERVAL_S, epoch_min=epoch_min)
            except NoLeader as error:
                await self._log_no_leader(error)

    async def _log_no_leader(self, error: NoLeader) -> None:
        if time.monotonic() < self._quiet_until_s:
            return
        failure = await diagnose_tls(self._finder.failing, self._finder.identity)
        if failure is None:
            log.warning("no_leader_found", reason=str(error))
            return
        self._quiet_until_s = time.monotonic() + TLS_LOG_INTERVAL_S
        log.error("tls_failed", master=failure.master, cause=failure.cause, remedy=failure.remedy)

    async def _watch_for_new_leader(
        self, link_id: LinkId, heartbeats: Heartbeats, leader: LeaderAddress
    ) -> None:
        later = await next_leader(self._finder, heartbeats, leader)
        if link_id == self._link_id and self._outbox is not None:
            self._on_lost(link_id, f"{later.master_id} is now the leader")

    async def _read_all(
        self, call: _Call, link_id: LinkId, heartbeats: Heartbeats, address: str
    ) -> str:
        """Submit incoming orders until the link closes, and return why it closed."""
        # gRPC logs why a message is not valid protobuf, and returns None instead.
        messages: AsyncIterable[agent_link_pb2.MasterMessage | None] = call
        epoch = 0
        try:
            async for message in messages:
                if not epoch:
                    # Now that the peer has sent data, the kernel knows who owns the connection.
                    reason = self._finder.validate_port_owner(address, is_connected=True)
                    if reason is not None:
                        return f"{address} {reason}"
                heartbeats.received()
                if message is not None:
                    _record_next_heartbeat(message, heartbeats)
                    order, epoch = order_from_proto(message), message.epoch
                elif epoch:
                    order = UnreadableOrder(("a message that is not valid protobuf",))
                else:
                    return "its first message is not valid protobuf"
                self._submit(OrderReceived(link_id, epoch, order))
                if isinstance(order, Welcome) and self._outbox is not None:
                    self._failures = 0  # The core has accepted the registration.
        except BadMessage as error:
            return f"invalid message from the master: {error}"
        except grpc.aio.AioRpcError as error:
            return f"{error.code().name}: {error.details()}"
        return "the master closed the link"


def _record_next_heartbeat(message: agent_link_pb2.MasterMessage, heartbeats: Heartbeats) -> None:
    """Record when the master's next message is due, if this message announces it."""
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
        return  # The link has closed; its reader gets the reason.
