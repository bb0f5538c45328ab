"""Makes it visible that an order could not be sent to an agent."""

import time
from typing import Final

from prometheus_client import CollectorRegistry, Counter

REPORTED_FOR_S: Final = 3_600.0


class UnsentOrders:
    """The orders that could not be encoded, other than launches, which fail their tasks."""

    def __init__(self, prometheus: CollectorRegistry) -> None:
        self._last = ""
        self._epoch = 0
        self._at_s = 0.0
        self._count = Counter(
            "trimast_master_orders_not_sent",
            "Orders that could not be encoded for an agent, which then does not work as it should.",
            registry=prometheus,
        )

    def record(self, epoch: int, description: str) -> None:
        self._count.inc()
        self._last = description
        self._epoch = epoch
        self._at_s = time.monotonic()

    def describe_last(self, epoch: int) -> str:
        """Describe a recent order of this epoch, or return "". A new epoch repeats orders."""
        if epoch != self._epoch or time.monotonic() - self._at_s > REPORTED_FOR_S:
            return ""
        return self._last
