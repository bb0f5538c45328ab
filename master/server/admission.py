"""Admission control: the leader invites a bounded number of waiting agents at a time.

Agents wait at every master, at no cost but memory. An overloaded leader finishes the registrations
that it has begun before it begins others, so its goodput does not fall as the backlog grows.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from prometheus_client import CollectorRegistry, Gauge

REGISTERING_MAX: Final = 64
HELLO_WITHIN_S: Final = 0.25
"""An invited agent that is slower may be dead, so it no longer keeps others waiting."""
WELCOME_WITHIN_S: Final = 10.0
"""The same for an agent whose admission is being committed, or whose stream accepts no data."""


class Ticket:
    """The place of one stream in the queue.

    Attributes:
        invited: Done when it is this agent's turn.
    """

    __slots__ = ("invited", "timer")

    def __init__(self) -> None:
        self.invited: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.timer: asyncio.TimerHandle | None = None


class Admission:
    """The queue of the agents that wait at this master, in the order of their arrival.

    Args:
        is_leading: Returns whether this master leads. Call `advance` when that begins.
    """

    def __init__(self, is_leading: Callable[[], bool], prometheus: CollectorRegistry) -> None:
        self._is_leading = is_leading
        self._waiting: OrderedDict[Ticket, None] = OrderedDict()
        self._registering: set[Ticket] = set()
        Gauge(
            "trimast_master_agents_waiting",
            "Agents that wait at this master for an invitation. On a follower, that is every agent "
            "that is ready for a failover.",
            registry=prometheus,
        ).set_function(lambda: len(self._waiting))
        Gauge(
            "trimast_master_registration_backlog",
            "Agents that wait for this leader to register them; 0 on a follower.",
            registry=prometheus,
        ).set_function(lambda: self.backlog)

    @property
    def waiting(self) -> int:
        return len(self._waiting)

    @property
    def backlog(self) -> int:
        """The number of agents that this master keeps waiting although it leads."""
        if not self._is_leading():
            return 0
        return len(self._waiting)

    def enqueue(self) -> Ticket:
        """Return a ticket, which must be passed to `release`. It may be invited already."""
        ticket = Ticket()
        self._waiting[ticket] = None
        self.advance()
        return ticket

    def advance(self) -> None:
        """Invite as many agents as there is room for."""
        while self._waiting and len(self._registering) < REGISTERING_MAX and self._is_leading():
            ticket, _ = self._waiting.popitem(last=False)
            if not ticket.invited.done():  # Otherwise its stream is being cancelled.
                ticket.invited.set_result(None)
                self._registering.add(ticket)
                self.expect(ticket, WELCOME_WITHIN_S)

    def expect(self, ticket: Ticket, within_s: float) -> None:
        """Give an invited agent this long for its next step, before another takes its place."""
        if ticket.timer is not None:
            ticket.timer.cancel()
        if ticket in self._registering:
            ticket.timer = asyncio.get_running_loop().call_later(within_s, self.release, ticket)

    def release(self, ticket: Ticket) -> None:
        """Forget an agent that is registered or gone. This may be called repeatedly."""
        if ticket.timer is not None:
            ticket.timer.cancel()
            ticket.timer = None
        self._waiting.pop(ticket, None)
        self._registering.discard(ticket)
        self.advance()
