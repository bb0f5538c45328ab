"""Serves the agent's link to the leading master, and replaces it when another one leads."""

import asyncio
import secrets
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from itertools import chain, count, repeat
from random import Random
from typing import Final

import grpc.aio
import structlog

from trimast.agent.core.events import LinkClosed, LinkOpened, Order, OrderReceived, UnreadableOrder
from trimast.agent.core.tasks.unsent_reports import UnsentReports
from trimast.agent.disk.jobs import JobNeed
from trimast.agent.server.link_codec import OrderDecoder, message_to_protos, reports_to_protos
from trimast.agent.server.standby_notice import Call, StandbyNotice
from trimast.agent.server.standby_streams import Invitation, StandbyStreams
from trimast.agent.server.tls_diagnosis import diagnose_tls
from trimast.link.orders import CHECKPOINT_ID, HELD_COPIES
from trimast.link.reports import ROUND_REPORT
from trimast.model.addresses import host_in
from trimast.model.agent_link import (
    AgentMessage,
    AgentRejected,
    Goodbye,
    HeldCopies,
    LinkId,
    MessageFromExecutor,
    Pong,
    StatusReports,
    Welcome,
)
from trimast.model.backoff import exponential_delay_ms
from trimast.model.ids import AgentId, JobName, LaunchId
from trimast.model.jobs.checkpoints import ROUND_WAIT_S, CheckpointId, RoundReport
from trimast.model.jobs.results import InputRead
from trimast.model.jobs.volumes import VolumeKey
from trimast.net.client.leader_search import QUERY_TIMEOUT_S
from trimast.net.grpc.failover import Heartbeats
from trimast.net.grpc.leader_finder import LeaderFinder, NoLeader
from trimast.net.grpc.messages import BadMessage
from trimast.process.fair_slots import FairSlots
from trimast.process.fatal import start_critical_task
from trimast.protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc

log = structlog.get_logger()

LinkEvent = LinkOpened | LinkClosed | OrderReceived

OUTBOX_REPORTS_MAX: Final = 100_000
"""The limit of unsent reports. Beyond it, the master is too slow and the link is closed."""
OUTBOX_MESSAGES_MAX: Final = 1_000
"""Limit for unsent messages of executors, which may be dropped."""
REPORTS_PER_MESSAGE_MAX: Final = 500
FIRST_HEARTBEAT_S: Final = 5.0
"""How long a leader may take to welcome the agent before the agent tests the connection."""
GOODBYE_TIMEOUT_S: Final = 1.0
REQUEST_TIMEOUT_S: Final = 2.0
LEASE_TIMEOUT_S: Final = 15.0
"""A leader that is merely slow must not freeze tasks."""
SEARCH_AFTER_MS: Final = 500
SEARCH_AFTER_PER_AGENT_MS: Final = 5
SEARCH_AFTER_MAX_MS: Final = 20_000
"""An agent without an invitation asks the masters for the leader after one to two times this."""
TURNED_AWAY_S: Final = 180.0
"""A search takes a connection, and a full master needs its last ones for operators."""
SEARCHES_IN_VAIN_MAX: Final = 10
"""A leader that is found this often, but accepts no stream, probably has no connection left."""
SMALL_CLUSTER: Final = 100
"""Up to this size, agents without a leader ask all the time."""
CONNECTING_ATTEMPTS: Final = 10
"""How many searches are left out while the first connections are still being established."""
NO_LEADER_LOG_INTERVAL_S: Final = 10.0
TLS_LOG_INTERVAL_S: Final = 60.0
TLS_CONFIRMED_AFTER_S: Final = 1.0
_NOT_PROTOBUF: Final[Order] = UnreadableOrder(("a message that is not valid protobuf",))


