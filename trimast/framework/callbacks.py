"""The callbacks of a scheduler, as its driver calls them."""

from collections.abc import Awaitable, Sequence
from typing import Any, Protocol

from trimast.model.framework import Offer
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OfferId
from trimast.model.operation import OperationUpdate
from trimast.model.status_update import StatusUpdate

Done = Awaitable[None] | None
"""The result of a callback, which may be a function or a coroutine function."""


async def maybe_await(result: Done) -> None:
    if result is not None:
        await result


class Callbacks(Protocol):
    """The callbacks that `Scheduler` documents.

    `Scheduler` imports the driver for its annotations, so the driver cannot import it. The type of
    `driver` is `SchedulerDriver`.
    """

    def subscribed(self, driver: Any, framework_id: FrameworkId) -> Done: ...
    def not_subscribed(self, driver: Any, reason: str) -> Done: ...
    def resubscribed(self, driver: Any) -> Done: ...
    def disconnected(self, driver: Any) -> Done: ...
    def offers(self, driver: Any, offers: Sequence[Offer]) -> Done: ...
    def rescinded(self, driver: Any, offer_id: OfferId) -> Done: ...
    def status_update(self, driver: Any, update: StatusUpdate) -> Done: ...
    def operation_update(self, driver: Any, update: OperationUpdate) -> Done: ...
    def agent_lost(self, driver: Any, agent_id: AgentId) -> Done: ...
    def executor_message(
        self, driver: Any, agent_id: AgentId, executor_id: ExecutorId, data: bytes
    ) -> Done: ...
    def executor_lost(
        self, driver: Any, agent_id: AgentId, executor_id: ExecutorId, status: int
    ) -> Done: ...
    def error(self, driver: Any, message: str) -> Done: ...
