"""The state of a subscription: its open stream, outstanding offers, and requests to retry."""

import asyncio
from collections.abc import Iterable, Sequence
from random import Random
from typing import Final

from trimast.framework import calls
from trimast.framework.known_tasks import KnownTasks
from trimast.framework.settings import DriverSettings
from trimast.framework.subscription import Subscription
from trimast.model.backoff import retry_delay_ms
from trimast.model.framework import Offer
from trimast.model.ids import FrameworkId, OfferId, TaskId
from trimast.model.task_lifecycle import TaskState
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call

CHECKED_TASKS_MAX: Final = 5_000
CHECK_ATTEMPTS: Final = 3


class SubscriptionState:
    """The state that a driver carries from one leader to the next.

    Attributes:
        live: The open stream, or None while there is no leader.
        offers: Outstanding offers of the open stream.
        is_suppressed: Whether offers are suppressed; sent to each new leader.
        asks_for_all: Whether a requested reconciliation of all tasks is still incomplete.
    """

    def __init__(
        self,
        framework_id: FrameworkId,
        tasks: KnownTasks,
        settings: DriverSettings,
        random: Random,
    ) -> None:
        self.framework_id = framework_id
        self.live: Subscription | None = None
        self.offers: dict[OfferId, Offer] = {}
        self.is_suppressed = False
        self.asks_for_all = False
        self._tasks = tasks
        self._settings = settings
        self._random = random
        self._kept: dict[bytes, Call] = {}
        self._reconcile_timer: asyncio.TimerHandle | None = None
        self._checks: dict[int, list[TaskId]] = {}
        self._checks_made = 0
        self._last_of_all = 0

    @property
    def is_subscribed(self) -> bool:
        return self.live is not None and self.live.end is None

    def send(self, call: Call) -> bool:
        """Send a call, or return False if there is no leader."""
        if self.live is None or self.live.end is not None:
            return False
        self.live.send(call)
        return True

    def send_or_keep(self, acknowledgement: Call) -> None:
        """Send or queue an acknowledgement. If it is lost, the leader resends the update."""
        is_sent = self.send(acknowledgement)
        if not is_sent and len(self._kept) < self._settings.calls_waiting_max:
            self._kept[acknowledgement.acknowledge.uuid] = acknowledgement

    def begin(self, stream: Subscription, framework_id: FrameworkId) -> None:
        """Repeat requests that the previous leader may have missed, and reconcile tasks."""
        self.framework_id = framework_id
        self.live = stream
        kept = self._kept
        self._kept = {}
        for call in kept.values():
            stream.send(call)
        for task_id, grace_ms in self._tasks.kills.items():
            stream.send(calls.kill(framework_id, task_id, grace_ms))
        if self.asks_for_all:
            self.reconcile_all()
        self._tasks.begin_reconciliation()
        self._checks.clear()
        self._check_states()
        self._reconcile_with_backoff(attempt=0)

    def lose(self) -> list[OfferId]:
        """Detach a lost stream, and return its offers, which are no longer valid."""
        if self._reconcile_timer is not None:
            self._reconcile_timer.cancel()
        lost = self.live
        self.live = None
        if lost:
            for call in lost.unsent:
                if call.type == Call.ACKNOWLEDGE:
                    self.send_or_keep(call)
        invalidated = list(self.offers)
        self.offers = {}
        return invalidated

    def reconcile(self, tasks: Sequence[TaskId]) -> None:
        """Request the states of these tasks, or of all tasks if none are given."""
        for call in calls.reconcile(self.framework_id, tasks):
            self.send(call)

    def reconcile_all(self) -> None:
        """Request the states of all tasks, followed by a check that marks the last response."""
        self.asks_for_all = True
        if self.live is not None and self.is_subscribed:
            self.reconcile([])
            self._checks_made += 1
            self._last_of_all = self._checks_made
            self.live.check(calls.check(self._checks_made, TaskState.RUNNING, []))

    def decline(self, offer_ids: Iterable[OfferId], refuse_ms: int) -> None:
        ids = list(offer_ids)
        if ids:
            self.send(calls.decline(self.framework_id, ids, refuse_ms))

    def confirmed(self, number: int) -> None:
        """Record that the leader has responded to a state check."""
        if number == self._last_of_all:
            self.asks_for_all = False
        self._tasks.confirmed(self._checks.pop(number, ()))

    def _check_states(self) -> None:
        """Send the last known states. The leader responds only for tasks that have changed.

        It also confirms an empty check, which proves that it has handled the preceding calls.
        """
        assert self.live is not None
        for state, task_ids in (
            self._tasks.unconfirmed_by_state() or {TaskState.RUNNING: []}
        ).items():
            for first in range(0, max(1, len(task_ids)), CHECKED_TASKS_MAX):
                self._checks_made += 1
                part = task_ids[first : first + CHECKED_TASKS_MAX]
                self._checks[self._checks_made] = part
                self.live.check(calls.check(self._checks_made, state, part))

    def _reconcile_with_backoff(self, attempt: int) -> None:
        """Reconcile, with backoff, the tasks that no state check covers.

        After CHECK_ATTEMPTS, also reconcile the tasks whose state check is still unconfirmed.
        """
        unanswered = self._tasks.unanswered()
        if not unanswered or not self.is_subscribed:
            return
        checked: set[TaskId] = set()
        if attempt < CHECK_ATTEMPTS:
            checked = {task_id for task_ids in self._checks.values() for task_id in task_ids}
        wanted = [task_id for task_id in unanswered if task_id not in checked]
        if wanted:
            self.reconcile(wanted)
        delay_ms = retry_delay_ms(
            attempt,
            self._random,
            first_ms=self._settings.reconcile_first_ms,
            max_ms=self._settings.reconcile_max_ms,
        )
        self._reconcile_timer = asyncio.get_running_loop().call_later(
            delay_ms / 1000, self._reconcile_with_backoff, attempt + 1
        )
