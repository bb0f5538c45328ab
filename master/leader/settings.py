"""The settings of a leader. Timeouts and intervals are milliseconds of a monotonic clock."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from trimast.model.backoff import exponential_delay_ms
from trimast.model.jobs.leases import LEASE_MS
from trimast.model.policy import ClusterPolicy

PONG_TIMEOUT_MS: Final = 4_000

FIXED_PER_EPOCH: Final = (
    *("job_order", "place_jobs", "share_half_life_ms"),
    *("agent_ping_ms", "agent_timeout_ms", "heartbeat_ms"),
)
"""The settings from which a leader builds its queues and deadlines, or which it has told its
clients. A change of them begins a new epoch. All others are read at each use, and may be replaced.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderSettings(ClusterPolicy):
    """The policy that a leader obeys, with the values that no operator sets.

    Attributes:
        offer_interval_ms: The interval between two rounds of offers.
        report_retry_first_ms, report_retry_max_ms: The initial and maximum delay before an
            unacknowledged status update is resent.
        token_key: Returns the key from which the join tokens of pools are derived, or b"" for no
            tokens. The result changes only with the registry.
        is_local: Whether the cluster is on one machine, as that of `trimast up` is.
    """

    offer_interval_ms: int = 20
    report_retry_first_ms: int = 10_000
    report_retry_max_ms: int = 600_000
    lease_ms: int = LEASE_MS
    is_local: bool = False
    token_key: Callable[[], bytes] = field(default=bytes, repr=False)

    def pong_timeout_ms(self, agents: int) -> int:
        """Return how long a ping may stay unanswered before the leader closes the link."""
        return min(self.agent_timeout_ms, max(PONG_TIMEOUT_MS, self.agent_ping_ms) + 2 * agents)

    def report_retry_ms(self, attempt: int) -> int:
        """Return the delay before an unacknowledged update is resent. The first attempt is 0."""
        return exponential_delay_ms(
            attempt, first_ms=self.report_retry_first_ms, max_ms=self.report_retry_max_ms
        )

    @property
    def tick_ms(self) -> int:
        """The interval of the periodic checks, and thus the precision of these timeouts."""
        return max(20, min(1_000, self.agent_timeout_ms // 4, self.agent_ping_ms // 2))
