"""Tracks whether each agent works. Only `AgentTracker.handle` changes the answer.

An outage begins whenever an agent stops working, and ends only when it works again. Its start
never moves in between, or an agent that keeps reconnecting would keep its work forever.
See docs/decisions/0131-one-owner-of-agent-state.md.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, assert_never

from msgspec import Struct
from msgspec.structs import replace

from trimast.master.leader.liveness import events as ev
from trimast.master.leader.liveness.links import MS_PER_AGENT, AgentLink
from trimast.master.leader.liveness.states import (
    NO_CONDITIONS,
    UNKNOWN_AGENT,
    AgentStatus,
    Condition,
    Connection,
    Outage,
    OutageCause,
    Trigger,
    next_connection,
)
from trimast.model.agent_link import LinkId
from trimast.model.ids import AgentId

RESTART_GRACE_MS: Final = 30_000
"""The time for an orderly restart of an agent, after which `lost_after` begins to count."""
STALL_GRACE_MS: Final = 5_000
"""Deadlines begin this long after a stall is reported. Agents that stall for a common cause report
it within this time, so the brake engages before the first of them loses its work."""
MANY_AWAITED: Final = 50

_GRACE_MS: Final = {OutageCause.RESTART: RESTART_GRACE_MS, OutageCause.STALL: STALL_GRACE_MS}


class StatusChange(Struct, frozen=True):
    """The result of an event. `closed_link` is the link that it has closed or replaced, if any."""

    before: AgentStatus
    after: AgentStatus
    closed_link: AgentLink | None


class AgentTracker:
    """The status and the link of every agent. The public attributes are read-only indexes.

    Attributes:
        links, link_of: The open links, by their id and by their agent.
        awaited: The agents that have not connected since the takeover.
        stalled: The connected agents that are stalled.
    """

    def __init__(self, timeout_ms: int) -> None:
        """Track no agent yet. An outage that lasts `timeout_ms` makes an agent unreachable."""
        self._timeout_ms = timeout_ms
        self._statuses: dict[AgentId, AgentStatus] = {}
        self._link_of: dict[AgentId, AgentLink] = {}
        self._links: dict[LinkId, AgentLink] = {}
        self._outages: dict[AgentId, Outage] = {}
        self._unreachable_at_ms: dict[AgentId, int] = {}
        self._awaited: set[AgentId] = set()
        self._stalled: set[AgentId] = set()
        self._outdated: set[AgentId] = set()
        self.link_of: Final[Mapping[AgentId, AgentLink]] = self._link_of
        self.links: Final[Mapping[LinkId, AgentLink]] = self._links
        self.awaited: Final[AbstractSet[AgentId]] = self._awaited
        self.stalled: Final[AbstractSet[AgentId]] = self._stalled

    def resume(
        self, agent_ids: Iterable[AgentId], assumed: Outage, known: Mapping[AgentId, Outage]
    ) -> None:
        """Begin to track the agents of the registry, at a takeover.

        Those without a `known` outage share one record until their first event, so a takeover
        creates no object for them.
        """
        assert not self._statuses
        assert assumed.unreachable_at_ms is not None
        statuses = dict.fromkeys(agent_ids, AgentStatus(Connection.AWAITED, outage=assumed))
        self._statuses = statuses
        self._outages = dict.fromkeys(statuses, assumed)
        self._unreachable_at_ms = dict.fromkeys(statuses, assumed.unreachable_at_ms)
        self._awaited.update(statuses)
        for agent_id, outage in known.items():
            is_unreachable = outage.unreachable_at_ms is None
            connection = Connection.DISCONNECTED if is_unreachable else Connection.AWAITED
            self._store(agent_id, statuses[agent_id], AgentStatus(connection, outage=outage))

    def status(self, agent_id: AgentId) -> AgentStatus:
        """Return the status of an agent in constant time, or `UNKNOWN_AGENT`."""
        return self._statuses.get(agent_id, UNKNOWN_AGENT)

    def active_link(self, agent_id: AgentId) -> AgentLink | None:
        """Return the link of an agent that takes orders, or else None."""
        if self._statuses.get(agent_id, UNKNOWN_AGENT).takes_orders:
            return self._link_of[agent_id]
        return None

    @property
    def outages(self) -> Mapping[AgentId, Outage]:
        """The outage of every agent that does not work, oldest entry first."""
        return self._outages

    @property
    def unreachable_at_ms(self) -> Mapping[AgentId, int]:
        """The deadlines of the agents that are still to be marked unreachable."""
        return self._unreachable_at_ms

    @property
    def working_count(self) -> int:
        return len(self._statuses) - len(self._outages)

    @property
    def are_many_awaited(self) -> bool:
        """Whether this leader is still taking over a large cluster."""
        return len(self._awaited) > MANY_AWAITED

    @property
    def reconnect_allowance_ms(self) -> int:
        """The time that a new deadline adds, because other agents must reconnect too."""
        return MS_PER_AGENT * (1 + len(self._unreachable_at_ms))

    def handle(self, agent_id: AgentId, event: ev.AgentEvent, listening_ms: int) -> StatusChange:
        """Apply an event. The leader calls this through `apply_agent_event`.

        Raises:
            AssertionError: The event is illegal in the agent's state. Nothing has changed.
        """
        before = self._statuses.get(agent_id, UNKNOWN_AGENT)
        after = self._next_status(before, event, listening_ms)
        self._store(agent_id, before, after)
        closed_link = None
        if isinstance(event, (ev.FoundWaiting, ev.HelloReceived)):
            closed_link = self._remove_link(agent_id)
            self._link_of[agent_id] = event.link
            self._links[event.link.link_id] = event.link
            self._outdated.discard(agent_id)
            if event.link.is_outdated:
                self._outdated.add(agent_id)
        elif isinstance(event, ev.LinkClosed):
            closed_link = self._remove_link(agent_id)
        return StatusChange(before, after, closed_link)

    def check_invariants(self) -> None:
        """Check each record, and compare each index with one that is rebuilt from the records."""
        outages: dict[AgentId, Outage] = {}
        deadlines: dict[AgentId, int] = {}
        connected: set[AgentId] = set()
        awaited: set[AgentId] = set()
        stalled: set[AgentId] = set()
        for agent_id, status in self._statuses.items():
            assert status.is_working == (status.outage is None), (agent_id, status)
            if status.outage is not None:
                outages[agent_id] = status.outage
                if status.outage.unreachable_at_ms is not None:
                    deadlines[agent_id] = status.outage.unreachable_at_ms
            if status.is_connected:
                connected.add(agent_id)
            else:
                assert not status.conditions, (agent_id, status)
            if status.connection is Connection.AWAITED:
                awaited.add(agent_id)
            if Condition.STALLED in status.conditions:
                stalled.add(agent_id)
        assert self._outages == outages
        assert self._unreachable_at_ms == deadlines
        assert self._awaited == awaited
        assert self._stalled == stalled
        assert self._link_of.keys() == connected
        assert self._links == {link.link_id: link for link in self._link_of.values()}

    def _next_status(self, status: AgentStatus, event: ev.AgentEvent, now_ms: int) -> AgentStatus:
        match event:
            case ev.FoundWaiting():
                return AgentStatus(next_connection(status.connection, Trigger.FOUND_WAITING))
            case ev.TasksSynced():
                return self._on_welcomed(status, Trigger.TASKS_SYNCED, now_ms)
            case ev.HelloReceived():
                return self._on_hello(status, event, now_ms)
            case ev.InventoryRequested():
                return self._on_welcomed(status, Trigger.INVENTORY_REQUESTED, now_ms)
            case ev.LinkClosed():
                return self._on_link_closed(status, event, now_ms)
            case ev.AdmissionCommitted():
                return self._update_outage(status, OutageCause.HANDSHAKE, now_ms)
            case ev.ConditionRaised():
                conditions = {**status.conditions, event.condition: event.detail}
                return self._set_conditions(status, conditions, now_ms)
            case ev.ConditionCleared():
                conditions = dict(status.conditions)
                conditions.pop(event.condition, None)
                return self._set_conditions(status, conditions, now_ms)
            case ev.MoveDetected() | ev.MarkingDecided() if status is UNKNOWN_AGENT:
                return status  # It has been forgotten in the meantime.
            case ev.MoveDetected():
                return replace(status, move=event.move)
            case ev.MarkingProposed():
                assert not status.is_working
                outage = self._continue_outage(status.outage, OutageCause.DISCONNECTION, now_ms)
                outage = replace(outage, unreachable_at_ms=None, was_marked=True)
                return replace(_end_wait(status), outage=outage, is_being_marked=True)
            case ev.MarkingDecided():
                return replace(status, is_being_marked=False)
            case ev.LossConfirmed():
                assert status.outage is not None
                return replace(_end_wait(status), outage=replace(status.outage, is_confirmed=True))
            case ev.AgentForgotten():
                assert not status.is_connected
                return UNKNOWN_AGENT
            case _:
                assert_never(event)

    def _on_hello(self, status: AgentStatus, event: ev.HelloReceived, now_ms: int) -> AgentStatus:
        outage = status.outage
        is_first_contact = status.connection is Connection.AWAITED and not event.has_recorded_outage
        if is_first_contact and outage is not None and outage.cause is OutageCause.TAKEOVER:
            # The takeover has assumed that the agent died with the former leader. That is now
            # disproved, so the outage begins here. One that the registry has recorded stands.
            cause = _cause_of(event.conditions)
            outage = Outage(now_ms, cause, _GRACE_MS.get(cause, 0), outage.unreachable_at_ms)
        connection = next_connection(status.connection, Trigger.HELLO_RECEIVED)
        status = replace(status, connection=connection, outage=outage, move=None)
        if is_first_contact and not event.conditions:
            return status  # An awaited agent already has a deadline, and no conditions.
        return self._set_conditions(status, event.conditions, now_ms)

    def _on_welcomed(self, status: AgentStatus, trigger: Trigger, now_ms: int) -> AgentStatus:
        connection = next_connection(status.connection, trigger)
        if connection is Connection.READY and not status.conditions:  # The usual case.
            return replace(status, connection=connection, rejection=None, outage=None)
        status = replace(status, connection=connection, rejection=None)
        return self._update_outage(status, OutageCause.HANDSHAKE, now_ms)

    def _on_link_closed(
        self, status: AgentStatus, event: ev.LinkClosed, now_ms: int
    ) -> AgentStatus:
        since_ms = now_ms - event.unresponsive_ms
        outage = self._continue_outage(status.outage, event.cause, since_ms)
        if Condition.STOPPING in status.conditions:  # It has said that it will not return.
            outage = replace(outage, unreachable_at_ms=since_ms)
        return replace(
            status,
            connection=next_connection(status.connection, Trigger.LINK_CLOSED),
            conditions=NO_CONDITIONS,
            outage=outage,
            rejection=event.rejection or status.rejection,
        )

    def _set_conditions(
        self, status: AgentStatus, conditions: Mapping[Condition, str], now_ms: int
    ) -> AgentStatus:
        assert status.is_connected
        stall = conditions.get(Condition.STALLED)
        status = replace(status, conditions=conditions, last_stall=stall)
        return self._update_outage(status, _cause_of(conditions), now_ms)

    def _update_outage(self, status: AgentStatus, cause: OutageCause, now_ms: int) -> AgentStatus:
        """Give a status an outage exactly if the agent does not work."""
        outage = None
        if not status.is_working:
            outage = self._continue_outage(status.outage, cause, now_ms)
        if outage is status.outage:
            return status
        return replace(status, outage=outage)

    def _continue_outage(self, outage: Outage | None, cause: OutageCause, since_ms: int) -> Outage:
        """Return the outage that is in progress, or else begin one."""
        if outage is None:
            outage = Outage(since_ms, cause, _GRACE_MS.get(cause, 0))
        timeout_ms = self._timeout_ms
        if cause is OutageCause.STALL:
            outage = replace(outage, has_stalled=True)
            timeout_ms += STALL_GRACE_MS
        # An agent that was marked needs a new deadline too, since an admission reverses the mark.
        if outage.unreachable_at_ms is None:
            deadline_ms = since_ms + timeout_ms + self.reconnect_allowance_ms
            outage = replace(outage, unreachable_at_ms=deadline_ms)
        return outage

    def _store(self, agent_id: AgentId, before: AgentStatus, status: AgentStatus) -> None:
        """Replace a record, and update the indexes."""
        if status is UNKNOWN_AGENT:
            self._statuses.pop(agent_id, None)
        else:
            self._statuses[agent_id] = status
        outage = status.outage
        if outage is None and before.outage is None:
            return  # No index lists an agent that works.
        if outage is None:
            self._outages.pop(agent_id, None)
        else:
            self._outages[agent_id] = outage
        if outage is None or outage.unreachable_at_ms is None:
            self._unreachable_at_ms.pop(agent_id, None)
        else:
            self._unreachable_at_ms[agent_id] = outage.unreachable_at_ms
        if status.connection is not Connection.AWAITED:  # No transition leads back to it.
            self._awaited.discard(agent_id)
        if Condition.STALLED in status.conditions:
            self._stalled.add(agent_id)
        else:
            self._stalled.discard(agent_id)

    def has_outdated(self) -> bool:
        """Return whether an agent of an earlier release is connected, or may be back soon."""
        while self._outdated:
            agent_id = next(iter(self._outdated))
            if agent_id in self._link_of or agent_id in self._unreachable_at_ms:
                return True
            self._outdated.remove(agent_id)
        return False

    def _remove_link(self, agent_id: AgentId) -> AgentLink | None:
        link = self._link_of.pop(agent_id, None)
        if link is not None:
            del self._links[link.link_id]
        return link


def _cause_of(conditions: Mapping[Condition, str]) -> OutageCause:
    """Return the cause of an outage that begins while the agent is connected."""
    if Condition.STALLED in conditions:
        return OutageCause.STALL
    return OutageCause.HANDSHAKE


def _end_wait(status: AgentStatus) -> AgentStatus:
    if status.connection is not Connection.AWAITED:
        return status
    return replace(status, connection=next_connection(status.connection, Trigger.WAIT_ENDED))
