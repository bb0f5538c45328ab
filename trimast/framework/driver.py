"""Keeps a framework subscribed to the leading master, and translates calls and events."""

import asyncio
import contextlib
import random as random_module
import re
import secrets
from collections.abc import Awaitable, Iterable, Sequence
from contextlib import aclosing
from types import TracebackType
from typing import Final, Self

from msgspec.structs import replace

from trimast.framework import calls
from trimast.framework.callbacks import Callbacks
from trimast.framework.delivery import (
    Delivery,
    EventReceived,
    Inbox,
    LeaderMissing,
    Notice,
    StreamClosed,
)
from trimast.framework.failover import LeaderCrashDetector, search_leader, tear_down
from trimast.framework.known_operations import KnownOperations
from trimast.framework.known_tasks import KnownTasks
from trimast.framework.launch import Launch
from trimast.framework.launch_queue import LaunchSender
from trimast.framework.settings import DriverSettings, framework_info
from trimast.framework.subscription import Subscription
from trimast.framework.subscription_state import SubscriptionState
from trimast.model.backoff import retry_delay_ms
from trimast.model.framework import REFUSE_DEFAULT_MS, FrameworkInfo, Offer
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OperationId, TaskId
from trimast.model.operation import Operation, OperationUpdate
from trimast.model.status_update import StatusUpdate
from trimast.model.task import ExecutorInfo, ExecutorKind, TaskInfo
from trimast.net.grpc.failover import next_leader
from trimast.net.grpc.leader_finder import LeaderAddress, LeaderFinder
from trimast.process.clock import monotonic_ms

RECONNECT_FIRST_MS: Final = 20
RECONNECT_MAX_MS: Final = 2_000
CLOSING_TIMEOUT_S: Final = 1.0


