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

from trimast.edge.clock import monotonic_ms
from trimast.edge.leader_finder import LeaderAddress, LeaderFinder
from trimast.edge.next_leader import next_leader
from trimast.framework import calls
from trimast.framework.callbacks import Callbacks
from trimast.framework.delivery import Delivery, EventCame, LeaderMissing, Notice, StreamBroke
from trimast.framework.driver_settings import DriverSettings, framework_info
from trimast.framework.ended_leaders import EndedLeaders
from trimast.framework.inbox import Inbox
from trimast.framework.known_operations import KnownOperations
from trimast.framework.known_tasks import KnownTasks
from trimast.framework.launch import Launch
from trimast.framework.launching import Launching
from trimast.framework.leader_search import search_leader
from trimast.framework.subscription import Subscription
from trimast.framework.subscription_state import SubscriptionState
from trimast.framework.teardown import tear_down
from trimast.model.backoff import retry_delay_ms
from trimast.model.executor import ExecutorInfo, ExecutorKind
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OperationId, TaskId
from trimast.model.offer import REFUSE_DEFAULT_MS, Offer
from trimast.model.operation import Operation
from trimast.model.operation_update import OperationUpdate
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo

RECONNECT_FIRST_MS: Final = 20
RECONNECT_MOST_MS: Final = 2_000
CLOSING_TIMEOUT_S: Final = 1.0


