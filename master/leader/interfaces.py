"""Narrow interfaces to the leader's state, for functions that need only some of it.

`LeaderState` satisfies them all, and documents their members. A caller passes the state itself, so
an interface costs nothing at run time, and mypy rejects any access beyond it.
"""

from collections.abc import Iterable
from typing import Protocol

from trimast.master.leader.allocator.ledger import OfferLedger
from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.presence import FrameworkPresence
from trimast.master.registry.clock import ClusterMs, WallMs
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId


class Clocks(Protocol):
    """Converts the time of an event to the times in the registry's records."""

    def clock_ms(self, now_ms: int) -> ClusterMs: ...

    def wall_ms(self, now_ms: int) -> WallMs: ...


class Proposer(Clocks, Protocol):
    """Stamps commands for the log. A function without it cannot call `propose`."""

    registry: RegistryState

    @property
    def epoch(self) -> int: ...


class Timers(Protocol):
    """Schedules work for a later event loop iteration."""

    def offer_soon(self, agent_ids: Iterable[AgentId], now_ms: int) -> None: ...

    def schedule_by(self, periodic_task: PeriodicTask, due_ms: int, now_ms: int) -> None: ...

    def reschedule(self, periodic_task: PeriodicTask, now_ms: int, *, is_more: bool) -> None: ...


class AgentResources(Protocol):
    """The records, resources and connections of the agents."""

    registry: RegistryState
    ledger: OfferLedger
    agents: AgentTracker


class OfferContext(Timers, Protocol):
    """The parts that take offers back from frameworks."""

    ledger: OfferLedger
    frameworks: FrameworkPresence
