"""Tracks reports that were sent to frameworks and are not acknowledged yet."""

from itertools import islice
from typing import Final, NamedTuple

from msgspec import Struct, field

RETRIES_PER_BATCH: Final = 200


class Delivery[Key](NamedTuple):
    """The status update of a task or an operation that awaits acknowledgement.

    Attributes:
        attempts: The number of times that it was sent.
        retry_at_ms: The time of the next attempt.
    """

    key: Key
    uuid: bytes
    attempts: int
    retry_at_ms: int


class Deliveries[Key](Struct):
    """The unacknowledged updates, in one queue per attempt count.

    All updates in a queue have the same delay, so the first one is always due first.
    """

    _queues: dict[int, dict[bytes, Delivery[Key]]] = field(default_factory=dict)

    def __contains__(self, uuid: bytes) -> bool:
        return any(uuid in queue for queue in self._queues.values())

    def __len__(self) -> int:
        return sum(len(queue) for queue in self._queues.values())

    def add(self, delivery: Delivery[Key]) -> None:
        self.remove(delivery.uuid)
        self._queues.setdefault(delivery.attempts, {})[delivery.uuid] = delivery

    def remove(self, uuid: bytes) -> None:
        for attempts, queue in self._queues.items():
            if queue.pop(uuid, None) is not None:
                if not queue:
                    del self._queues[attempts]
                return

    def take_due(self, now_ms: int, limit: int) -> list[Delivery[Key]]:
        """Remove and return up to `limit` deliveries that are due."""
        due: list[Delivery[Key]] = []
        for queue in self._queues.values():
            for delivery in islice(queue.values(), limit - len(due)):
                if delivery.retry_at_ms > now_ms:
                    break
                due.append(delivery)
        for delivery in due:
            self.remove(delivery.uuid)
        return due
