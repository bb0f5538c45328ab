"""Measures how long each phase of a failover takes."""

from typing import Final

from prometheus_client import CollectorRegistry, Histogram

from master.leader.effects import ConfirmSubscription, LeaderEffect, SendOffers, SendOrder
from trimast.edge.clock import monotonic_ms
from trimast.model.agent_link import Welcome
from trimast.model.ids import AgentId

_BUCKETS_S: Final = (0.001, 0.005, 0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)


class FailoverMetrics:
    """The durations of the failover phases, which a new leader measures once each.

    Phases:
        leaderless: From the previous leader's last message until the new leader serves clients.
        leading: From the election until the new leader serves clients.
        agents_back: From the election until all previously active agents are connected.
        first_offer: From the first framework subscription until the first offer. There are no
            offers without frameworks, so measuring from the election would include idle time.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        self._phases = Histogram(
            "trimast_master_failover_phase_seconds",
            "Duration of the phases of a failover, measured by the new leader.",
            ["phase"],
            buckets=_BUCKETS_S,
            registry=registry,
        )
        for phase in ("leaderless", "leading", "agents_back", "first_offer"):
            self._phases.labels(phase)
        self._elected_ms = 0
        self._subscribed_ms: int | None = None
        self._awaits_offer = False
        self._missing_agents: set[AgentId] = set()

    def leadership_began(
        self, *, leaderless_since_ms: int | None, elected_ms: int, agents: set[AgentId]
    ) -> None:
        """Start measuring a failover.

        Args:
            leaderless_since_ms: The time of the last contact with the previous leader, or None if
                there was no leader.
            agents: The agents that were active under the previous leader.
        """
        self._elected_ms = elected_ms
        self._subscribed_ms = None
        self._awaits_offer = True
        self._missing_agents = agents
        self._observe("leading", since_ms=elected_ms)
        if leaderless_since_ms is not None:
            self._observe("leaderless", since_ms=leaderless_since_ms)

    def leadership_ended(self) -> None:
        self._missing_agents = set()

    def performed(self, effect: LeaderEffect) -> None:
        match effect:
            case SendOrder(order=Welcome(agent_id)) if agent_id in self._missing_agents:
                self._missing_agents.remove(agent_id)
                if not self._missing_agents:
                    self._observe("agents_back", since_ms=self._elected_ms)
            case ConfirmSubscription() if self._subscribed_ms is None:
                self._subscribed_ms = monotonic_ms()
            case SendOffers() if self._awaits_offer:
                self._awaits_offer = False
                if self._subscribed_ms is not None:
                    self._observe("first_offer", since_ms=self._subscribed_ms)
            case _:
                pass

    def _observe(self, phase: str, *, since_ms: int) -> None:
        self._phases.labels(phase).observe((monotonic_ms() - since_ms) / 1000)
