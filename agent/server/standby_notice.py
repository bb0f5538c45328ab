"""Keeps the followers informed of what a new leader must know about this agent."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import grpc.aio

from trimast.link.agent_messages import hello_to_proto
from trimast.model.agent_link import Hello
from trimast.process.fatal import start_critical_task
from trimast.protos.trimast.v1 import agent_link_pb2 as pb

REVIEW_AFTER_S: Final = 0.02
"""The events of this period share one review."""
OVERDUE_S: Final = 1.0
"""A leader that leaves a report unacknowledged for this long may be frozen."""

Call = grpc.aio.StreamStreamCall[pb.AgentMessage, pb.MasterMessage]


class StandbyNotice:
    """The agent's description and urgency, which are sent on its waiting streams when they change.

    Args:
        describe: Returns the agent's hello, without the parts that change with its tasks.
        oldest_report: Returns the UUID of the oldest unacknowledged report, or None.
    """

    def __init__(
        self, describe: Callable[[], Hello], oldest_report: Callable[[], bytes | None]
    ) -> None:
        self._describe = describe
        self._oldest_report = oldest_report
        self._is_linked = False
        self._is_leaving = False
        self._report: bytes | None = None
        self._overdue_s = 0.0
        self._is_urgent = False
        self._timer: asyncio.TimerHandle | None = None
        self._sent: dict[Call, tuple[Hello, bool] | None] = {}
        self._writers: dict[Call, asyncio.Task[None]] = {}
        self._removed = asyncio.Event()

    def add(self, call: Call) -> None:
        """Begin to send on a stream."""
        self._sent[call] = None
        self._review()

    def remove(self, call: Call) -> asyncio.Task[None] | None:
        """Stop sending on a stream. Return the unfinished write, as gRPC allows one at a time."""
        if call in self._sent:
            del self._sent[call]
            self._removed.set()
        return self._writers.get(call)

    async def say_goodbye(self, timeout_s: float) -> None:
        """Tell all masters that the tasks keep running, and wait until the leader has responded."""
        if not self._sent:
            return
        self._is_leaving = True
        self._removed.clear()
        self._sent = dict.fromkeys(self._sent)
        self._review()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._removed.wait(), timeout_s)

    def set_linked(self, is_linked: bool) -> None:
        self._is_linked = is_linked
        if self._oldest_report() is not None:
            self.review_soon()

    def review_soon(self, delay_s: float = REVIEW_AFTER_S) -> None:
        """Look for changes within this time. Call this after each event of the core."""
        loop = asyncio.get_running_loop()
        due_s = loop.time() + delay_s
        if not self._sent or (self._timer is not None and self._timer.when() <= due_s):
            return
        self._cancel_timer()
        self._timer = loop.call_at(due_s, self._review)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    def _review(self) -> None:
        self._cancel_timer()
        self._review_urgency()
        hello = self._describe()
        if hello.agent_id is None:
            return  # No leader can presume anything about a new agent.
        for call, sent in self._sent.items():
            if sent != (hello, self._is_urgent) and call not in self._writers:
                self._sent[call] = (hello, self._is_urgent)
                self._writers[call] = start_critical_task(self._write(call, self._encode(hello)))

    def _encode(self, hello: Hello) -> pb.AgentMessage:
        if self._is_leaving:
            return pb.AgentMessage(goodbye=pb.Goodbye())
        standby = pb.Standby(hello=hello_to_proto(hello), is_urgent=self._is_urgent)
        return pb.AgentMessage(standby=standby)

    def _review_urgency(self) -> None:
        now_s = asyncio.get_running_loop().time()
        report = self._oldest_report()
        if report != self._report:
            self._report = report
            self._overdue_s = now_s + OVERDUE_S
        # Urgency lasts until all is acknowledged, so that a slow leader causes no flapping.
        if report is None:
            self._is_urgent = False
        elif not self._is_linked or now_s >= self._overdue_s:
            self._is_urgent = True
        else:
            self.review_soon(self._overdue_s - now_s)

    async def _write(self, call: Call, message: pb.AgentMessage) -> None:
        try:
            # If the stream has closed, its reader gets the reason.
            with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
                await call.write(message)
        finally:
            del self._writers[call]
        self.review_soon()
