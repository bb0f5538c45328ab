"""A containerizer without processes, for tests with many tasks or given results."""

from collections.abc import Callable
from dataclasses import dataclass, field

from trimast.agent.core import events as ev
from trimast.agent.core.effects import FindProcess, ResizeProcess, StartProcess
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.resources import Resources


@dataclass(slots=True)
class FakeMachine:
    """The state that survives a containerizer: processes, and the results of exited ones."""

    commands: dict[LaunchId, str] = field(default_factory=dict)
    pids: dict[LaunchId, int] = field(default_factory=dict)
    asked: dict[LaunchId, ev.StopReason] = field(default_factory=dict)
    bounds: dict[LaunchId, Resources] = field(default_factory=dict)
    paused: set[LaunchId] = field(default_factory=set)
    ends: dict[LaunchId, tuple[int | None, int | None]] = field(default_factory=dict)


class FakeContainerizer:
    """A containerizer for four commands: true, false, sleep, and stubborn (ignores SIGTERM).

    Orders take effect with the next `tick`, because real ones do not take effect at once, either.
    """

    def __init__(
        self, on_event: Callable[[ContainerEvent], None], machine: FakeMachine | None = None
    ) -> None:
        self._on_event = on_event
        self._machine = machine or FakeMachine()
        self._orders: list[Callable[[], None]] = []
        self._known: set[LaunchId] = set()

    async def open(self) -> None:
        pass

    def start(self, order: StartProcess) -> None:
        self._orders.append(lambda: self._start(order))

    def cancel_start(self, key: TaskKey, fence: int) -> None:
        pass  # The process has always started already.

    def find(self, order: FindProcess) -> None:
        self._orders.append(lambda: self._find(LaunchId(order.key, order.fence)))

    def end_unknown(self) -> None:
        self._orders.append(self._end_unknown)

    def terminate(
        self,
        key: TaskKey,
        fence: int,
        *,
        reports_killed: bool,
        number: int = 15,
        spares_workers: bool = False,
    ) -> None:
        run = LaunchId(key, fence)
        self._machine.asked.setdefault(
            run, ev.StopReason.BY_ORDER if reports_killed else ev.StopReason.AGENT_STOPS
        )
        if self._machine.commands.get(run) != "stubborn":
            self._orders.append(lambda: self._end(run, None, 15))

    def kill(self, key: TaskKey, fence: int) -> None:
        self._orders.append(lambda: self._end(LaunchId(key, fence), None, 9))

    def pause(self, key: TaskKey, fence: int, *, paused: bool) -> None:
        self._orders.append(lambda: self._pause(LaunchId(key, fence), paused))

    def resize(self, order: ResizeProcess) -> None:
        self._machine.bounds[LaunchId(order.key, order.fence)] = order.resources

    def forget(self, key: TaskKey, fence: int) -> None:
        self._machine.ends.pop(LaunchId(key, fence), None)

    async def close(self, *, end: bool) -> None:
        self._orders.clear()
        if end:
            self._machine.commands.clear()

    def tick(self) -> None:
        orders, self._orders = self._orders, []
        for order in orders:
            order()

    def _start(self, order: StartProcess) -> None:
        command = order.task.command.value
        run = LaunchId(order.key, order.fence)
        if command not in {"true", "false", "sleep", "stubborn"}:
            self._on_event(ev.StartFailed(*run, f"Cannot start the task: {command}"))
            return
        self._known.add(run)
        self._machine.commands[run] = command
        self._machine.pids[run] = 1_000 + len(self._machine.pids)
        self._on_event(ev.ProcessStarted(*run, self._machine.pids[run], start_ticks=1))
        if command in {"true", "false"}:
            self._orders.append(lambda: self._end(run, int(command == "false"), None))

    def _find(self, run: LaunchId) -> None:
        machine = self._machine
        if run not in machine.pids:
            self._on_event(ev.ProcessMissing(*run))
            return
        self._known.add(run)
        asked = machine.asked.get(run)
        self._on_event(ev.ProcessStarted(*run, machine.pids[run], 1, asked))
        if run in machine.paused and run in machine.commands:
            self._on_event(ev.ProcessPaused(*run, True))
        if run in machine.ends:
            self._on_event(ev.ProcessExited(*run, *machine.ends[run]))

    def _pause(self, run: LaunchId, paused: bool) -> None:
        if run in self._machine.commands and (run in self._machine.paused) != paused:
            (self._machine.paused.add if paused else self._machine.paused.discard)(run)
            self._on_event(ev.ProcessPaused(*run, paused))

    def _end_unknown(self) -> None:
        for run in list(self._machine.commands):
            if run not in self._known:
                self._end(run, None, 9)

    def _end(self, run: LaunchId, exit_code: int | None, signal: int | None) -> None:
        if self._machine.commands.pop(run, None) is not None:
            self._machine.ends[run] = (exit_code, signal)
            if run in self._known:
                self._on_event(ev.ProcessExited(*run, exit_code, signal))
