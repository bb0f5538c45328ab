"""Keeps the most recent events and failover reports.

Each master builds the history from the log that it applies. It is not part of the registry, since
no decision depends on it. A restarted master recovers only what its log still holds.
"""

from collections import deque
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from trimast.master.registry.cluster.failovers import RecordFailover
from trimast.master.registry.command import Entry
from trimast.master.registry.outcome import Applied, Outcome
from trimast.master.registry.state import RegistryState
from trimast.master.views.events import LogEvent, Subject, log_events

EVENTS_MAX: Final = 10_000
FAILOVERS_MAX: Final = 50
AGENT_CHANGES_MAX: Final = 1_000
_AVAILABILITY: Final = ("draining", "activated", "stopped", "unreachable", "removed")


class EventRing:
    """The most recent events, from which clients can resume the event stream at any master.

    Attributes:
        complete_after: The ring has all events after this index. A client with an earlier cursor
            has missed some.
        newest: The index of the latest applied entry.
    """

    def __init__(self, events_max: int = EVENTS_MAX) -> None:
        self._events: deque[LogEvent] = deque()
        self._events_max = events_max
        self.complete_after = 0
        self.newest = 0

    def add(self, index: int, events: Sequence[LogEvent]) -> None:
        self.newest = index
        if not events:
            return
        self._events.extend(events)
        while len(self._events) > self._events_max:
            self.complete_after = self._events.popleft().index
        # A cursor points between entries, so the remaining events of this entry are useless.
        while self._events and self._events[0].index <= self.complete_after:
            self._events.popleft()

    def restart_at(self, index: int) -> None:
        """Discard all events because a snapshot at `index` has replaced the state."""
        self._events.clear()
        self.complete_after = self.newest = index

    def after(self, index: int) -> list[LogEvent]:
        """Return the events of entries after `index`, oldest first."""
        found = list(takewhile(lambda event: event.index > index, reversed(self._events)))
        found.reverse()
        return found

    def before_last(self, count: int) -> int:
        """Return the cursor before the last `count` events, or more if they share an entry."""
        if count >= len(self._events):
            return self.complete_after
        if not count:
            return self.newest
        return self._events[-count].index - 1


class ClusterHistory:
    """The recent events and failovers of the cluster.

    Attributes:
        failovers: The latest report of each failover, by epoch, oldest first.
        failovers_changed: The number of changes to `failovers`.
        agent_changes: The latest drains and losses of agents. They outlast the other events.
    """

    def __init__(self) -> None:
        self.ring: Final = EventRing()
        self.failovers: Final[dict[int, RecordFailover]] = {}
        self.failovers_changed = 0
        self.agent_changes: Final[deque[LogEvent]] = deque(maxlen=AGENT_CHANGES_MAX)

    def applied(self, registry: RegistryState, index: int, entry: Entry, outcome: Outcome) -> None:
        """Record a command. Call this right after applying it."""
        events = log_events(registry, index, entry, outcome)
        self.ring.add(index, events)
        if events and events[0].subject is Subject.AGENT and events[0].state in _AVAILABILITY:
            self.agent_changes.append(events[0])
        if isinstance(entry.command, RecordFailover) and isinstance(outcome, Applied):
            self._keep(entry.command)

    def _keep(self, failover: RecordFailover) -> None:
        self.failovers[failover.epoch] = failover
        self.failovers_changed += 1
        if len(self.failovers) > FAILOVERS_MAX:
            del self.failovers[next(iter(self.failovers))]
