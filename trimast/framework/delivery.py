"""Queues the leader's events, and calls the scheduler's callbacks one at a time."""

import asyncio
from collections import deque
from dataclasses import dataclass
from typing import assert_never

from trimast.framework import calls
from trimast.framework.callbacks import Callbacks, maybe_await
from trimast.framework.errors import FrameworkRefused
from trimast.framework.known_operations import KnownOperations
from trimast.framework.known_tasks import KnownTasks, Verdict
from trimast.framework.launch_queue import LaunchSender
from trimast.framework.subscription import ChecksConfirmed, Subscription
from trimast.framework.subscription_state import SubscriptionState
from trimast.mesos.codecs.offers import offer_from_proto, operation_update_from_proto
from trimast.mesos.codecs.statuses import status_from_proto
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OfferId
from trimast.model.operation import OperationUpdate
from trimast.model.status_update import StatusUpdate
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Event


@dataclass(frozen=True, slots=True)
class EventReceived:
    stream: Subscription
    event: Event | ChecksConfirmed


@dataclass(frozen=True, slots=True)
class StreamClosed:
    stream: Subscription


@dataclass(frozen=True, slots=True)
class LeaderMissing:
    """No leader has been found for `DriverSettings.leader_missing_ms`."""

    reason: str


Notice = EventReceived | StreamClosed | LeaderMissing | StatusUpdate | OperationUpdate
"""An input to the callbacks. The driver generates the updates, for calls no leader received."""


