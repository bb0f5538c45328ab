"""The processes of one machine and their launcher, which survive crashes of the agent."""

from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from tests.simulation.cluster.runner import Runner
from tests.simulation.cluster.world import World
from trimast.agent.core.effects import FindProcess, StartProcess
from trimast.agent.core.events import AgentEvent, ProcessExited, ProcessMissing, ProcessStarted
from trimast.model.ids import TaskKey
from trimast.model.resources import NOTHING, Resources, total_of
from trimast.model.status_update import RunSummary

Launch = tuple[TaskKey, int]
TASK_MOST_MS = 3_000


@dataclass(slots=True)
class Processes:
    """The simulated processes of one machine.

    Attributes:
        tell: receives events while the agent is up.
        starts: how often each task was started, by key and fence, for the check of rule T2.
        unchecked_starts: the tasks that have started since the invariants were last checked.
        running: running tasks with their resources.
        ends: tasks that have exited; never forgotten.
        last_forever: tasks run until they are killed.
        exit_code_of: the exit code of a task that exits by itself; None for other tasks.
        most_ms_of: how long a task lasts at most.
        runners: the runners of the launches that are ranges.
        measures_runs: exits have their run time, without which no job gets ranges.
        loses_orders: start orders are lost.
        unanswered: if not None, queries are collected here instead of answered.
    """

    world: World
    tell: Callable[[AgentEvent], None]
    starts: dict[Launch, int] = field(default_factory=dict)
    unchecked_starts: list[Launch] = field(default_factory=list)
    running: dict[Launch, Resources] = field(default_factory=dict)
    ends: dict[Launch, ProcessExited] = field(default_factory=dict)
    last_forever: bool = False
    exit_code_of: Callable[[StartProcess], int | None] = lambda order: 0
    most_ms_of: Callable[[StartProcess], int] = lambda order: TASK_MOST_MS
    runners: dict[Launch, Runner] = field(default_factory=dict)
    measures_runs: bool = False
    loses_orders: bool = False
    unanswered: list[FindProcess] | None = None
    _pids: dict[Launch, int] = field(default_factory=dict)
    _watched: set[Launch] = field(default_factory=set)
    _started_ms: dict[Launch, int] = field(default_factory=dict)
    _lives: int = 0

    @property
    def held(self) -> Resources:
        return total_of(self.running.values()) if self.running else NOTHING

    def start(self, order: StartProcess) -> None:
        launch = (order.key, order.fence)
        if self.loses_orders:
            return
        self.starts[launch] = self.starts.get(launch, 0) + 1
        self.unchecked_starts.append(launch)
        self.running[launch] = order.task.resources
        self._pids[launch] = len(self._pids) + 1
        self._started_ms[launch] = self.world.now_ms
        if order.followers:
            self.runners[launch] = Runner(self, order)
            self._watch(launch)
            return
        lasts_ms = self.world.random.randint(30, self.most_ms_of(order))
        exit_code = self.exit_code_of(order)
        if not self.last_forever and exit_code is not None:
            self.world.after(lasts_ms, lambda: self.end(launch, exit_code=exit_code))
        self._watch(launch)

    def find(self, order: FindProcess) -> None:
        launch = (order.key, order.fence)
        if self.unanswered is not None:
            self.unanswered.append(order)
        elif launch in self._pids:
            self._watch(launch)
        else:
            self._tell_soon(ProcessMissing(*launch))

    def respond(self) -> None:
        waiting, self.unanswered = self.unanswered or [], None
        for order in waiting:
            self.find(order)

    def end(
        self, launch: Launch, *, exit_code: int | None = None, signal: int | None = None
    ) -> None:
        if self.running.pop(launch, None) is None:
            return
        self.ends[launch] = ProcessExited(*launch, exit_code, signal)
        if self.measures_runs:
            summary = RunSummary(max(1, self.world.now_ms - self._started_ms[launch]))
            self.ends[launch] = replace(self.ends[launch], summary=summary)
        if launch in self._watched:
            self.tell(self.ends[launch])

    def agent_connects(self) -> None:
        """As with the real containerizer, a new agent hears of tasks only once it asks."""
        self._watched.clear()
        self._lives += 1

    def agent_died(self) -> None:
        """Events are lost from now on, until the agent asks for the tasks."""
        self._watched.clear()
        self._lives += 1

    def reboot(self, *, keeps_exits: bool = False) -> None:
        """Restart the machine. Its tasks are gone, but the records of exits may be on the disk."""
        self.agent_died()
        self.running.clear()
        self._pids = {
            launch: pid for launch, pid in self._pids.items() if keeps_exits and launch in self.ends
        }

    def _watch(self, launch: Launch) -> None:
        pid = self._pids[launch]

        def begin() -> None:
            self._watched.add(launch)
            self.tell(ProcessStarted(*launch, pid, start_ticks=pid))
            if launch in self.ends:
                self.tell(self.ends[launch])

        self._later(begin)

    def _tell_soon(self, event: AgentEvent) -> None:
        self._later(lambda: self.tell(event))

    def _later(self, action: Callable[[], None]) -> None:
        life = self._lives

        def act() -> None:
            if life == self._lives:
                action()

        self.world.after(self.world.random.randint(0, 20), act)
