"""Admission control: the leader invites a bounded number of waiting agents at a time.

Agents wait at every master, at no cost but memory. An overloaded leader finishes the registrations
that it has begun before it begins others, so its goodput does not fall as the backlog grows.

The wait for an invitation has no timeout, so overload repeats no work.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from prometheus_client import CollectorRegistry, Gauge

from trimast.master.leader.events import AgentsStandingBy
from trimast.master.metrics.leader_gauge import LeaderGauge
from trimast.model.agent_link import Hello, LinkId

REGISTERING_MAX: Final = 64
HELLO_WITHIN_S: Final = 0.25
"""An invited agent that is slower may be dead, so it no longer keeps others waiting."""
WELCOME_WITHIN_S: Final = 10.0
"""The same for an agent whose admission is being committed, or whose stream accepts no data."""
PRESENTED_MAX: Final = 100
"""The most agents in standby to present to the leader in one event loop iteration."""


class Ticket:
    """The place of one stream in the queue.

    Attributes:
        invited: Done when it is this agent's turn.
        hello: How the agent has described itself while it waits, or None.
    """

    __slots__ = ("hello", "invited", "link_id", "timer")

    def __init__(self, link_id: LinkId) -> None:
        self.link_id = link_id
        self.hello: Hello | None = None
        self.invited: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.timer: asyncio.TimerHandle | None = None


_Queue = OrderedDict[LinkId, Ticket]


class Admission:
    """The agents that wait at this master. Each is in one of four queues until it is invited.

    Args:
        is_leading: Returns whether this master leads. Call `begin_epoch` when that begins.
        submit: Passes an event to the leader.
    """

    def __init__(
        self,
        is_leading: Callable[[], bool],
        submit: Callable[[AgentsStandingBy], None],
        prometheus: CollectorRegistry,
    ) -> None:
        self._is_leading = is_leading
        self._submit = submit
        self._urgent = _Queue()
        """Agents with a report for the leader, or for which the leader has an order."""
        self._unknown = _Queue()
        """Agents that have not described themselves yet."""
        self._standby = _Queue()
        self._presented = _Queue()
        """Agents in standby that the leader knows of, and invites at its own pace."""
        self._queues = (self._urgent, self._unknown, self._standby, self._presented)
        self._registering: set[Ticket] = set()
        self._is_presenting = False
        Gauge(
            "trimast_master_agents_waiting",
            "Agents that wait at this master for an invitation. On a follower, that is every agent "
            "that is ready for a failover.",
            registry=prometheus,
        ).set_function(lambda: self.waiting)
        backlog = LeaderGauge(
            "trimast_master_registration_backlog",
            "Agents that wait for this leader to register them.",
            read=lambda: self.backlog,
            is_leading=is_leading,
        )
        prometheus.register(backlog)

    @property
    def waiting(self) -> int:
        return sum(map(len, self._queues))

    @property
    def backlog(self) -> int:
        """The number of agents that this master can neither use nor hear, although it leads."""
        if not self._is_leading():
            return 0
        return self.waiting - len(self._presented)

    @property
    def uninvited(self) -> int:
        """The backlog, and the agents that this leader uses before their handshake."""
        if not self._is_leading():
            return 0
        return self.waiting

    def enqueue(self, link_id: LinkId) -> Ticket:
        """Return a ticket, which must be passed to `release`. It may be invited already."""
        ticket = Ticket(link_id)
        self._unknown[link_id] = ticket
        self._advance()
        return ticket

    def stand_by(self, hello: Hello, *, is_urgent: bool) -> None:
        """Record how a waiting agent describes itself. Do nothing if it has been invited."""
        # The leader may rely on an earlier description, which only a handshake can replace.
        is_outdated = self._is_leading() and hello.link_id not in self._unknown
        ticket = self._remove(hello.link_id)
        if ticket is None:
            return
        ticket.hello = hello
        if is_urgent or is_outdated:
            self._urgent[hello.link_id] = ticket
        else:
            self._standby[hello.link_id] = ticket
        self._advance()

    def invite(self, link_id: LinkId) -> None:
        """Invite an agent before those that can wait. Do nothing if it is not waiting."""
        ticket = self._remove(link_id)
        if ticket is not None:
            self._urgent[link_id] = ticket
            self._advance()

    def begin_epoch(self) -> None:
        """Serve the waiting agents, of which the new leader knows none."""
        self._standby.update(self._presented)
        self._presented.clear()
        # A few handshakes take no time, and keep work off a machine that died with the leader.
        if self.waiting <= REGISTERING_MAX:
            self._urgent.update(self._standby)
            self._standby.clear()
        self._advance()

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
        self._remove(ticket.link_id)
        self._registering.discard(ticket)
        self._advance()

    def _remove(self, link_id: LinkId) -> Ticket | None:
        for queue in self._queues:
            if link_id in queue:
                return queue.pop(link_id)
        return None

    def _advance(self) -> None:
        """Invite as many agents as there is room for, and present those in standby."""
        if not self._is_leading():
            return
        while len(self._registering) < REGISTERING_MAX and (queue := self._urgent or self._unknown):
            _, ticket = queue.popitem(last=False)
            ticket.hello = None
            if not ticket.invited.done():  # Otherwise its stream is being cancelled.
                ticket.invited.set_result(None)
                self._registering.add(ticket)
                self.expect(ticket, WELCOME_WITHIN_S)
        if self._standby and not self._is_presenting:
            self._is_presenting = True
            asyncio.get_running_loop().call_soon(self._present)

    def _present(self) -> None:
        self._is_presenting = False
        if not self._is_leading():
            return
        hellos: list[Hello] = []
        while self._standby and len(hellos) < PRESENTED_MAX:
            link_id, ticket = self._standby.popitem(last=False)
            self._presented[link_id] = ticket
            assert ticket.hello is not None
            hellos.append(ticket.hello)
        self._submit(AgentsStandingBy(tuple(hellos)))
        self._advance()