class SchedulerDriver:
    """Runs one framework. Await `run`, or use `async with`, which tears it down on exit.

    Calls never block, even while there is no leader. Launches, kills and acknowledgements are
    retried with each new leader until they take effect. Offers of a previous leader are
    `rescinded`, but can still be used by `launch`.

    Args:
        scheduler: An instance of your subclass of `Scheduler`.
        framework: A FrameworkInfo, or just a name, which gets a failover timeout of ten minutes.
        masters: gRPC addresses (`host:port`) of any masters, as a list or a comma-separated string.
        framework_id: Takes over the framework of another process, with its tasks.
        acknowledge: False if you call `acknowledge` yourself for each update that has a uuid.
        random: The source of retry jitter.
    """

    def __init__(
        self,
        scheduler: Callbacks,
        framework: FrameworkInfo | str,
        masters: str | Iterable[str],
        *,
        framework_id: str | None = None,
        acknowledge: bool = True,
        settings: DriverSettings | None = None,
        random: random_module.Random | None = None,
    ) -> None:
        self._info = framework_info(framework)
        self._settings = settings or DriverSettings()
        self._random = random or random_module.Random()
        self._addresses = _addresses(masters)
        self._tasks = KnownTasks(
            self._settings.updates_remembered_max, self._settings.launches_kept_max
        )
        self._operations = KnownOperations(self._settings.updates_remembered_max)
        self._inbox: Inbox[Notice] = Inbox(self._settings.events_waiting_max)
        # The driver chooses the id, so that a retried subscription does not create a second
        # framework if the first response was lost.
        self._state = SubscriptionState(
            FrameworkId(framework_id or _new_id(self._info.name)),
            self._tasks,
            self._settings,
            self._random,
        )
        self._state.asks_for_all = framework_id is not None
        self._launch_sender = LaunchSender(
            framework=self._info,
            state=self._state,
            tasks=self._tasks,
            operations=self._operations,
            settings=self._settings,
            report=self._inbox.put_own,
        )
        self._delivery = Delivery(
            driver=self,
            scheduler=scheduler,
            state=self._state,
            tasks=self._tasks,
            operations=self._operations,
            launch_sender=self._launch_sender,
            acknowledges=acknowledge,
        )
        self._streams = 0
        self._crash_detector = LeaderCrashDetector()
        self._stop_requested = asyncio.Event()
        self._keeps_tasks = False
        self._group: asyncio.TaskGroup | None = None
        self._running: asyncio.Task[None] | None = None

    @property
    def framework_id(self) -> FrameworkId:
        return self._state.framework_id

    @property
    def is_subscribed(self) -> bool:
        """Whether there is an open stream to a leader."""
        return self._state.is_subscribed

    @property
    def open_tasks(self) -> tuple[TaskId, ...]:
        """Ids of launched tasks without a terminal update."""
        return self._tasks.open_ids

    def launch(
        self,
        offers: Offer | Sequence[Offer],
        tasks: Iterable[TaskInfo],
        *,
        refuse_ms: int = REFUSE_DEFAULT_MS,
        group: str | ExecutorInfo | None = None,
        operations: Iterable[Operation] = (),
    ) -> None:
        """Launch `tasks` on offers of one agent, and decline the unused resources.

        The tasks run if the agent has capacity, even if an offer has expired, was rescinded, or
        came from a previous leader. The launch waits up to `DriverSettings.launch_wait_ms` for a
        leader, and is resent if the leader fails before committing it. Tasks that do not fit get a
        DROPPED status update with the reason.

        Args:
            tasks: A task that names no agent gets the agent of the offers.
            refuse_ms: How long the declined resources are not offered again.
            group: A name launches the tasks atomically, and kills all when one fails; they share
                the directory `group` in their sandboxes. A custom executor receives all tasks at
                once.
            operations: Applied before the launch; see `reserve` and `create_volume`. Invalid
                operations are skipped. Results appear in the next offers, and `tracked` operations
                also get updates. Operations are never applied twice, so if a failover loses such a
                launch, its tasks become UNKNOWN.

        Raises:
            ValueError: There is no offer, the offers are from several agents, or a string is not
                valid UTF-8.
        """
        if isinstance(offers, Offer):
            offers = (offers,)
        offers = tuple(offers)
        agents = {offer.agent_id for offer in offers}
        if len(agents) != 1:
            raise ValueError(
                f"a launch needs offers from exactly one agent, not from {len(agents)}"
            )
        [agent_id] = agents
        placed = (_with_default_agent(task, agent_id) for task in tasks)
        if isinstance(group, str):
            group = ExecutorInfo(ExecutorId(group), ExecutorKind.DEFAULT)
        offer_ids = tuple(dict.fromkeys(offer.offer_id for offer in offers))
        self._launch_sender.launch(
            Launch(
                offer_ids=offer_ids,
                agent_id=agent_id,
                tasks=tuple(placed),
                refuse_ms=refuse_ms,
                group=group,
                operations=tuple(operations),
            )
        )

    def decline(
        self, offers: Offer | Iterable[Offer], *, refuse_ms: int = REFUSE_DEFAULT_MS
    ) -> None:
        """Decline offers. The same resources are not offered again for `refuse_ms`."""
        if isinstance(offers, Offer):
            offers = (offers,)
        held = [o.offer_id for o in offers if self._state.offers.pop(o.offer_id, None)]
        self._state.decline(held, refuse_ms)

    def revive(self) -> None:
        """Request offers again, including resources that were declined."""
        self._state.is_suppressed = False
        self._state.send(calls.revive(self.framework_id))

    def suppress(self) -> None:
        """Stop receiving offers, even from later leaders, until `revive` is called."""
        self._state.is_suppressed = True
        self._state.send(calls.suppress(self.framework_id))

    def kill(self, task_id: str, *, grace_ms: int | None = None) -> None:
        """Kill a task. The kill is retried with each new leader until the task terminates."""
        encoded = calls.kill(self.framework_id, TaskId(task_id), grace_ms)
        self._tasks.kill(TaskId(task_id), grace_ms)
        self._state.send(encoded)

    def send_message(self, agent_id: AgentId, executor_id: str, data: bytes) -> None:
        """Send a message to an executor. Delivery is not guaranteed."""
        encoded = calls.message(self.framework_id, agent_id, ExecutorId(executor_id), data)
        self._state.send(encoded)

    def shutdown_executor(self, agent_id: AgentId, executor_id: str) -> None:
        """Shut down an executor and all its tasks. A lost request is not retried."""
        encoded = calls.shutdown(self.framework_id, agent_id, ExecutorId(executor_id))
        self._state.send(encoded)

    def reconcile(self, task_ids: Iterable[str] = ()) -> None:
        """Request status updates for these tasks, or for all tasks if none are given.

        The driver does this automatically after each reconnect.
        """
        wanted = [TaskId(calls.require_utf8(task_id)) for task_id in task_ids]
        self._tasks.record_query(wanted)
        if not wanted:
            self._state.reconcile_all()
        elif self.is_subscribed:
            self._state.reconcile(wanted)

    def reconcile_operations(self, operation_ids: Iterable[str] = ()) -> None:
        """Request updates for these operations, or for all unacknowledged ones if none are given.

        The driver does this automatically after each reconnect, for operations that it started.
        """
        wanted = [OperationId(calls.require_utf8(operation_id)) for operation_id in operation_ids]
        self._operations.record_query(wanted)
        if not wanted:
            self._operations.record_query_for_all()
        for call in calls.reconcile_operations(self.framework_id, wanted):
            self._state.send(call)

    def acknowledge_operation(self, update: OperationUpdate) -> None:
        """Acknowledge an operation update. Only needed with `acknowledge=False`."""
        if update.uuid:
            self._operations.acknowledged(update.uuid)
            self._state.send(calls.acknowledge_operation(self.framework_id, update))

    def acknowledge(self, update: StatusUpdate) -> None:
        """Acknowledge `update`. Only needed with `acknowledge=False`."""
        if update.uuid:
            self._tasks.acknowledged(update.uuid)
            self._state.send_or_keep(calls.acknowledge(self.framework_id, update))

    def stop(self, *, failover: bool = False) -> None:
        """Make `run` return after the current callback.

        Args:
            failover: Keep the tasks running, so that another process can take over the framework
                within its failover timeout. Launches that wait for a leader are lost. Otherwise the
                framework and its tasks are removed.
        """
        self._keeps_tasks = failover
        self._stop_requested.set()
        self._inbox.close()

    async def stopped(self) -> None:
        """Wait until `stop` is called."""
        await self._stop_requested.wait()

    async def run(self) -> None:
        """Run the framework until `stop` is called.

        Raises:
            FrameworkRefused: The leader rejects this framework permanently.
            NoLeader: No leader was found within `DriverSettings.leader_timeout_ms`, or in time to
                receive the teardown.
            NoResponse: No leader responded to the teardown.
        """
        assert not self._streams, "a driver can run only once"
        finder = LeaderFinder(self._addresses, random=self._random)
        try:
            async with asyncio.TaskGroup() as group:
                following = group.create_task(self._stay_subscribed(finder))
                while (notice := await self._inbox.take()) is not None:
                    await self._delivery.deliver(notice)
                await self._unsubscribe(finder)
                following.cancel()
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None
        finally:
            self._launch_sender.close()
            self._state.lose()
            await finder.close()

    async def __aenter__(self) -> Self:
        self._group = asyncio.TaskGroup()
        await self._group.__aenter__()
        self._running = self._group.create_task(self.run())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Tear down the framework, unless `stop(failover=True)` was called."""
        assert self._group is not None
        assert self._running is not None
        if not self._stop_requested.is_set():
            self.stop()
        # Wait even after a cancellation such as Ctrl-C, so that no task is left running.
        await asyncio.wait([self._running])
        has_body_failed = isinstance(error, Exception)
        try:
            if has_body_failed:
                # The task group would wrap the caller's exception in an ExceptionGroup.
                await self._group.__aexit__(None, None, None)
            else:
                await self._group.__aexit__(kind, error, traceback)
        except BaseExceptionGroup as failures:
            if not has_body_failed:
                raise failures.exceptions[0] from None

    async def _stay_subscribed(self, finder: LeaderFinder) -> None:
        """Subscribe to each successive leader."""
        failures = epoch_min = 0
        lost_ms = monotonic_ms()
        while not self._stop_requested.is_set():
            leader = await search_leader(
                finder, self._settings, lost_ms, epoch_min, self._leader_missing
            )
            if await self._follow(finder, leader):
                failures = 0
                lost_ms = monotonic_ms()
                epoch_min = max(epoch_min, leader.epoch)
            else:
                failures += 1
            delay_ms = retry_delay_ms(
                max(failures, self._crash_detector.count),
                self._random,
                first_ms=RECONNECT_FIRST_MS,
                max_ms=RECONNECT_MAX_MS,
            )
            await asyncio.sleep(delay_ms / 1000)

    def _leader_missing(self, reason: str) -> None:
        self._inbox.put_own(LeaderMissing(reason))

    async def _follow(self, finder: LeaderFinder, leader: LeaderAddress) -> bool:
        """Serve one stream until it closes. Return False if no event was received."""
        self._streams += 1
        subscribe = calls.subscribe(
            self.framework_id, self._info, suppressed=self._state.is_suppressed
        )
        channel = finder.channel(leader.grpc)
        stream = Subscription(self._streams, channel, subscribe, self._settings)
        watching: asyncio.Task[None] | None = None
        async with asyncio.TaskGroup() as group, aclosing(stream.events()) as events:
            async for event in events:
                if watching is None:
                    leaving = _leave_for_next_leader(stream, finder, leader)
                    watching = group.create_task(leaving)
                await self._inbox.put(EventReceived(stream, event))
            if watching is not None:
                watching.cancel()
        self._crash_detector.record(leader, stream)
        await self._inbox.put(StreamClosed(stream))
        return watching is not None

    async def _unsubscribe(self, finder: LeaderFinder) -> None:
        stream = self._state.live
        if self._keeps_tasks:
            if stream is not None:
                await _wait_briefly(stream.all_sent())
            return
        if not self._streams:
            return  # It never subscribed, so there is nothing to tear down.
        if stream is not None and self._state.send(calls.teardown(self.framework_id)):
            await _wait_briefly(stream.ended())
            if stream.end is not None and stream.end.closed:
                return
        await tear_down(finder, self.framework_id, self._settings.teardown_timeout_ms)


async def _leave_for_next_leader(
    stream: Subscription, finder: LeaderFinder, leader: LeaderAddress
) -> None:
    successor = await next_leader(finder, stream.heartbeats, leader)
    stream.close(f"{successor.master_id} is now the leader")


async def _wait_briefly(waiting: Awaitable[object]) -> None:
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(waiting, CLOSING_TIMEOUT_S)


def _with_default_agent(task: TaskInfo, agent_id: AgentId) -> TaskInfo:
    if task.agent_id:
        return task
    return replace(task, agent_id=agent_id)


def _addresses(masters: str | Iterable[str]) -> list[str]:
    if isinstance(masters, str):
        masters = masters.split(",")
    addresses = [address.strip() for address in masters if address.strip()]
    if not addresses:
        raise ValueError("name at least one master, like 127.0.0.1:5052")
    return addresses


def _new_id(name: str) -> str:
    readable = re.sub(r"[^A-Za-z0-9._-]+", "-", name).strip("-.")[:40] or "framework"
    return f"{readable}-{secrets.token_hex(4)}"