class _Outbox:
    """The unsent messages of one link. Reports of one event loop iteration share a message."""

    def __init__(self) -> None:
        self._messages: deque[agent_link_pb2.AgentMessage | MessageFromExecutor] = deque()
        self._executor_slots = FairSlots("executor messages", OUTBOX_MESSAGES_MAX)
        self._reports = UnsentReports()
        self._filled = asyncio.Event()

    def put(self, message: AgentMessage) -> None:
        """Queue a message. Raises OverflowError if too many reports are unsent."""
        match message:
            case StatusReports():
                if len(self._reports) + len(message.reports) > OUTBOX_REPORTS_MAX:
                    raise OverflowError
                self._reports.put(message.reports)
            case MessageFromExecutor():
                if not self._executor_slots.has_room(message.framework_id):
                    return  # Delivery of executor messages is best effort.
                self._executor_slots.acquire_nowait(message.framework_id)
                self._messages.append(message)
            case _:
                self._messages.extend(message_to_protos(message))
        self._filled.set()

    async def take(self) -> agent_link_pb2.AgentMessage:
        """Return the next message. Reports go last, because a late pong would close the link."""
        while not (self._messages or self._reports):
            self._filled.clear()
            await self._filled.wait()
        if not self._messages:
            reports = self._reports.take(REPORTS_PER_MESSAGE_MAX)
            self._messages.extend(reports_to_protos(reports))
        message = self._messages.popleft()
        if not isinstance(message, MessageFromExecutor):
            return message
        self._executor_slots.release(message.framework_id)
        [encoded] = message_to_protos(message)
        return encoded


