"""An agent replaces a launcher of another build, and no task notices."""

import asyncio
import os
import signal

import psutil
import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, KEY, OTHER, task_info
from tests.harness.conditions import until
from trimast.agent.core.effects import FindProcess, StartProcess
from trimast.agent.core.events import ProcessExited, ProcessStarted
from trimast.agent.core.limits import Isolation
from trimast.agent.launcher.wire import REPORTS
from trimast.agent.runtime import launcher_link
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo

WAIT = "until test -e go; do sleep 0.02; done"


class Machine:
    """A machine whose agent can be restarted with another build."""

    def __init__(self, root, monkeypatch):
        self.root = root
        self.boxes = Sandboxes(root / "boxes")
        self.monkeypatch = monkeypatch
        self.events = []

    async def start_agent(self, build):
        self.monkeypatch.setattr(launcher_link, "build_version", lambda: build)
        self.agent = LauncherContainerizer(
            self.root / "launcher",
            self.boxes,
            self.events.append,
            isolation=IsolationSettings(Isolation.PROCESS),
        )
        await self.agent.open()
        for event in self.events:
            if isinstance(event, ProcessStarted):
                self.agent.find(FindProcess(AGENT, event.key, 7))
        self.upgrade = asyncio.create_task(self.agent.upgrade.run())

    async def stop_agent(self, *, end=False):
        self.upgrade.cancel()
        await self.agent.close(end=end)

    async def restart_agent(self, build):
        """Return the pid of the launcher that the previous agent had."""
        launcher = self.agent.link.pid
        await self.stop_agent()
        await self.start_agent(build)
        return launcher

    async def run(self, script, key=KEY):
        task = replace(task_info(key), command=CommandInfo(f"touch ready; {script}"))
        self.agent.start(StartProcess(AGENT, key, 7, task, ""))
        await until(lambda: bool(self.find(ProcessStarted, key)))
        await until((self.boxes.find(key) / "ready").exists)
        return self.find(ProcessStarted, key)[0].pid

    def find(self, kind, key=KEY):
        return [event for event in self.events if isinstance(event, kind) and event.key == key]

    async def finish(self, key=KEY):
        (self.boxes.find(key) / "go").touch()
        await until(lambda: bool(self.find(ProcessExited, key)))
        return self.find(ProcessExited, key)[0].exit_code

    async def wait_for_obstacle(self, text):
        await until(lambda: text in self.agent.upgrade.problem)

    async def wait_for_replacement(self, launcher: int):
        await until(lambda: self.agent.link.pid not in (0, launcher))
        await until(lambda: not self.agent.upgrade.problem)
        assert not self.agent.link.is_outdated


@pytest.fixture
def run(tmp_path, monkeypatch):
    async def main(story):
        machine = Machine(tmp_path, monkeypatch)
        await machine.start_agent("old")
        try:
            await story(machine)
        finally:
            await machine.stop_agent(end=True)

    return lambda story: asyncio.run(main(story))


def test_a_task_keeps_its_process_and_its_exit_code(run):
    async def story(machine):
        pid = await machine.run(f"{WAIT}; exit 3")
        await machine.wait_for_replacement(await machine.restart_agent("new"))
        await until(lambda: len(machine.find(ProcessStarted)) == 2)
        assert {event.pid for event in machine.find(ProcessStarted)} == {pid}
        assert await machine.finish() == 3

    run(story)


def test_a_launcher_of_the_same_build_stays(run):
    async def story(machine):
        await machine.run(WAIT)
        launcher = await machine.restart_agent("old")
        assert (machine.agent.link.pid, machine.agent.link.is_outdated) == (launcher, False)

    run(story)


def test_the_replacement_waits_for_a_stop_that_an_earlier_agent_has_begun(run):
    async def story(machine):
        await machine.run(WAIT, OTHER)
        await machine.run(f"trap 'touch signalled' TERM; touch trapped; {WAIT}; exit 5")
        await until((machine.boxes.find(KEY) / "trapped").exists)
        machine.agent.terminate(KEY, 7, reports_killed=True)
        await until((machine.boxes.find(KEY) / "signalled").exists)
        launcher = await machine.restart_agent("new")
        await machine.wait_for_obstacle(f"task {KEY.task_id} is stopping")
        assert machine.agent.link.pid == launcher
        assert await machine.finish() == 5
        await machine.wait_for_replacement(launcher)
        assert await machine.finish(OTHER) == 0

    run(story)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user")
def test_the_replacement_waits_for_a_task_that_has_changed_its_user(run):
    async def story(machine):
        pid = await machine.run("exec setpriv --reuid 900001 sleep 600")
        os.chown(machine.boxes.find(KEY), 900_000, -1)
        await until(lambda: psutil.Process(pid).uids().real == 900_001)
        launcher = await machine.restart_agent("new")
        await machine.wait_for_obstacle("has changed its user")
        os.kill(pid, signal.SIGKILL)
        await machine.wait_for_replacement(launcher)

    run(story)


def test_a_launcher_without_a_keeper_stays_until_its_tasks_have_exited(run):
    async def story(machine):
        await machine.run(f"{WAIT}; exit 4")
        keeper = psutil.Process(machine.agent.link.pid).parent()
        keeper.kill()
        await until(lambda: psutil.Process(machine.agent.link.pid).ppid() != keeper.pid)
        launcher = await machine.restart_agent("new")
        await machine.wait_for_obstacle("its keeper has died")
        assert await machine.finish() == 4
        await machine.wait_for_replacement(launcher)

    run(story)


def test_a_launcher_that_names_no_build_is_not_asked_to_mount_sandboxes(tmp_path):
    """The greeting is that of release 1.2.0, whose ninth field meant something else."""
    link = launcher_link.LauncherLink(tmp_path, on_report=print, on_open=print)
    link._on_greeting(REPORTS.decode(b'["Greeting",1,5,[],"cgroup_v1","",true,true,[],true]'))
    assert (link.can_mount, link.can_mount_sandbox, link.is_outdated) == (True, False, True)
