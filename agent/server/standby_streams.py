"""Keeps a stream open to every master, so that a new leader can invite this agent at once.

A failover then needs no polling, no new connection and no TLS handshake, and the leader decides how
many agents register at a time. See docs/decisions/0100-agents-in-standby.md.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from random import Random
from typing import Final, NamedTuple

import grpc.aio
import structlog
from msgspec import Struct

from trimast.agent.server.standby_notice import Call, StandbyNotice
from trimast.model.backoff import retry_delay_ms
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.fatal import start_critical_task
from trimast.protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc

log = structlog.get_logger()

BACKOFF_INITIAL_MS: Final = 50
BACKOFF_MAX_MS: Final = 500
REFUSED_BACKOFF_MAX_MS: Final = 2_000
REJECTED_BACKOFF_MAX_MS: Final = 8_000
"""Most rejections last until an operator acts, and each attempt may cost the leader a commit."""
_DENIALS: Final = (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED)
LINKED_PAUSE_S: Final = 1.0
"""The additional pause between the attempts of an agent that has a leader."""
SPREAD_PER_AGENT_S: Final = 0.0005
LINKED_SPREAD_PER_AGENT_S: Final = 0.002
"""Agents pause for a random time of up to this much for each agent of the cluster. A master that
returns thus gets about 500 connections a second, or 2,000 while there is no leader."""
SPREAD_MAX_S: Final = 4.0
"""The limit while there is no link, since the work of an absent agent is soon replaced."""


class Invitation(Struct, frozen=True):
    """A stream on which a leader expects the agent's hello.

    Attributes:
        messages: The rest of the stream. gRPC yields None for a message that is not protobuf.
    """

    master_id: str
    address: str
    epoch: int
    cluster_uuid: str
    channel: grpc.aio.Channel
    call: Call
    messages: AsyncIterator[agent_link_pb2.MasterMessage | None]


class _Refusal(NamedTuple):
    reason: str
    code: grpc.StatusCode | None


class StandbyStreams:
    """One stream to each master that the finder knows.

    Args:
        accept: Returns the task that serves an invitation, or None to decline it. The result of the
            task says whether the agent was registered.
        on_denied: Called with the reason if a master refuses the key of an agent without a link.

    Attributes:
        cluster_size: The number of agents that a master has last reported.
        is_linked: Whether the agent has a leader, so that other connections can wait.
        has_heard: Whether any attempt to connect has succeeded or failed yet.
    """

    def __init__(
        self,
        finder: LeaderFinder,
        random: Random,
        notice: StandbyNotice,
        accept: Callable[[Invitation], asyncio.Task[bool] | None],
        on_denied: Callable[[str], None],
    ) -> None:
        self.cluster_size = 0
        self.is_linked = False
        self.has_heard = False
        self._finder = finder
        self._random = random
        self._notice = notice
        self._accept = accept
        self._on_denied = on_denied
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._cancelled = BackgroundTasks()
        self._waiting_at: dict[str, str] = {}
        self._changed = asyncio.Event()
        self._refusals: dict[str, _Refusal] = {}
        self._rejected_at: set[str] = set()
        self._backing_off_from: set[str] = set()

    @property
    def is_turned_away(self) -> bool:
        """Whether a master has had no room for this agent at the last attempt."""
        exhausted = grpc.StatusCode.RESOURCE_EXHAUSTED
        return any(refusal.code is exhausted for refusal in self._refusals.values())

    @property
    def waits_at_majority(self) -> bool:
        return 2 * len(self._waiting_at) > len(self._finder.addresses)

    def start(self) -> None:
        """Connect to the masters that have no stream yet, and stop pausing for lack of need."""
        for address in self._finder.addresses:
            if address not in self._tasks or self._tasks[address].done():
                self._tasks[address] = start_critical_task(self._keep_open(address))
        if not self.is_linked:
            self._notify()

    def on_rejected(self, address: str) -> None:
        """Allow a longer pause before the next attempt at the master with this address."""
        self._rejected_at.add(address)

    def restart(self, master_id: str, address: str) -> None:
        """Replace the stream to a master, whose connection may have died without a trace."""
        if master_id in self._backing_off_from:
            return  # That master has just responded, and a new stream would reset the backoff.
        address = self._waiting_at.get(master_id, address)
        if (task := self._tasks.pop(address, None)) is not None:
            task.cancel()
            self._cancelled.add(task)
        self.start()

    async def stop(self) -> None:
        tasks = [*self._tasks.values(), *self._cancelled]
        for task in self._tasks.values():
            task.cancel()
        self._tasks.clear()
        if tasks:
            await asyncio.wait(tasks)

    async def _keep_open(self, address: str) -> None:
        failures = 0
        channel = None
        try:
            while address in self._finder.addresses:
                master_id = ""
                was_registered = False
                self._rejected_at.discard(address)
                if self._finder.validate_port_owner(address, is_connected=False) is None:
                    channel = channel or self._finder.open_agent_channel(address)
                    master_id, was_registered = await self._stand_by(address, channel)
                if (task := asyncio.current_task()) is not None and task.cancelling():
                    return  # gRPC may report the status of a failed call instead of a cancellation.
                self.has_heard = True
                is_ready = channel and channel.get_state() is grpc.ChannelConnectivity.READY
                if channel is not None and not (master_id and is_ready):
                    # An open channel would reconnect by itself, along with all other agents.
                    await channel.close()
                    channel = None
                while master_id in self._waiting_at:  # This is a second address of that master.
                    await self._changed.wait()
                if was_registered:
                    failures = 0
                else:
                    failures += 1
                await self._pause(address, master_id, failures)
        finally:
            if channel is not None:
                await channel.close()

    async def _stand_by(self, address: str, channel: grpc.aio.Channel) -> tuple[str, bool]:
        """Wait on one stream. Return the master's id, or "", and whether the agent registered."""
        call: Call = agent_link_pb2_grpc.AgentLinkStub(channel).Connect()
        messages: AsyncIterator[agent_link_pb2.MasterMessage | None] = aiter(call)
        master_id = ""
        is_waiting = False
        try:
            async for message in messages:
                if message is None or not message.greeting.master.master_id:
                    self._log_refusal(address, "it does not speak the protocol of this release")
                    break
                greeting = message.greeting
                if error := self._finder.validate_master(greeting.master):
                    self._log_refusal(address, error)
                    break
                if not is_waiting:
                    # Now that the peer has sent data, the kernel knows who owns the connection.
                    if error := self._finder.validate_port_owner(address, is_connected=True):
                        self._log_refusal(address, error)
                        break
                    master_id = greeting.master.master_id
                    if master_id in self._waiting_at:
                        break
                    self._waiting_at[master_id] = address
                    is_waiting = True
                    await self._finder.keep_alive(address)
                await self._on_greeting(address, greeting)
                if not greeting.is_invitation:
                    self._notice.add(call)
                if greeting.is_invitation:
                    if (write := self._notice.remove(call)) is not None:
                        await asyncio.wait([write])
                    link = self._accept(
                        Invitation(
                            master_id=master_id,
                            address=address,
                            epoch=message.epoch,
                            cluster_uuid=greeting.cluster_uuid,
                            channel=channel,
                            call=call,
                            messages=messages,
                        )
                    )
                    if link is None:
                        break
                    await asyncio.wait([link])
                    return master_id, not link.cancelled() and link.result()
        except grpc.aio.AioRpcError as error:
            # A master that is stopping cancels the calls that it has not yet begun to serve.
            if error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED):
                reason = f"{error.code().name}: {error.details()}"
                self._log_refusal(address, reason, error.code())
            if error.code() in _DENIALS and not self.is_linked:
                self._on_denied(error.details() or error.code().name)
        finally:
            self._notice.remove(call)
            call.cancel()
            if is_waiting:
                del self._waiting_at[master_id]
                self._notify()
        return master_id, False

    async def _on_greeting(self, address: str, greeting: agent_link_pb2.Greeting) -> None:
        self.cluster_size = greeting.agents
        self.has_heard = True
        self._refusals.pop(address, None)
        known = self._finder.addresses
        await self._finder.learn_from(greeting.master)
        if self._finder.addresses != known:
            self.start()

    async def _pause(self, address: str, master_id: str, failures: int) -> None:
        """Wait before the next attempt. `master_id` is "" unless the master has responded."""
        if address in self._rejected_at:
            max_ms = REJECTED_BACKOFF_MAX_MS
        elif master_id or address in self._refusals:
            max_ms = REFUSED_BACKOFF_MAX_MS
        else:
            max_ms = BACKOFF_MAX_MS
        wait_ms: float = 0
        if failures:
            wait_ms = retry_delay_ms(
                failures - 1, self._random, first_ms=BACKOFF_INITIAL_MS, max_ms=max_ms
            )
        if master_id and failures:
            self._backing_off_from.add(master_id)
        try:
            await asyncio.sleep(wait_ms / 1000 + self._spread_s())
        finally:
            self._backing_off_from.discard(master_id)
        if self.is_linked:
            await self._pause_while_linked()

    async def _pause_while_linked(self) -> None:
        spread_s = self._random.uniform(0, LINKED_SPREAD_PER_AGENT_S * self.cluster_size)
        with suppress(TimeoutError):
            async with asyncio.timeout(LINKED_PAUSE_S + spread_s):
                while self.is_linked:
                    await self._changed.wait()
            await asyncio.sleep(self._spread_s())

    def _spread_s(self) -> float:
        return self._random.uniform(0, min(SPREAD_MAX_S, SPREAD_PER_AGENT_S * self.cluster_size))

    def _notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    def _log_refusal(self, address: str, reason: str, code: grpc.StatusCode | None = None) -> None:
        refusal = _Refusal(reason, code)
        if self._refusals.get(address) != refusal:
            self._refusals[address] = refusal
            log.warning("master_unusable", grpc=address, reason=reason)
