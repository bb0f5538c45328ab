"""The machine of an agent, whose disk can lose recent results, be copied, and be restored."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from msgspec.structs import astuple

from tests.simulation.cluster.agent_actor import AgentActor
from tests.simulation.cluster.processes import Launch
from tests.simulation.cluster.world import World
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.incarnation import StoredIncarnation, next_incarnation
from trimast.agent.core.records import Record
from trimast.agent.core.shutdown import COPY_EXIT_CODE
from trimast.agent.core.state import AgentRules
from trimast.model.agent import AgentTraits
from trimast.model.agent_link import ResultsCopied, ResultsVerified
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import task_id_of

WRITEBACK_MS: Final = 5_000
COPY_MS: Final = (5, 50, 500)
CONNECT_TIMEOUT_MS: Final = 10_000


@dataclass(frozen=True, slots=True)
class DiskImage:
    """The contents of an agent's disk.

    Attributes:
        results: When each result was written that still matches its checksum.
    """

    journal: tuple[Record, ...] = ()
    incarnation: StoredIncarnation | None = None
    results: Mapping[Launch, int] = field(default_factory=dict)


class Machine(AgentActor):
    """An agent whose every start is a boot.

    Attributes:
        on_exit: Called when the agent has exited by itself.
        find_peer: Returns the running machine with an agent id.
        is_refused: Whether the masters have refused it as a copy.
    """

    def __init__(
        self,
        world: World,
        name: str,
        traits: AgentTraits,
        image: DiskImage,
        *,
        dial: Callable[[AgentActor, int], None],
        on_exit: Callable[[Machine], None],
        find_peer: Callable[[str], Machine | None],
    ) -> None:
        self.find_peer = find_peer
        self.on_exit = on_exit
        self.is_refused = False
        self.results = dict(image.results)
        self._stored = image.incarnation
        super().__init__(
            world,
            name,
            traits.resources,
            dial,
            attributes=traits.attributes,
            rules=AgentRules(),
            _disk=list(image.journal),
        )

    @property
    def agent_id(self) -> AgentId | None:
        return self._agent.state.agent_id

    @property
    def is_registered(self) -> bool:
        return self.is_up and self._agent.state.is_registered

    def begin(self) -> None:
        # The boot id stays, as in a new container, so that only the incarnation can tell.
        self._stored = next_incarnation(
            self._stored,
            f"{self.name}/{self.crashes}",
            machine=self.name,
            new_id=self.world.random.randbytes(8).hex(),
        )
        self.incarnation = self._stored.incarnation
        super().begin()

    def announce_stop(self) -> None:
        self._feed(ev.StopRequested(end_tasks=True))

    def switch_off(self, *, syncs: bool) -> None:
        self.crash()
        self.processes.reboot(keeps_exits=syncs or self.world.random.random() < 0.5)
        if not syncs:
            self.results = dict(self.take_image().results)

    def take_image(self) -> DiskImage:
        """Return what has reached the disk."""
        synced_ms = self.world.now_ms - self.world.random.randint(0, WRITEBACK_MS)
        results = {launch: at_ms for launch, at_ms in self.results.items() if at_ms <= synced_ms}
        return DiskImage(tuple(self._disk), self._stored, results)

    def restore(self, image: DiskImage) -> None:
        assert not self.is_up
        self.processes.reboot()
        self._disk = list(image.journal)
        self._stored = image.incarnation
        self.results = dict(image.results)

    def has_result(self, job: JobName, number: int, attempt: int) -> bool:
        task_id = task_id_of(job, number, attempt)
        return any(key.task_id == task_id for key, _ in self.results)

    def _on_launcher_report(self, event: ev.AgentEvent) -> None:
        state = self._agent.state
        if isinstance(event, ev.ProcessExited) and not state.is_inherited(
            state.tasks[event.key].metadata
        ):
            self.results[event.key, event.fence] = self.world.now_ms
        super()._on_launcher_report(event)

    def _copy(self, effect: fx.FetchResults) -> None:
        order = effect.order
        source = self.find_peer(order.source.agent_id)
        if source is None:  # It has no power, so the connection times out.
            failure = ResultsCopied(effect.link_id, order.number, error="it cannot be reached")
            self._later_in_this_life(CONNECT_TIMEOUT_MS, partial(self._perform, failure))
            return
        wanted = {
            task_id_of(order.job, *astuple(result)): result.number for result in order.results
        }
        found = [launch for launch in source.results if launch[0].task_id in wanted]
        self.results |= dict.fromkeys(found, -WRITEBACK_MS)  # Copies are synced.
        copied = {wanted[key.task_id] for key, _fence in found}
        missing = tuple(number for number in wanted.values() if number not in copied)
        self._perform(
            ResultsCopied(effect.link_id, order.number, tuple(sorted(copied)), missing=missing)
        )

    def _perform(self, effect: fx.AgentEffect) -> None:
        match effect:
            case fx.CheckResults(link_id, question):
                lost = tuple(
                    result.number
                    for result in question.results
                    if not self.has_result(question.job, result.number, result.attempt)
                )
                super()._perform(ResultsVerified(link_id, lost))
            case fx.FetchResults():
                self._later_in_this_life(
                    self.world.random.choice(COPY_MS), partial(self._copy, effect)
                )
            case fx.ExitAgent():
                self.is_refused = effect.exit_code == COPY_EXIT_CODE
                self._later_in_this_life(50, lambda: self.on_exit(self))
            case _:
                super()._perform(effect)