class SchedulerDriver:
    """Runs one framework. Use it with `async with`, which ends the framework, or await `run`.

    Calls return at once, also while no master leads. Launches, kills and acknowledgements are
    repeated to each new leader until they have taken effect. Offers of an earlier leader are
    `rescinded`, and can still be used by `launch`.

    Args:
        scheduler: an instance of your subclass of `Scheduler`.
        framework: its description; a name alone gets a failover timeout of ten minutes.
        masters: gRPC addresses, `host:port`, of any masters: a list, or a string with commas.
        framework_id: takes over the framework of another process, with its tasks.
        acknowledge: False if you call `acknowledge` for each update with a uuid yourself.
        random: randomises the delays of retries.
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
        # The driver chooses the id, so that a repeated subscription does not create a second
        # framework if the first answer was lost.
        self._state = SubscriptionState(
            FrameworkId(framework_id or _new_id(self._info.name)),
            self._tasks,
            self._settings,
            self._random,
        )
        self._state.asks_for_all = framework_id is not None
        self._launching = Launching(
            self._info,
            self._state,
            self._tasks,
            self._operations,
            self._settings,
            self._inbox.put_own,
        )
        self._delivery = Delivery(
            self,
            scheduler,
            self._state,
            self._tasks,
            self._operations,
            self._launching,
            acknowledges=acknowledge,
        )
        self._streams = 0
        self._ended_leaders = EndedLeaders()
        self._stop_asked = asyncio.Event()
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
        """Launch `tasks` on offers of one agent. Resources that they do not use are declined.

        They run if the agent has room, also if an offer has expired, was rescinded, or came from an
        earlier leader. The launch waits up to `DriverSettings.launch_wait_ms` for a leader, and is
        sent again if that fails before it is committed. Tasks without room end as DROPPED, by a
        status update with the reason.

        Args:
            tasks: get the offers' agent if they name none.
            refuse_ms: for how long the declined resources are not offered again.
            group: a name launches all tasks or none, and kills the others when one fails; they
                share a directory, `group` in their sandboxes. Or an executor of the framework,
                which receives all tasks at once.
            operations: applied before the launch, see `reserve` and `create_volume`. Invalid ones
                are skipped. Results show in the next offers; `tracked` ones also get updates. If a
                failover loses the launch, its tasks end as UNKNOWN, since nothing is applied twice.

        Raises:
            ValueError: no offer, offers of several agents, or a text that is not valid UTF-8.
        """
        offers = (offers,) if isinstance(offers, Offer) else tuple(offers)
        agents = {offer.agent_id for offer in offers}
        if len(agents) != 1:
            raise ValueError(f"launch on one or more offers of one agent, not of {len(agents)}")
        [agent_id] = agents
        placed = (task if task.agent_id else replace(task, agent_id=agent_id) for task in tasks)
        if isinstance(group, str):
            group = ExecutorInfo(ExecutorId(group), ExecutorKind.DEFAULT)
        offer_ids = tuple(dict.fromkeys(offer.offer_id for offer in offers))
        self._launching.launch(
            Launch(offer_ids, agent_id, tuple(placed), refuse_ms, group, tuple(operations))
        )

    def decline(
        self, offers: Offer | Iterable[Offer], *, refuse_ms: int = REFUSE_DEFAULT_MS
    ) -> None:
        """Decline offers. The same resources are not offered again for `refuse_ms`."""
        offers = (offers,) if isinstance(offers, Offer) else offers
        held = [o.offer_id for o in offers if self._state.offers.pop(o.offer_id, None)]
        self._state.give_back(held, refuse_ms)

    def revive(self) -> None:
        """Request offers again, including resources that were declined."""
        self._state.is_suppressed = False
        self._state.send(calls.revive(self.framework_id))

    def suppress(self) -> None:
        """Receive no more offers until `revive`, also from later leaders."""
        self._state.is_suppressed = True
        self._state.send(calls.suppress(self.framework_id))

    def kill(self, task_id: str, *, grace_ms: int | None = None) -> None:
        """Kill a task. Repeated to each new leader until the task has ended."""
        called = calls.kill(self.framework_id, TaskId(task_id), grace_ms)
        self._tasks.kill(TaskId(task_id), grace_ms)
        self._state.send(called)

    def send_message(self, agent_id: AgentId, executor_id: str, data: bytes) -> None:
        """Send a message to an executor. Delivery is not guaranteed."""
        called = calls.message(self.framework_id, agent_id, ExecutorId(executor_id), data)
        self._state.send(called)

    def shut_executor_down(self, agent_id: AgentId, executor_id: str) -> None:
        """Shut down an executor with all its tasks. Not repeated if the request is lost."""
        called = calls.shutdown(self.framework_id, agent_id, ExecutorId(executor_id))
        self._state.send(called)

    def reconcile(self, task_ids: Iterable[str] = ()) -> None:
        """Request status updates of these tasks; without arguments, of all tasks.

        The driver does this by itself after each reconnect.
        """
        wanted = [TaskId(calls.checked(task_id)) for task_id in task_ids]
        self._tasks.asked_for(wanted)
        if not wanted:
            self._state.ask_for_all()
        elif self.is_subscribed:
            self._state.ask(wanted)

    def reconcile_operations(self, operation_ids: Iterable[str] = ()) -> None:
        """Request updates of these operations; without arguments, of all unacknowledged ones.

        The driver does this by itself after each reconnect, for operations that it started.
        """
        wanted = [OperationId(calls.checked(operation_id)) for operation_id in operation_ids]
        self._operations.asked_for(wanted)
        if not wanted:
            self._operations.asked_for_all()
        for call in calls.reconcile_operations(self.framework_id, wanted):
            self._state.send(call)

    def acknowledge_operation(self, update: OperationUpdate) -> None:
        """Like `acknowledge`, for an operation."""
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
            failover: keep the tasks running, so that another process can take over the framework
                within its failover timeout. Launches that wait for a leader are lost. Otherwise the
                framework and its tasks are removed.
        """
        self._keeps_tasks = failover
        self._stop_asked.set()
        self._inbox.close()

    async def stopped(self) -> None:
        """Wait until `stop` is called."""
        await self._stop_asked.wait()

    async def run(self) -> None:
        """Run the framework until `stop` is called.

        Raises:
            FrameworkRefused: the leader rejects this framework permanently.
            NoLeader: no master led within `DriverSettings.leader_timeout_ms`, or long enough to
                receive the teardown.
            Unanswered: no leader has answered the teardown.
        """
        assert not self._streams, "a driver runs once"
        finder = LeaderFinder(self._addresses, random=self._random)
        try:
            async with asyncio.TaskGroup() as group:
                following = group.create_task(self._stay_subscribed(finder))
                while (notice := await self._inbox.take()) is not None:
                    await self._delivery.deliver(notice)
                await self._say_goodbye(finder)
                following.cancel()
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None
        finally:
            self._launching.close()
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
        if not self._stop_asked.is_set():
            self.stop()
        # Also after a cancellation, as by Ctrl-C: no task should keep running.
        await asyncio.wait([self._running])
        is_own = isinstance(error, Exception)
        try:
            await self._group.__aexit__(*((None,) * 3 if is_own else (kind, error, traceback)))
        except BaseExceptionGroup as failures:
            if not is_own:
                raise failures.exceptions[0] from None

    async def _stay_subscribed(self, finder: LeaderFinder) -> None:
        """Subscribe to one leader after the other."""
        failures = epoch_min = 0
        lost_ms = monotonic_ms()
        while not self._stop_asked.is_set():
            leader = await search_leader(
                finder, self._settings, lost_ms, epoch_min, self._leader_missing
            )
            if await self._follow(finder, leader):
                failures, lost_ms = 0, monotonic_ms()
                epoch_min = max(epoch_min, leader.epoch)
            else:
                failures += 1
            delay_ms = retry_delay_ms(
                max(failures, self._ended_leaders.count),
                self._random,
                first_ms=RECONNECT_FIRST_MS,
                most_ms=RECONNECT_MOST_MS,
            )
            await asyncio.sleep(delay_ms / 1000)

    def _leader_missing(self, why: str) -> None:
        self._inbox.put_own(LeaderMissing(why))

    async def _follow(self, finder: LeaderFinder, leader: LeaderAddress) -> bool:
        """Serve one stream until it ends. Returns False if no event was received."""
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
                await self._inbox.put(EventCame(stream, event))
            if watching is not None:
                watching.cancel()
        self._ended_leaders.judge(leader, stream)
        await self._inbox.put(StreamBroke(stream))
        return watching is not None

    async def _say_goodbye(self, finder: LeaderFinder) -> None:
        stream = self._state.live
        if self._keeps_tasks:
            if stream is not None:
                await _at_most(stream.all_sent())
            return
        if not self._streams:
            return  # It never subscribed, so there is nothing to tear down.
        if stream is not None and self._state.send(calls.teardown(self.framework_id)):
            await _at_most(stream.ended())
            if stream.end is not None and stream.end.closed:
                return
        await tear_down(finder, self.framework_id, self._settings.teardown_timeout_ms)


async def _leave_for_next_leader(
    stream: Subscription, finder: LeaderFinder, leader: LeaderAddress
) -> None:
    later = await next_leader(finder, stream.heartbeats, leader)
    stream.close(f"{later.master_id} leads by now")


async def _at_most(waiting: Awaitable[object]) -> None:
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(waiting, CLOSING_TIMEOUT_S)


def _addresses(masters: str | Iterable[str]) -> list[str]:
    parts = masters.split(",") if isinstance(masters, str) else masters
    addresses = [part.strip() for part in parts if part.strip()]
    if not addresses:
        raise ValueError("name at least one master, like 127.0.0.1:5052")
    return addresses


def _new_id(name: str) -> str:
    readable = re.sub(r"[^A-Za-z0-9._-]+", "-", name).strip("-.")[:40] or "framework"
    return f"{readable}-{secrets.token_hex(4)}"
