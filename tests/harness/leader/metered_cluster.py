"""A leader that records the most costly event loop iteration of each kind."""

from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from typing import Protocol, TypeVar

from tests.harness.leader.led_cluster import LedCluster
from trimast.master.leader import effects as fx
from trimast.master.leader import events as ev
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import Ping, Pong, ResultsVerified, VerifyResults

_Result = TypeVar("_Result")


class Meter(Protocol):
    def __call__(self, function: Callable[[], _Result], /) -> tuple[_Result, int]:
        """Call the function, and return its result and its cost."""


class MeteredCluster(LedCluster):
    """Measures each event, periodic task, applied command and takeover separately.

    Attributes:
        peaks: The highest cost of each kind of iteration. Examples of kinds are `Hello`,
            `MAKE_OFFERS`, `apply SubmitJob`, `decided SubmitJob` and `takeover`.
        sent: The number of effects and orders of each class.
    """

    def __init__(self, meter: Meter, registry: RegistryState) -> None:
        self._meter = meter
        self.peaks: dict[str, int] = {}
        self.sent: Counter[type] = Counter()
        super().__init__(registry)

    def elect(self, leader_id: str = "m1") -> None:
        self._measure("takeover", partial(super().elect, leader_id))

    def feed(self, event: ev.LeaderEvent) -> list[fx.LeaderEffect]:
        """Handle the event and those it causes, each in its own iteration. Return only offers."""
        events = deque([event])
        offers: list[fx.LeaderEffect] = []
        while events:
            for effect in self._handle(events.popleft()):
                self.sent[type(effect)] += 1
                match effect:
                    case fx.Propose():
                        events.append(self._commit(effect))
                    case fx.NotifyWhenDrained():
                        events.append(ev.StreamDrained(effect.stream_id))
                    case fx.RunHook():
                        events.append(ev.HookFinished(effect.machine, ""))
                    case fx.SendOffers():
                        offers.append(effect)
                    case fx.SendOrder():
                        self.sent[type(effect.order)] += 1
                        if isinstance(effect.order, Ping):
                            events.append(Pong(effect.link_id))
                        elif isinstance(effect.order, VerifyResults):
                            events.append(ResultsVerified(effect.link_id, lost=()))
                    case _:
                        pass
        return offers

    def _handle(self, event: ev.LeaderEvent) -> list[fx.LeaderEffect]:
        return self._measure(self._classify(event), partial(self.leader.handle, event, self.now_ms))

    def _commit(self, proposal: fx.Propose) -> ev.CommandDecided:
        command = proposal.entry.command
        kind = f"apply {type(command).__name__}"
        outcome = self._measure(kind, partial(self._apply, proposal.entry))
        return ev.CommandDecided(command, self.index, outcome, proposal.correlation_id)

    def _classify(self, event: ev.LeaderEvent) -> str:
        if isinstance(event, ev.DeadlinePassed):
            due_ms = self.leader.state.due_ms
            return min(due_ms, key=due_ms.__getitem__).name
        if isinstance(event, ev.CommandDecided):
            return f"decided {type(event.command).__name__}"
        return type(event).__name__

    def _measure(self, kind: str, iteration: Callable[[], _Result]) -> _Result:
        result, cost = self._meter(iteration)
        self.peaks[kind] = max(cost, self.peaks.get(kind, 0))
        return result
