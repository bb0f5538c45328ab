"""Sends a framework's calls in order, and resolves launches that a failover interrupted.

A failed leader may have received the last call. Launches are therefore retried only if the next
leader does not know their tasks, and executor messages are never retried.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

import structlog
from msgspec import Struct

from trimast.mesos.protocol_messages import is_task_unknown
from trimast.mesos.proxy.leader_stream import CallRefused, LeaderStream, StreamLost
from trimast.protos.mesos.v1.mesos_pb2 import FrameworkID, Offer, TaskStatus
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call

log = structlog.get_logger()

CALLS_MAX: Final = 10_000
"""The maximum number of calls that wait for a leader. Further calls are dropped, as in Mesos."""
RECONCILE_INTERVAL_S: Final = 1.0
"""The reconciliation interval. A leader does not respond while a launch is still undecided."""


class CallResponse(Struct, frozen=True):
    """The HTTP status and body of the response to a call."""

    status: int = 202
    text: str = ""


class CallQueue:
    """The queue of a framework's calls.

    Args:
        on_accepted: Called with each call that a leader has not rejected.

    Attributes:
        has_ended: The leader has accepted TEARDOWN.
    """

    def __init__(self, on_accepted: Callable[[Call], None] = lambda call: None) -> None:
        self._on_accepted = on_accepted
        self.has_ended = False
        self._waiting: deque[tuple[Call, asyncio.Future[CallResponse]]] = deque()
        self._has_calls = asyncio.Event()
        self._is_first_sent = False
        self._launches = UnconfirmedLaunches()
        self._are_launches_known = asyncio.Event()

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def is_tearing_down(self) -> bool:
        """Whether TEARDOWN awaits its response. The leader may close the stream before that."""
        return self._is_first_sent and self._waiting[0][0].type == Call.TEARDOWN

    def close(self, *, is_removed: bool) -> None:
        """Refuse the calls that are left. TEARDOWN succeeds if the framework has been removed."""
        while self._waiting:
            call, response = self._waiting.popleft()
            if response.done():
                continue
            if is_removed and call.type == Call.TEARDOWN:
                response.set_result(CallResponse())
            else:
                response.set_result(CallResponse(403, "Framework is not subscribed"))
        self._is_first_sent = False

    def put(self, call: Call) -> asyncio.Future[CallResponse]:
        """Queue a call, and return a future for the leader's response."""
        response: asyncio.Future[CallResponse] = asyncio.get_running_loop().create_future()
        if len(self._waiting) >= CALLS_MAX:
            log.warning(
                "call_lost", call=Call.Type.Name(call.type), reason="no leader for too long"
            )
            response.set_result(
                CallResponse(503, "There is no leader, and too many calls wait for one")
            )
            return response
        self._waiting.append((call, response))
        self._has_calls.set()
        return response

    def is_missing(self, status: TaskStatus) -> bool:
        """Apply `UnconfirmedLaunches.is_missing`. This must be called for every update."""
        is_missing = self._launches.is_missing(status)
        if not self._launches:
            self._are_launches_known.set()
        return is_missing

    async def send(self, stream: LeaderStream, framework_id: FrameworkID) -> None:
        """Send queued and future calls until the stream is lost."""
        try:
            if self._is_first_sent:
                self._settle_first()
            while self._launches:
                self._are_launches_known.clear()
                await _send(stream, self._launches.reconcile_call(framework_id))
                await _wait(self._are_launches_known, RECONCILE_INTERVAL_S)
            if self._launches.missing:
                log.info("launches_repeated", count=len(self._launches.missing))
            while self._launches.missing:
                unawaited = asyncio.get_running_loop().create_future()
                self._waiting.appendleft((self._launches.missing.pop(), unawaited))
            while True:
                await self._send_waiting(stream)
                self._has_calls.clear()
                await self._has_calls.wait()
        except StreamLost:
            stream.close()

    async def _send_waiting(self, stream: LeaderStream) -> None:
        """Send the queued calls. Raises StreamLost."""
        while self._waiting:
            call, response = self._waiting[0]
            self._is_first_sent = True
            given = await _send(stream, call)
            self._waiting.popleft()
            self._is_first_sent = False
            if not response.done():  # The client may have disconnected.
                response.set_result(given)
            if given.status < 300:
                self._on_accepted(call)
                self.has_ended |= call.type == Call.TEARDOWN

    def _settle_first(self) -> None:
        """Resolve the first call, whose leader failed before responding."""
        self._is_first_sent = False
        call, response = self._waiting[0]
        if call.type not in {Call.ACCEPT, Call.MESSAGE}:
            return
        if call.type == Call.ACCEPT:
            self._launches.add(call)
        self._waiting.popleft()
        if not response.done():
            response.set_result(CallResponse())


async def _send(stream: LeaderStream, call: Call) -> CallResponse:
    """Send one call and return the response. Raises StreamLost."""
    try:
        return CallResponse(await stream.send(call))
    except CallRefused as refused:
        log.warning("call_refused", call=Call.Type.Name(call.type), reason=str(refused))
        return CallResponse(refused.status, str(refused))


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        pass


class UnconfirmedLaunches:
    """Launches that may or may not have been committed.

    Attributes:
        missing: Calls that launch the tasks that the leader does not know.
    """

    def __init__(self) -> None:
        self.missing: deque[Call] = deque()
        self._open: dict[str, Call] = {}
        """For each task, the call that launches it alone, or with its group."""

    def __len__(self) -> int:
        return len(self._open)

    def add(self, accept: Call) -> None:
        """Track the launches of an ACCEPT call.

        Other operations are not retried. The next offers show whether they were applied.
        """
        for operation in accept.accept.operations:
            if operation.type == Offer.Operation.LAUNCH_GROUP:
                group_launch = _with_only(accept, operation)
                for task in operation.launch_group.task_group.tasks:
                    self._open[task.task_id.value] = group_launch
            for task in operation.launch.task_infos:
                launch = Offer.Operation(type=Offer.Operation.LAUNCH)
                launch.launch.task_infos.append(task)
                self._open[task.task_id.value] = _with_only(accept, launch)

    def reconcile_call(self, framework_id: FrameworkID) -> Call:
        """Return a call that reconciles all unconfirmed tasks."""
        call = Call(type=Call.RECONCILE, framework_id=framework_id)
        for task_id in self._open:
            call.reconcile.tasks.add().task_id.value = task_id
        return call

    def is_missing(self, status: TaskStatus) -> bool:
        """Return whether this status reports an unconfirmed task as unknown.

        If so, its launch is added to `missing`, and the framework must not see the status.
        """
        launch = self._open.pop(status.task_id.value, None)
        if launch is None or not is_task_unknown(status.message):
            return False
        if launch not in self.missing:  # The tasks of a group share one launch.
            self.missing.append(launch)
        return True


def _with_only(accept: Call, operation: Offer.Operation) -> Call:
    call = Call()
    call.CopyFrom(accept)
    del call.accept.operations[:]
    call.accept.operations.append(operation)
    return call
