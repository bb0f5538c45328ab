"""Nested containers: output, exit status and limits."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import KEY, agent_with_running_task
from tests.harness.agent.one_executor import EXECUTOR, agent_with_executor
from tests.harness.conditions import until
from tests.harness.launcher.rig import launch_id
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.tasks.task import Phase
from trimast.agent.core.users import TaskUsers
from trimast.agent.launcher.messages import ExecReport, LaunchPhase, SignalExec, StartExec
from trimast.agent.mesos import nested_containers as subject
from trimast.agent.mesos.nested_containers import NestedContainer, NestedContainers, Parents
from trimast.agent.runtime.exec import ExecFailed, ExecOrder, ExecProcesses
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.access_log import AccessLog
from trimast.mesos.calls import Refusal
from trimast.model.command import CommandInfo
from trimast.process.fair_slots import NoFreeSlot

ORDER = ExecOrder(launch_id("t"), "sh", ["sh"], Path("/box"), has_pipes=True)


class Launcher:
    """A launcher that runs no processes. Tests write the output and make the commands exit."""

    def __init__(self) -> None:
        self.asked: list[StartExec | SignalExec] = []
        self.outputs: dict[int, int] = {}
        self.counted: list[str] = []
        self.fails = False
        self.exec_processes = ExecProcesses(self.hear, Path(os.devnull))
        self.containers = NestedContainers(self.exec_processes, self.counted.append)

    def hear(self, message: StartExec | SignalExec) -> None:
        self.asked.append(message)
        if isinstance(message, SignalExec):
            return
        number = message.number
        if self.fails:
            report = ExecReport(number, LaunchPhase.FAILED, reason="no such", errno=2, at="program")
        else:
            # Opened again, as the launcher does if the agent cannot create a socket.
            self.outputs[number] = os.open(f"/proc/self/fd/{message.files[1]}", os.O_WRONLY)
            report = ExecReport(number, LaunchPhase.RUNNING, 42)
        self.exec_processes.on_report(report)

    def write(self, nested: NestedContainer, data: bytes) -> None:
        os.write(self.outputs[nested.process.number], data)

    def end(self, nested: NestedContainer, code: int) -> None:
        number = nested.process.number
        os.close(self.outputs.pop(number))
        self.exec_processes.on_report(ExecReport(number, LaunchPhase.ENDED, code=code))

    async def launch(self, name: str) -> NestedContainer:
        nested = await self.containers.launch(("parent", name), ORDER)
        self.containers.start_reading(nested)
        return nested


def run(story: Callable[[Launcher], Awaitable[None]]) -> None:
    async def main() -> None:
        launcher = Launcher()
        await story(launcher)
        for file in launcher.outputs.values():
            os.close(file)

    asyncio.run(main())


def test_listeners_receive_output_from_then_on() -> None:
    async def story(launcher: Launcher) -> None:
        nested = await launcher.launch("c")
        first = nested.listen()
        launcher.write(nested, b"one")
        assert await first.next() == ("stdout", b"one")
        second = nested.listen()
        launcher.write(nested, b"two")
        assert await first.next() == await second.next() == ("stdout", b"two")
        launcher.end(nested, 3)
        assert await first.next() is await second.next() is None
        assert nested.ended.result() == 3 << 8
        assert await nested.listen().next() is None
        assert launcher.counted == ["ran"]

    run(story)


def test_a_slow_listener_blocks_the_container_until_it_closes() -> None:
    async def story(launcher: Launcher) -> None:
        nested = await launcher.launch("c")
        slow, quick = nested.listen(), nested.listen()
        async with asyncio.timeout(10):
            for _ in range(subject.QUEUED_CHUNKS_MAX):
                launcher.write(nested, b"x")
                assert await quick.next() == ("stdout", b"x")
            launcher.write(nested, b"y")
            await until(lambda: any(waiting.full() for waiting in nested.listeners))
            slow.close()
            assert await quick.next() == ("stdout", b"y")
            launcher.end(nested, 0)
            assert await quick.next() is None

    run(story)


def test_the_exit_status_includes_signals() -> None:
    async def story(launcher: Launcher) -> None:
        killed, lost = await launcher.launch("c"), await launcher.launch("d")
        launcher.containers.kill(killed, 15)
        assert launcher.asked[-1] == SignalExec(1, 15)
        launcher.end(killed, -15)
        assert await killed.ended == 15
        launcher.exec_processes.on_launcher_lost()
        os.close(launcher.outputs.pop(lost.process.number))
        assert await lost.ended == 9
        asked = len(launcher.asked)
        launcher.containers.kill(lost, 9)
        assert len(launcher.asked) == asked, "there is nothing to kill"

    run(story)


def test_a_container_that_fails_to_start_is_not_listed() -> None:
    async def story(launcher: Launcher) -> None:
        launcher.fails = True
        with pytest.raises(ExecFailed, match="no such"):
            await launcher.launch("c")
        assert not launcher.containers.is_taken(("parent", "c"))
        assert launcher.counted == ["not_run"]

    run(story)


def test_running_containers_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "RUNNING_MAX", 1)

    async def story(launcher: Launcher) -> None:
        first = await launcher.launch("c")
        with pytest.raises(NoFreeSlot, match="too many nested containers"):
            await launcher.launch("d")
        launcher.end(first, 0)
        await first.ended
        await launcher.launch("d")

    run(story)


def test_the_oldest_exits_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subject, "ENDED_MAX", 1)

    async def story(launcher: Launcher) -> None:
        containers = launcher.containers
        runs = await launcher.launch("runs")
        for name in ("c", "d"):
            launcher.end(await launcher.launch(name), 0)
            await until(lambda: containers.within("parent") == [runs])
        await until(lambda: containers.find(("parent", "c")) is None)
        assert containers.find(("parent", "d")) is not None

    run(story)


TASK = container_id(KEY, 7)


def parents(agent: Agent, *, in_container: bool = False) -> Parents:
    boxes = Sandboxes(Path("/w/slaves"))
    return Parents(agent.state, boxes, lambda key, fence: in_container)


def refusal_of(found: Parents, name: str) -> tuple[int, str]:
    with pytest.raises(Refusal) as refusal:
        found.find(name)
    return refusal.value.status, str(refusal.value)


def test_a_running_task_is_found_by_its_container() -> None:
    parent = parents(agent_with_running_task()).find(TASK)
    assert (parent.key, parent.fence) == (KEY, 7)
    assert str(parent.sandbox).endswith("/frameworks/f/executors/t/runs/7")


def test_an_executor_is_found_and_its_tasks_are_not() -> None:
    agent = agent_with_executor()
    executor = agent.state.executors[EXECUTOR]
    executor.phase = Phase.RUNNING
    parent = parents(agent).find(container_id(EXECUTOR.process_key, executor.fence))
    assert parent.key == EXECUTOR.process_key
    assert refusal_of(parents(agent), TASK)[0] == 404


def test_only_running_tasks_outside_podman_have_nested_containers() -> None:
    agent = agent_with_running_task()
    assert refusal_of(parents(agent, in_container=True), TASK)[0] == 409
    agent.state.tasks[KEY].is_paused = True
    assert "paused" in refusal_of(parents(agent), TASK)[1]
    agent.state.tasks[KEY].phase = Phase.ENDED
    assert refusal_of(parents(agent), TASK) == (404, f"Container '{TASK}' cannot be found")


def test_a_command_inherits_the_settings_of_its_task(tmp_path: Path) -> None:
    log = AccessLog(tmp_path)
    log.begin_call("10.0.0.7")
    found = parents(agent_with_running_task())
    parent = found.find(TASK)
    order = found.order(parent, CommandInfo("true"))
    assert (order.launch, order.environment, order.user) == (parent.launch, None, None)
    assert (order.program, order.arguments) == ("/bin/sh", ["sh", "-c", "true"])
    order = found.order(parent, CommandInfo("true", environment=(("A", "b"),)))
    assert order.environment is not None
    assert (order.environment["A"], order.environment["MESOS_TASK_ID"]) == ("b", "t")
    assert {"CUDA_VISIBLE_DEVICES", "TRIMAST_GPUS"} <= {*order.inherited}, "it keeps to its GPUs"
    agent = agent_with_running_task()
    agent.state.rules = replace(agent.state.rules, task_users=TaskUsers(("web",)))
    with pytest.raises(Refusal, match="may not run as user 'root'"):
        parents(agent).order(parent, CommandInfo("true", user="root"))
    assert len(list(log.file.lines())) == 1, "the refusal is noted"
    unknown = replace(CommandInfo("true"), user="nobody-at-all")
    with pytest.raises(Refusal, match="does not exist on this machine"):
        found.order(parent, unknown)