class MasterLink:
    """The agent's link to the leader. At most one is open at a time, each with a new id.

    Args:
        submit: Receives the events of the link, but none after the core has closed it.
        cluster_uuid: Returns the id of the agent's cluster, or "" if it knows none.
        on_rejected: Called with the reason whenever a master turns the agent away.
    """

    def __init__(
        self,
        finder: LeaderFinder,
        *,
        random: Random,
        submit: Callable[[LinkEvent], None],
        notice: StandbyNotice,
        fill_pong: Callable[[Pong], Pong] = lambda pong: pong,
        cluster_uuid: Callable[[], str] = lambda: "",
        on_rejected: Callable[[str], None] = lambda _reason: None,
    ) -> None:
        self._on_rejected = on_rejected
        self._cluster_uuid = cluster_uuid
        self._fill_pong = fill_pong
        self._notice = notice
        self._finder = finder
        finder.agent = secrets.token_hex(8)
        self._random = random
        self._submit = submit
        self._link_id = LinkId(0)
        self._outbox: _Outbox | None = None
        self._task: asyncio.Task[bool] | None = None
        self._invitation: Invitation | None = None
        self._standby = StandbyStreams(finder, random, notice, self._accept, on_rejected)
        self._search: asyncio.Task[None] | None = None
        self._epoch_min: int | None = None
        self._is_leaving = False
        self._is_welcomed = False
        """Until the welcome, the leader may be of another cluster, and know none of the jobs."""
        self._quiet_until_s = 0.0
        self.leader_host = ""
        """The host of the most recent leader."""

    def open(self, epoch_min: int) -> None:
        """Accept the next invitation to this epoch or a later one, until `stop` is called."""
        self._drop()
        self._epoch_min = epoch_min
        self._standby.start()
        if self._search is None:
            self._search = start_critical_task(self._search_for_leader())

    def close(self, link_id: LinkId, reason: str) -> None:
        if link_id == self._link_id and self._outbox is not None:
            log.warning("link_closed", link_id=link_id, reason=reason)
            self._drop()

    def send(self, message: AgentMessage) -> None:
        """Queue a message, or drop it if its link is closed."""
        if message.link_id != self._link_id or self._outbox is None:
            return
        if isinstance(message, Pong):
            message = self._fill_pong(message)
        try:
            self._outbox.put(message)
        except OverflowError:
            self._on_lost(message.link_id, "the master reads too slowly")

    async def find_running(self, launches: Sequence[tuple[JobName, int]]) -> list[JobNeed] | None:
        """Ask the leader about the job of each launch; None if there is no link."""
        if self._invitation is None or not self._is_welcomed:
            return None
        request = agent_link_pb2.FindRunningRequest()
        for job, fence in launches:
            request.launches.add(job=job, fence=fence)
        stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
        reply = await _await_reply(stub.FindRunning(request, timeout=REQUEST_TIMEOUT_S))
        if reply is None or len(reply.is_running) != len(launches):
            return None
        unfetched = chain(reply.is_unfetched, repeat(True))  # Only the leader releases results.
        return list(map(JobNeed, reply.is_running, unfetched, strict=False))

    async def find_checkpoints(
        self, agent_id: AgentId, ids: Sequence[CheckpointId]
    ) -> list[str] | None:
        """Ask the leader for the `CheckpointNeed` of each checkpoint; None if there is no link."""
        if self._invitation is None or not self._is_welcomed:
            return None
        request = agent_link_pb2.FindCheckpointsRequest(
            agent_id=agent_id, ids=map(CHECKPOINT_ID.write, ids)
        )
        stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
        reply = await _await_reply(stub.FindCheckpoints(request, timeout=REQUEST_TIMEOUT_S))
        if reply is not None and len(reply.needs) == len(ids):
            return list(reply.needs)
        return None

    async def give_up_copies(self, agent_id: AgentId, copies: HeldCopies) -> HeldCopies | None:
        """Return those of some copies that this agent may delete; None if no leader responds."""
        if self._invitation is None or not self._is_welcomed:
            return None
        request = agent_link_pb2.GiveUpCopiesRequest(
            agent_id=agent_id, copies=HELD_COPIES.write(copies)
        )
        stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
        reply = await _await_reply(stub.GiveUpCopies(request, timeout=REQUEST_TIMEOUT_S))
        return None if reply is None else HELD_COPIES.read(reply)

    async def renew_lease(
        self, agent_id: AgentId, launches: Sequence[LaunchId]
    ) -> tuple[int, Sequence[bool]] | None:
        """Return the duration of the lease and whether each launch gets it; None without one."""
        if self._invitation is None or not self._is_welcomed:
            return None
        request = agent_link_pb2.RenewLeaseRequest(agent_id=agent_id)
        for launch in launches:
            request.launches.add(task_id=launch.key.task_id, fence=launch.fence)
        stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
        reply = await _await_reply(stub.RenewLease(request, timeout=LEASE_TIMEOUT_S))
        if reply is None or len(reply.counts) != len(launches):
            return None
        return reply.lease_ms, reply.counts

    async def join_round(self, agent_id: AgentId, report: RoundReport) -> int:
        """Report a step of a copy, and return the time of its round, or 0 if there is none."""
        if self._invitation is None or not self._is_welcomed:
            return 0
        request = agent_link_pb2.JoinRoundRequest(
            agent_id=agent_id, report=ROUND_REPORT.write(report)
        )
        stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
        timeout_s = ROUND_WAIT_S + REQUEST_TIMEOUT_S
        reply = await _await_reply(stub.JoinRound(request, timeout=timeout_s))
        return 0 if reply is None else reply.round_ms

    async def await_gang(self, agent_id: AgentId, launch: LaunchId) -> bool:
        """Implement `AwaitGang`."""
        if self._invitation is None or not self._is_welcomed:
            return False
        request = agent_link_pb2.AwaitGangRequest(agent_id=agent_id, task_id=launch.key.task_id)
        stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
        timeout_s = ROUND_WAIT_S + REQUEST_TIMEOUT_S
        reply = await _await_reply(stub.AwaitGang(request, timeout=timeout_s))
        return reply is not None and reply.may_start

    async def authorize_input(self, read: InputRead) -> str | None:
        """Return the owner of a job if the leader allows this read, and otherwise None.

        Raises:
            ConnectionError: No leader has responded.
        """
        reply = None
        if self._invitation is not None and self._is_welcomed:
            request = agent_link_pb2.AuthorizeInputRequest(
                agent_id=read.agent_id,
                key=read.key,
                job=read.job,
                index=read.index,
                checkpoint_of=read.checkpoint_of,
            )
            stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
            reply = await _await_reply(stub.AuthorizeInput(request, timeout=REQUEST_TIMEOUT_S))
        if reply is None:
            raise ConnectionError("it cannot reach the leader, which must allow the read")
        if not reply.is_allowed:
            return None
        return reply.owner

    async def find_volume(self, agent_id: AgentId, key: VolumeKey) -> str | None:
        """Return the id of a volume of this agent, "" for none, or None without a leader."""
        if self._invitation is None or not self._is_welcomed:
            return None
        request = agent_link_pb2.FindVolumeRequest(
            agent_id=agent_id, owner=key.owner, name=key.name, number=key.number
        )
        stub = agent_link_pb2_grpc.RunningJobsStub(self._invitation.channel)
        reply = await _await_reply(stub.FindVolume(request, timeout=REQUEST_TIMEOUT_S))
        return None if reply is None else reply.persistence_id

    async def say_goodbye(self) -> None:
        """Tell the leader that the tasks keep running, and wait until it has closed the link."""
        self._is_leaving = True
        if self._outbox is not None and self._task is not None:
            self._outbox.put(Goodbye(self._link_id))
            closed, _ = await asyncio.wait([self._task], timeout=GOODBYE_TIMEOUT_S)
            if closed:
                return
        # A new leader may count on this agent without having invited it.
        await self._notice.say_goodbye(GOODBYE_TIMEOUT_S)

    async def stop(self) -> None:
        tasks = [task for task in (self._task, self._search) if task is not None]
        self._is_leaving = True
        self._drop()
        self._stop_searching()
        if tasks:
            await asyncio.wait(tasks)
        await self._standby.stop()
        await self._finder.close()

    def _drop(self) -> None:
        if self._task is not None:
            self._task.cancel()
        self._outbox = self._task = self._invitation = None
        self._is_welcomed = False
        self._standby.is_linked = False
        self._notice.set_linked(False)

    def _on_lost(self, link_id: LinkId, reason: str) -> None:
        log.warning("link_lost", link_id=link_id, reason=reason)
        self._drop()
        self._submit(LinkClosed(link_id, reason))

    def _can_accept(self, invitation: Invitation) -> bool:
        if self._is_leaving or self._epoch_min is None:
            return False
        # The epochs of two clusters cannot be compared.
        is_same_cluster = invitation.cluster_uuid == self._cluster_uuid()
        if self._invitation is None:
            # A leader of another cluster needs the hello, to tell its operators of this agent.
            return not is_same_cluster or invitation.epoch >= self._epoch_min
        may_be_successor = is_same_cluster or not self._cluster_uuid()
        return may_be_successor and invitation.epoch > self._invitation.epoch

    def _accept(self, invitation: Invitation) -> asyncio.Task[bool] | None:
        """Make this stream the link, unless the agent knows of a better leader."""
        if not self._can_accept(invitation):
            return None
        if self._invitation is not None:  # A frozen leader keeps its connections open.
            self._on_lost(self._link_id, f"{invitation.master_id} is now the leader")
        self._stop_searching()
        self._link_id = link_id = LinkId(self._link_id + 1)
        self._invitation = invitation
        self._outbox = _Outbox()
        self._standby.is_linked = True
        self._notice.set_linked(True)
        self.leader_host = host_in(invitation.address)
        log.info(
            "link_opened", link_id=link_id, master_id=invitation.master_id, grpc=invitation.address
        )
        self._task = start_critical_task(self._serve(invitation, link_id, self._outbox))
        return self._task

    async def _serve(self, invitation: Invitation, link_id: LinkId, outbox: _Outbox) -> bool:
        """Serve a link. Return whether it had registered the agent when the master closed it."""
        self._submit(LinkOpened(link_id))
        heartbeats = Heartbeats(FIRST_HEARTBEAT_S)
        writer = start_critical_task(_write_all(invitation.call, outbox))
        prober = start_critical_task(self._probe_when_silent(link_id, heartbeats))
        try:
            reason, is_registered = await self._read_all(invitation, link_id, heartbeats)
        finally:
            writer.cancel()
            prober.cancel()
        if self._outbox is outbox and not self._is_leaving:
            self._task = None
            if not is_registered and self._cluster_uuid() not in {"", invitation.cluster_uuid}:
                reason = "the master leads another cluster; tasks keep running; see trimast status"
                self._on_rejected(reason)
            self._on_lost(link_id, reason)
        return is_registered

    async def _probe_when_silent(self, link_id: LinkId, heartbeats: Heartbeats) -> None:
        """Send data if a heartbeat is overdue, so that TCP notices a broken connection.

        The kernel of a master that is merely busy acknowledges it, and the link stays.
        """
        while True:
            await heartbeats.overdue()
            self.send(Pong(link_id))
            heartbeats.received()

    def _stop_searching(self) -> None:
        if self._search is not None:
            self._search.cancel()
        self._search = None

    async def _search_for_leader(self) -> None:
        """Ask the masters for the leader while no invitation arrives; rarely in a large cluster.

        This finds new masters and dead streams, reports a partition, and explains other failures.
        """
        searched_s = time.monotonic()
        in_vain = 0
        for attempt in count():
            size = self._standby.cluster_size
            is_small = size <= SMALL_CLUSTER
            doublings = 0 if is_small else attempt
            first_ms = SEARCH_AFTER_MS + SEARCH_AFTER_PER_AGENT_MS * size
            pause_ms = exponential_delay_ms(
                doublings, first_ms=first_ms, max_ms=SEARCH_AFTER_MAX_MS
            )
            if self._standby.waits_at_majority:  # Its turn comes within this time.
                pause_ms = max(pause_ms, first_ms)
            await asyncio.sleep(pause_ms / 1000 * self._random.uniform(1, 2))
            is_connecting = not self._standby.has_heard and attempt < CONNECTING_ATTEMPTS
            if is_connecting or self._standby.cluster_size > 2 * max(size, SMALL_CLUSTER):
                continue
            is_full = self._standby.is_turned_away or in_vain >= SEARCHES_IN_VAIN_MAX
            if is_full and time.monotonic() < searched_s + TURNED_AWAY_S:
                continue
            searched_s = time.monotonic()
            try:
                timeout_s = NO_LEADER_LOG_INTERVAL_S if is_small else QUERY_TIMEOUT_S
                leader = await self._finder.find(timeout_s, epoch_min=self._epoch_min or 0)
            except NoLeader as error:
                in_vain = 0
                self._standby.start()
                await self._log_no_leader(error)
                continue
            self._standby.start()
            await asyncio.sleep(SEARCH_AFTER_MS / 1000)  # Its invitation may be under way.
            if not leader.backlog:
                in_vain += 1
                self._standby.restart(leader.master_id, leader.grpc)

    async def _log_no_leader(self, error: NoLeader) -> None:
        if time.monotonic() < self._quiet_until_s:
            return
        failure = await diagnose_tls(self._finder.failing, self._finder.identity)
        if failure is not None:  # A master that is just starting also closes connections.
            await asyncio.sleep(TLS_CONFIRMED_AFTER_S)
            failure = await diagnose_tls([failure.master], self._finder.identity)
        if failure is None:
            log.warning("no_leader_found", reason=str(error))
            return
        self._quiet_until_s = time.monotonic() + TLS_LOG_INTERVAL_S
        log.error("tls_failed", master=failure.master, cause=failure.cause, remedy=failure.remedy)

    async def _read_all(
        self, invitation: Invitation, link_id: LinkId, heartbeats: Heartbeats
    ) -> tuple[str, bool]:
        """Submit orders until the link closes. Return why, and whether the agent was registered."""
        is_registered = False
        decoder = OrderDecoder()
        try:
            async for message in invitation.messages:
                heartbeats.received()
                order: Order | None
                if message is None:  # gRPC logs why it is not valid.
                    epoch = invitation.epoch
                    order = _NOT_PROTOBUF
                else:
                    _record_next_heartbeat(message, heartbeats)
                    epoch = message.epoch
                    order = decoder.decode(message)
                if order is None:
                    continue
                if isinstance(order, Welcome):
                    is_registered = True
                    self._is_welcomed = True
                elif isinstance(order, AgentRejected):
                    self._standby.on_rejected(invitation.address)
                    self._on_rejected(order.reason)
                self._submit(OrderReceived(link_id, epoch, order))
        except BadMessage as error:
            return f"invalid message from the master: {error}", False
        except grpc.aio.AioRpcError as error:
            return f"{error.code().name}: {error.details()}", is_registered
        return "the master closed the link", is_registered


async def _await_reply[ReplyT](call: Awaitable[ReplyT]) -> ReplyT | None:
    """Return the reply of the leader, or None if the call has failed."""
    try:
        return await call
    except grpc.aio.AioRpcError as error:
        log.debug("leader_query_failed", error=error.code().name)
        return None
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        return None  # gRPC cancels the call when the link's channel is closed.


def _record_next_heartbeat(message: agent_link_pb2.MasterMessage, heartbeats: Heartbeats) -> None:
    """Record when the master's next message is due, if this message announces it."""
    if message.HasField("welcome"):
        heartbeats.received(message.welcome.ping_ms / 1000 or FIRST_HEARTBEAT_S)
    elif message.ping.next_ms:
        # A leader with many agents pings each less often.
        heartbeats.received(message.ping.next_ms / 1000)


async def _write_all(call: Call, outbox: _Outbox) -> None:
    try:
        while True:
            await call.write(await outbox.take())
    except grpc.aio.AioRpcError, asyncio.InvalidStateError:
        return  # The link has closed; its reader gets the reason.
