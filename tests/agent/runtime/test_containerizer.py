"""The contract of containerizers, tested with the real one and with the fake."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.fake_containerizer import FakeContainerizer, FakeMachine
from tests.harness.agent.one_agent import AGENT, KEY, OTHER, task_info
from trimast.agent.core import events as ev
from trimast.agent.core.effects import FindProcess, StartProcess
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.containerizer import ContainerEvent, Containerizer
from trimast.agent.runtime.isolation import NO_ISOLATION, IsolationSettings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo
from trimast.model.ids import TaskId, TaskKey

AUTO = IsolationSettings(Isolation.AUTO, "trimast-test")
THIRD = TaskKey(KEY.framework_id, TaskId("v"))

COMMANDS = {
    "true": CommandInfo("true"),
    "false": CommandInfo("false"),
    "sleep": CommandInfo("sleep", shell=False, arguments=("sleep", "60")),
    "stubborn": CommandInfo("trap '' TERM; touch ready; while :; do sleep 60; done"),
    "missing": CommandInfo("/no/such/program", shell=False),
}


class Watched:
    """A containerizer with its events by task, and the later ones on the same machine."""

    def __init__(self, make: Callable[[Callable[[ContainerEvent], None]], Containerizer]) -> None:
        self.events: list[ContainerEvent] = []
        self.changed = asyncio.Event()
        self.containerizer = make(self.on_event)
        self._make = make

    async def restart(self) -> None:
        """Like a restart of the agent: events are gone, processes are not."""
        await self.containerizer.close(end=False)
        self.events.clear()
        self.containerizer = self._make(self.on_event)
        await self.containerizer.open()

    def find(self, key: TaskKey = KEY, fence: int = 7, pid: int = 0) -> None:
        self.containerizer.find(FindProcess(AGENT, key, fence, pid))

    def on_event(self, event: ContainerEvent) -> None:
        self.events.append(event)
        self.changed.set()

    def start(self, name: str, key: TaskKey = KEY, fence: int = 7) -> None:
        command = COMMANDS[name]
        if isinstance(self.containerizer, FakeContainerizer):
            command = CommandInfo(name)
        task = replace(task_info(key), command=command)
        self.containerizer.start(StartProcess(AGENT, key, fence, task, ""))

    async def next(self, kind: type[ContainerEvent], key: TaskKey = KEY) -> ContainerEvent:
        async with asyncio.timeout(20):
            while True:
                for event in self.events:
                    if isinstance(event, kind) and event.key == key:
                        return event
                self.changed.clear()
                if isinstance(self.containerizer, FakeContainerizer):
                    self.containerizer.tick()
                else:
                    await self.changed.wait()


Story = Callable[[Watched], Awaitable[None]]
Teller = Callable[[Story], None]


@pytest.fixture(params=["real", "cgroup", "fake"])
def tell(request: pytest.FixtureRequest, tmp_path: Path) -> Teller:
    def tell(story: Story) -> None:
        async def main() -> None:
            boxes = Sandboxes(tmp_path / "boxes")
            machine = FakeMachine()

            def make(on_event: Callable[[ContainerEvent], None]) -> Containerizer:
                if request.param == "fake":
                    return FakeContainerizer(on_event, machine)
                isolation = AUTO if request.param == "cgroup" else NO_ISOLATION
                return LauncherContainerizer(
                    tmp_path / "launcher", boxes, on_event, idle_s=5, isolation=isolation
                )

            watched = Watched(make)
            try:
                await watched.containerizer.open()
                await story(watched)
            finally:
                await watched.containerizer.close(end=True)

        asyncio.run(main())

    return tell


@pytest.mark.parametrize(("command", "exit_code"), [("true", 0), ("false", 1)])
def test_a_task_starts_then_exits(tell: Teller, command: str, exit_code: int) -> None:
    async def story(watched: Watched) -> None:
        watched.start(command)
        assert watched.events == [], "nothing is told before the order is over"
        assert await watched.next(ev.ProcessExited) == ev.ProcessExited(KEY, 7, exit_code, None)
        first, second = watched.events
        assert isinstance(first, ev.ProcessStarted)
        assert first.pid > 1
        assert isinstance(second, ev.ProcessExited)

    tell(story)


def test_a_paused_task_is_found_paused_and_can_be_killed(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("sleep")
        await watched.next(ev.ProcessStarted)
        watched.containerizer.pause(KEY, 7, paused=True)
        assert await watched.next(ev.ProcessPaused) == ev.ProcessPaused(KEY, 7, True)
        await watched.restart()
        watched.find()
        assert await watched.next(ev.ProcessPaused) == ev.ProcessPaused(KEY, 7, True)
        watched.events.clear()
        watched.containerizer.pause(KEY, 7, paused=False)
        assert await watched.next(ev.ProcessPaused) == ev.ProcessPaused(KEY, 7, False)
        watched.containerizer.pause(KEY, 7, paused=True)
        watched.containerizer.terminate(KEY, 7, reports_killed=True)
        assert await watched.next(ev.ProcessExited) == ev.ProcessExited(KEY, 7, None, 15)

    tell(story)


def test_a_failed_start_is_the_only_event(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("missing")
        failed = await watched.next(ev.StartFailed)
        assert isinstance(failed, ev.StartFailed)
        assert failed.reason.startswith("Cannot start the task: ")
        watched.start("true", OTHER)
        await watched.next(ev.ProcessExited, OTHER)
        assert [type(event) for event in watched.events if event.key == KEY] == [ev.StartFailed]

    tell(story)


def test_a_terminated_task_exits(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("sleep")
        await watched.next(ev.ProcessStarted)
        watched.containerizer.terminate(KEY, 7, reports_killed=True)
        assert await watched.next(ev.ProcessExited) == ev.ProcessExited(KEY, 7, None, 15)

    tell(story)


def test_a_task_that_ignores_sigterm_can_be_killed(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("stubborn")
        await watched.next(ev.ProcessStarted)
        watched.containerizer.kill(KEY, 7)
        assert await watched.next(ev.ProcessExited) == ev.ProcessExited(KEY, 7, None, 9)

    tell(story)


def test_killing_an_unknown_task_does_nothing(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.containerizer.terminate(KEY, 7, reports_killed=True)
        watched.containerizer.kill(KEY, 7)
        watched.start("true")
        await watched.next(ev.ProcessExited)
        watched.containerizer.kill(KEY, 7)
        watched.start("true", OTHER)
        await watched.next(ev.ProcessExited, OTHER)
        assert len(watched.events) == 4

    tell(story)


def test_tasks_do_not_disturb_each_other(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("sleep", OTHER)
        await watched.next(ev.ProcessStarted, OTHER)
        watched.start("true")
        await watched.next(ev.ProcessExited)
        assert len(watched.events) == 3
        watched.containerizer.terminate(OTHER, 7, reports_killed=True)
        assert await watched.next(ev.ProcessExited, OTHER) == ev.ProcessExited(OTHER, 7, None, 15)

    tell(story)


def test_a_task_outlives_its_containerizer_and_is_found_by_the_next(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("sleep")
        started = await watched.next(ev.ProcessStarted)
        await watched.restart()
        watched.find()
        assert await watched.next(ev.ProcessStarted) == started
        watched.containerizer.terminate(KEY, 7, reports_killed=True)
        assert await watched.next(ev.ProcessExited) == ev.ProcessExited(KEY, 7, None, 15)

    tell(story)


def test_an_exit_is_repeated_after_a_restart_until_it_is_forgotten(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("false")
        await watched.next(ev.ProcessExited)
        for _ in range(2):
            await watched.restart()
            watched.find()
            watched.containerizer.end_unknown()
            assert await watched.next(ev.ProcessExited) == ev.ProcessExited(KEY, 7, 1, None)

    tell(story)


def test_a_task_that_was_never_started_is_missing(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.find()
        assert await watched.next(ev.ProcessMissing) == ev.ProcessMissing(KEY, 7)
        assert len(watched.events) == 1

    tell(story)


@pytest.mark.parametrize("reports_killed", [True, False])
def test_the_stop_reason_survives_a_restart(tell: Teller, reports_killed: bool) -> None:
    async def story(watched: Watched) -> None:
        watched.start("sleep")
        await watched.next(ev.ProcessStarted)
        watched.containerizer.terminate(KEY, 7, reports_killed=reports_killed)
        await watched.next(ev.ProcessExited)
        await watched.restart()
        watched.find()
        started = await watched.next(ev.ProcessStarted)
        assert isinstance(started, ev.ProcessStarted)
        assert started.asked is (
            ev.StopReason.BY_ORDER if reports_killed else ev.StopReason.AGENT_STOPS
        )

    tell(story)


def test_unknown_tasks_are_killed(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        for key in (KEY, OTHER):
            watched.start("sleep", key)
            await watched.next(ev.ProcessStarted, key)
        await watched.restart()
        watched.find(OTHER)
        watched.containerizer.end_unknown()
        watched.start("true", THIRD)
        await watched.next(ev.ProcessExited, THIRD)
        await watched.restart()
        watched.find(KEY)
        watched.find(OTHER)
        assert await watched.next(ev.ProcessExited) == ev.ProcessExited(KEY, 7, None, 9)
        await watched.next(ev.ProcessStarted, OTHER)

    tell(story)


def test_closing_can_kill_all_tasks_without_events(tell: Teller) -> None:
    async def story(watched: Watched) -> None:
        watched.start("sleep")
        await watched.next(ev.ProcessStarted)
        await watched.containerizer.close(end=True)
        assert len(watched.events) == 1

    tell(story)
