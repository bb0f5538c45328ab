"""Base class of frameworks: a callback for each event of the leader."""

import logging
from collections.abc import Sequence
from typing import Final

from trimast.framework.callbacks import Done
from trimast.framework.driver import SchedulerDriver
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OfferId
from trimast.model.operation import OperationUpdate
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState

log = logging.getLogger(__name__)

NEVER_RAN: Final = frozenset({TaskState.DROPPED, TaskState.UNKNOWN})
"""Terminal states of tasks that never started and never will. It is safe to launch them again."""


class Scheduler:
    """The base class of schedulers. Override the callbacks that you need.

    Callbacks run one at a time, in event order, and may call any method of the driver. An exception
    in a callback propagates out of `SchedulerDriver.run`.
    """

    def subscribed(self, driver: SchedulerDriver, framework_id: FrameworkId) -> Done:
        """Called when the framework is registered. Offers follow."""
        return None

    def not_subscribed(self, driver: SchedulerDriver, reason: str) -> Done:
        """Called when no leader was found for some time, or it refused the subscription.

        The default implementation logs a warning. The driver retries.

        Args:
            reason: The reason, such as `RESOURCE_EXHAUSTED: m1 serves at most …`.
        """
        log.warning("not subscribed, trying again: %s", reason)
        return None

    def resubscribed(self, driver: SchedulerDriver) -> Done:
        """Called after a reconnect, possibly to another leader. Tasks have kept running."""
        return None

    def disconnected(self, driver: SchedulerDriver) -> Done:
        """Called when the connection is lost, after `rescinded`. The driver reconnects."""
        return None

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> Done:
        """Called with new offers, which are yours until you launch, decline, or see `rescinded`."""
        return None

    def rescinded(self, driver: SchedulerDriver, offer_id: OfferId) -> Done:
        """Called when an offer is withdrawn. A launch on it still succeeds if it fits."""
        return None

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> Done:
        """Called with a new state of a task. Each task has exactly one terminal update.

        `UNKNOWN` is also terminal: no master knows the task, because its launch was lost in a
        failover and could not be retried. You may launch it again, even with the same id.
        """
        return None

    def operation_update(self, driver: SchedulerDriver, update: OperationUpdate) -> Done:
        """Called with a new state of a `tracked` operation. Each has one terminal update.

        `UNKNOWN` and `DROPPED` are also terminal: the operation was lost in a failover and was not
        applied.
        """
        return None

    def agent_lost(self, driver: SchedulerDriver, agent_id: AgentId) -> Done:
        """Called when an agent was removed. Status updates for its tasks follow."""
        return None

    def executor_message(
        self, driver: SchedulerDriver, agent_id: AgentId, executor_id: ExecutorId, data: bytes
    ) -> Done:
        """Called with a message from an executor. Delivery is not guaranteed."""
        return None

    def executor_lost(
        self, driver: SchedulerDriver, agent_id: AgentId, executor_id: ExecutorId, status: int
    ) -> Done:
        """Called when an executor has exited. Status updates for its tasks follow.

        Args:
            status: Exit status as returned by wait(2); -1 if unknown.
        """
        return None

    def error(self, driver: SchedulerDriver, message: str) -> Done:
        """Called when the framework is rejected, before `run` raises `FrameworkRefused`."""
        return None