class Delivery:
    """Turns notices into callbacks of the scheduler.

    Args:
        driver: Passed to each callback.
        acknowledges: Whether to acknowledge updates after the scheduler's callback.
    """

    def __init__(
        self,
        driver: object,
        scheduler: Callbacks,
        state: SubscriptionState,
        tasks: KnownTasks,
        operations: KnownOperations,
        launch_sender: LaunchSender,
        *,
        acknowledges: bool,
    ) -> None:
        self._driver = driver
        self._scheduler = scheduler
        self._state = state
        self._tasks = tasks
        self._operations = operations
        self._launch_sender = launch_sender
        self._acknowledges = acknowledges
        self._has_subscribed = False

    async def deliver(self, notice: Notice) -> None:
        match notice:
            case EventReceived(stream, event):
                await self._on_event(stream, event)
            case StreamClosed(stream):
                await self._on_stream_closed(stream)
            case LeaderMissing(reason):
                await maybe_await(self._scheduler.not_subscribed(self._driver, reason))
            case StatusUpdate():
                await self._on_update(0, notice)
            case OperationUpdate():
                await self._on_operation_update(notice)
            case _:
                assert_never(notice)

    async def _on_event(self, stream: Subscription, event: Event | ChecksConfirmed) -> None:
        if isinstance(event, ChecksConfirmed):
            for number in event.numbers:
                self._state.confirmed(number)
        elif event.type == Event.SUBSCRIBED:
            await self._on_subscribed(stream, FrameworkId(event.subscribed.framework_id.value))
        elif event.type == Event.OFFERS:
            await self._on_offers(stream, event.offers)
        elif event.type == Event.RESCIND:
            await self._on_rescind(OfferId(event.rescind.offer_id.value))
        elif event.type == Event.UPDATE:
            status = event.update.status
            await self._on_update(
                stream.number, status_from_proto(status, self._state.framework_id)
            )
        elif event.type == Event.UPDATE_OPERATION_STATUS:
            operation_status = event.update_operation_status.status
            await self._on_operation_update(
                operation_update_from_proto(operation_status, self._state.framework_id)
            )
        elif event.type == Event.FAILURE:
            await self._on_failure(event.failure)
        elif event.type == Event.MESSAGE:
            address = _executor_address(event.message)
            result = self._scheduler.executor_message(self._driver, *address, event.message.data)
            await maybe_await(result)
        elif event.type == Event.ERROR:
            await self._on_refused(event.error.message)
        # Ignore events that only newer drivers know.

    async def _on_subscribed(self, stream: Subscription, framework_id: FrameworkId) -> None:
        is_first = not self._has_subscribed
        self._has_subscribed = True
        self._state.begin(stream, framework_id)
        # Send waiting launches first, or the leader would report their operations as unknown.
        self._launch_sender.begin()
        if self._operations.open_ids:
            for call in calls.reconcile_operations(framework_id, self._operations.open_ids):
                self._state.send(call)
        if is_first:
            await maybe_await(self._scheduler.subscribed(self._driver, framework_id))
        else:
            await maybe_await(self._scheduler.resubscribed(self._driver))

    async def _on_offers(self, stream: Subscription, message: Event.Offers) -> None:
        if stream.end is not None:
            return  # Rescinded before the scheduler received them.
        offers = [offer_from_proto(offer) for offer in message.offers]
        self._state.offers.update((offer.offer_id, offer) for offer in offers)
        await maybe_await(self._scheduler.offers(self._driver, offers))

    async def _on_rescind(self, offer_id: OfferId) -> None:
        # Skip an offer already used in a launch or a decline, to which the leader responds.
        if self._state.offers.pop(offer_id, None) is not None:
            await maybe_await(self._scheduler.rescinded(self._driver, offer_id))

    async def _on_update(self, stream_number: int, update: StatusUpdate) -> None:
        verdict = self._tasks.take(update, stream_number)
        if verdict is Verdict.DELIVER:
            await maybe_await(self._scheduler.status_update(self._driver, update))
        elif verdict is Verdict.LAUNCH_LOST:
            self._launch_sender.send_again(update.task_id)
        if not update.uuid:
            return
        if (
            self._acknowledges
            or verdict is Verdict.KNOWN
            or self._tasks.is_acknowledged(update.uuid)
        ):
            self._tasks.acknowledged(update.uuid)
            self._state.send_or_keep(calls.acknowledge(self._state.framework_id, update))

    async def _on_operation_update(self, update: OperationUpdate) -> None:
        is_new = self._operations.take(update)
        if is_new:
            await maybe_await(self._scheduler.operation_update(self._driver, update))
        if update.uuid and (self._acknowledges or self._operations.is_acknowledged(update.uuid)):
            self._operations.acknowledged(update.uuid)
            self._state.send(calls.acknowledge_operation(self._state.framework_id, update))

    async def _on_failure(self, failure: Event.Failure) -> None:
        agent_id, executor_id = _executor_address(failure)
        if executor_id:
            lost = self._scheduler.executor_lost(
                self._driver, agent_id, executor_id, failure.status
            )
        else:
            lost = self._scheduler.agent_lost(self._driver, agent_id)
        await maybe_await(lost)

    async def _on_stream_closed(self, stream: Subscription) -> None:
        assert stream.end is not None
        if stream.end.refused:
            await self._on_refused(stream.end.detail)
        if self._state.live is not stream:
            await maybe_await(self._scheduler.not_subscribed(self._driver, stream.end.detail))
            return
        self._launch_sender.leader_lost()
        for offer_id in self._state.lose():
            await maybe_await(self._scheduler.rescinded(self._driver, offer_id))
        await maybe_await(self._scheduler.disconnected(self._driver))

    async def _on_refused(self, message: str) -> None:
        await maybe_await(self._scheduler.error(self._driver, message))
        raise FrameworkRefused(message)


def _executor_address(message: Event.Failure | Event.Message) -> tuple[AgentId, ExecutorId]:
    return AgentId(message.agent_id.value), ExecutorId(message.executor_id.value)


class Inbox[ItemT]:
    def __init__(self, items_max: int) -> None:
        self._items_max = items_max
        self._items: deque[ItemT] = deque()
        self._own: deque[ItemT] = deque()
        self._changed = asyncio.Event()
        self._has_room = asyncio.Event()
        self._has_room.set()
        self._is_closed = False

    async def put(self, item: ItemT) -> None:
        """Add an event from the leader, waiting while the queue is full."""
        while len(self._items) >= self._items_max and not self._is_closed:
            self._has_room.clear()
            await self._has_room.wait()
        self._items.append(item)
        self._changed.set()

    def put_own(self, item: ItemT) -> None:
        """Add an event of the driver itself, ahead of the others and without a limit."""
        self._own.append(item)
        self._changed.set()

    async def take(self) -> ItemT | None:
        """Return the next event, or None after `close`, even if events remain."""
        while not self._is_closed:
            if self._own:
                return self._own.popleft()
            if self._items:
                self._has_room.set()
                return self._items.popleft()
            self._changed.clear()
            await self._changed.wait()
        return None

    def close(self) -> None:
        self._is_closed = True
        self._changed.set()
        self._has_room.set()
