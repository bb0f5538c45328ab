"""The processes of one machine and their launcher, which survive crashes of the agent."""

from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from tests.simulation.cluster.world import World
from trimast.agent.core.effects import FindProcess, StartProcess
from trimast.agent.core.events import (
    AgentEvent,
    ProcessExited,
    ProcessMissing,
    ProcessStarted,
    StartFailed,
)
from trimast.model.ids import TaskKey
from trimast.model.resources import NOTHING, Resources, total_of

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
        next_of: the order that waits for each launch.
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
    next_of: dict[Launch, StartProcess] = field(default_factory=dict)
    loses_orders: bool = False
    unanswered: list[FindProcess] | None = None
    _pids: dict[Launch, int] = field(default_factory=dict)
    _watched: set[Launch] = field(default_factory=set)
    _abandoned: set[Launch] = field(default_factory=set)
    _lives: int = 0

    @property
    def held(self) -> Resources:
        return total_of(self.running.values()) if self.running else NOTHING

    def start(self, order: StartProcess) -> None:
        launch = (order.key, order.fence)
        if self.loses_orders:
            return
        waiting = {(each.key, each.fence) for each in self.next_of.values()}
        if order.predecessor is not None and (
            order.predecessor in self.running or order.predecessor in waiting
        ):
            self.next_of[order.predecessor] = order
            return
        if order.predecessor in self._abandoned:
            self._return(order)
            return
        self.starts[launch] = self.starts.get(launch, 0) + 1
        self.unchecked_starts.append(launch)
        self.running[launch] = order.task.resources
        self._pids[launch] = len(self._pids) + 1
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
            self._abandoned.add(launch)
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
        follower = self.next_of.pop(launch, None)
        if follower is not None and exit_code == 0:
            self.start(replace(follower, predecessor=None))
        elif follower is not None:
            self._return(follower)
        if launch in self._watched:
            self.tell(self.ends[launch])

    def cancel(self, launch: Launch) -> None:
        for predecessor, order in list(self.next_of.items()):
            if (order.key, order.fence) == launch:
                del self.next_of[predecessor]
                self._return(order)

    def _return(self, order: StartProcess) -> None:
        """The launcher does not start it, nor any that waits for it."""
        launch = (order.key, order.fence)
        self._abandoned.add(launch)
        self._tell_soon(StartFailed(*launch, "returned", is_revoked=True))
        follower = self.next_of.pop(launch, None)
        if follower is not None:
            self._return(follower)

    def agent_connects(self) -> None:
        """Drop the orders of an earlier agent process that have not been started.

        Prefetched tasks may have started since it died. As with the real containerizer, the new
        agent hears of them only once it asks.
        """
        self.next_of.clear()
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
        self.next_of.clear()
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
