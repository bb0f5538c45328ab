"""Real processes: process groups, sandboxes, output, users and inherited files."""

import asyncio
import os
import stat
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, FRAMEWORK, KEY, OTHER, task_info
from tests.harness.conditions import until
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import ProcessExited, ProcessStarted, StartFailed
from trimast.agent.core.limits import Isolation
from trimast.agent.launcher.processes import process_facts
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.launcher_link import LauncherUnusable
from trimast.agent.runtime.uids import UidAllocator
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId, TaskId, TaskKey


class Node:
    """One containerizer on a real directory."""

    def __init__(self, root: Path) -> None:
        self.boxes = Sandboxes(root / "boxes")
        self.events: asyncio.Queue[ContainerEvent] = asyncio.Queue()
        uids = UidAllocator(root, range(900_000, 900_010))
        self.processes = LauncherContainerizer(
            root / "launcher",
            self.boxes,
            self.events.put_nowait,
            idle_s=5,
            isolation=IsolationSettings(Isolation.PROCESS, client_uids=uids),
        )

    def start(self, line: str, *, key: TaskKey = KEY, user: str = "", **command: Any) -> None:
        task = replace(task_info(key), command=CommandInfo(line, **command))
        self.processes.start(StartProcess(AGENT, key, 7, task, user))

    async def event(self) -> ContainerEvent:
        async with asyncio.timeout(20):
            return await self.events.get()

    async def output(self, line: str, **more: Any) -> str:
        """The output of a task that must succeed."""
        self.start(line, **more)
        started = await self.event()
        assert isinstance(started, ProcessStarted), started
        assert await self.event() == ProcessExited(KEY, 7, 0, None), self.written("stderr")
        return self.written("stdout")

    def written(self, name: str) -> str:
        box = self.boxes.find(KEY)
        assert box is not None
        return (box / name).read_text()

    async def file(self, name: str) -> str:
        """The content of a file, once a task has written it."""
        box = self.boxes.find(KEY)
        assert box is not None
        path = box / name
        await until(lambda: path.exists() and bool(path.read_text()))
        return self.written(name)


@pytest.fixture
def passable() -> Iterator[Path]:
    """A directory that every user can reach, unlike those below `tmp_path`."""
    with TemporaryDirectory() as name:
        yield Path(name)


@pytest.fixture
def run_passable(passable: Path) -> Callable[[Callable[[Node], Awaitable[None]]], None]:
    return runner(passable)


@pytest.fixture
def run(tmp_path: Path) -> Callable[[Callable[[Node], Awaitable[None]]], None]:
    return runner(tmp_path)


def runner(tmp_path: Path) -> Callable[[Callable[[Node], Awaitable[None]]], None]:
    def run(story: Callable[[Node], Awaitable[None]]) -> None:
        async def main() -> None:
            node = Node(tmp_path)
            try:
                await node.processes.open()
                await story(node)
            finally:
                await node.processes.close(end=True)

        tmp_path.chmod(0o755)
        asyncio.run(main())

    return run


Run = Callable[[Callable[[Node], Awaitable[None]]], None]


def is_gone(pid: int) -> bool:
    """Also true for a zombie."""
    try:
        return b") Z " in Path(f"/proc/{pid}/stat").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return True


def test_with_isolation_cgroup_and_no_cgroups_the_agent_does_not_start(tmp_path: Path) -> None:
    async def main() -> None:
        boxes = Sandboxes(tmp_path / "boxes")
        # The name of a cgroup cannot have two lines.
        isolation = IsolationSettings(Isolation.CGROUP, "two\nlines")
        processes = LauncherContainerizer(
            tmp_path / "launcher", boxes, lambda event: None, isolation=isolation
        )
        with pytest.raises(LauncherUnusable, match="--isolation auto runs without"):
            await processes.open()
        await until(lambda: "launcher_ended" in (tmp_path / "launcher/log").read_text())

    asyncio.run(main())


def test_output_goes_to_two_files_in_the_sandbox(run: Run) -> None:
    async def story(node: Node) -> None:
        assert await node.output("echo out; echo err >&2; pwd") == f"out\n{node.boxes.find(KEY)}\n"
        assert node.written("stderr") == "err\n"

    run(story)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start tasks of other users")
def test_a_client_cannot_read_the_secrets_of_another(run_passable: Run) -> None:
    async def story(node: Node) -> None:
        keep = "echo $SECRET > s.txt; touch ready; exec sleep 60"
        secret = (("SECRET", "of ann"),)
        node.start(keep, key=OTHER, user="client:ann", environment=secret)
        started = await node.event()
        assert isinstance(started, ProcessStarted)
        box = node.boxes.find(OTHER)
        assert box is not None
        await until((box / "ready").exists)
        reads = f"cat {box}/s.txt /proc/{started.pid}/environ | tr '\\0' '\\n' | grep 'of ann'"
        line = f"{reads} || echo none; test -e /proc/{started.pid} || echo hidden"
        assert await node.output(line, user="client:bob") == "none\nhidden\n"
        assert (box / "s.txt").read_text() == "of ann\n"

    run_passable(story)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may run tasks as others")
def test_a_task_of_another_user_cannot_read_a_sandbox(run_passable: Run) -> None:
    async def story(node: Node) -> None:
        node.start("echo secret; echo secret > file; sleep 60", key=OTHER)
        assert isinstance(await node.event(), ProcessStarted)
        victim = node.boxes.find(OTHER)
        assert victim is not None
        await until(lambda: (victim / "file").exists())
        look = f"ls {victim.parent.parent}/runs/7; cat {victim}/file; cat {victim}/stdout"
        line = f"echo mine > own; cat $MESOS_SANDBOX/own; {look}; true"
        assert await node.output(line, user="nobody") == "mine\n"
        assert node.written("stderr").count("Permission denied") == 3

    run_passable(story)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may run tasks as others")
@pytest.mark.parametrize(
    ("users", "mode"), [(("nobody", "nobody"), 0o700), (("daemon", "nobody"), 0o755)]
)
def test_a_group_s_directory_is_private_unless_its_tasks_have_different_users(
    run_passable: Run, users: tuple[str, str], mode: int
) -> None:
    async def story(node: Node) -> None:
        for key, user in zip((OTHER, KEY), users, strict=True):
            task = replace(task_info(key), command=CommandInfo("ls group/"))
            node.processes.start(StartProcess(AGENT, key, 7, task, user, ExecutorId("pair")))
            assert isinstance(await node.event(), ProcessStarted)
            assert await node.event() == ProcessExited(key, 7, 0, None), user
        box = node.boxes.find(KEY)
        assert box is not None
        assert stat.S_IMODE((box / "group").stat().st_mode) == mode

    run_passable(story)


def test_a_task_reads_nothing_and_inherits_nothing(run: Run) -> None:
    async def story(node: Node) -> None:
        assert await node.output("cat; ls -l /proc/self/fd | wc -l") == "5\n"

    run(story)


def test_a_program_gets_its_arguments_as_they_are(run: Run) -> None:
    async def story(node: Node) -> None:
        arguments = ("name", "-c", 'echo "$0" "$@"', "a b", "$X", "*")
        assert await node.output("sh", shell=False, arguments=arguments) == "a b $X *\n"

    run(story)


def test_a_task_leads_a_session_and_group_of_its_own(run: Run) -> None:
    async def story(node: Node) -> None:
        node.start("ps -o pid=,pgid=,sid= -p $$ || cut -d' ' -f1,5,6 /proc/$$/stat")
        started = await node.event()
        assert isinstance(started, ProcessStarted)
        await node.event()
        assert node.written("stdout").split() == [str(started.pid)] * 3

    run(story)


def test_sigterm_reaches_the_whole_process_group(run: Run) -> None:
    async def story(node: Node) -> None:
        node.start(
            "trap 'wait; exit 3' TERM; (trap 'echo child; exit' TERM; echo $BASHPID > x; "
            "echo > ready; while :; do sleep 0.05; done) & wait; wait"
        )
        await node.event()
        await node.file("ready")
        node.processes.terminate(KEY, 7, reports_killed=True)
        assert await node.event() == ProcessExited(KEY, 7, 3, None)
        assert node.written("stdout") == "child\n"

    run(story)


def test_sigkill_reaches_the_whole_process_group(run: Run) -> None:
    async def story(node: Node) -> None:
        node.start(
            "trap '' TERM; sh -c 'trap \"\" TERM; echo $$ > child; sleep 60; sleep 60' & wait"
        )
        await node.event()
        child = int(await node.file("child"))
        node.processes.terminate(KEY, 7, reports_killed=True)
        assert process_facts(child) is not None
        node.processes.kill(KEY, 7)
        assert await node.event() == ProcessExited(KEY, 7, None, 9)
        await until(lambda: is_gone(child))

    run(story)


def test_background_processes_terminate_with_their_task(run: Run) -> None:
    async def story(node: Node) -> None:
        node.start("sleep 60 & echo $! > child")
        await node.event()
        assert await node.event() == ProcessExited(KEY, 7, 0, None)
        child = int(await node.file("child"))
        await until(lambda: is_gone(child))

    run(story)


def test_a_stopped_task_can_be_killed(run: Run) -> None:
    async def story(node: Node) -> None:
        node.start("echo > ready; kill -STOP $$")
        await node.event()
        await node.file("ready")
        node.processes.kill(KEY, 7)
        assert await node.event() == ProcessExited(KEY, 7, None, 9)

    run(story)


def test_many_tasks_can_run_at_once(run: Run) -> None:
    async def story(node: Node) -> None:
        keys = {TaskKey(FRAMEWORK, TaskId(f"t{number}")) for number in range(50)}
        for key in keys:
            node.start("true", shell=False, key=key)
        exits: set[TaskKey] = set()
        while len(exits) < len(keys):
            event = await node.event()
            if isinstance(event, ProcessExited):
                assert event.exit_code == 0
                exits.add(event.key)

    run(story)


@pytest.mark.parametrize(
    ("line", "more", "why"),
    [
        ("/no/such", {"shell": False}, "No such file or directory: '/no/such'"),
        ("/etc/passwd", {"shell": False}, "Permission denied"),
        ("true", {"user": "nobody-knows"}, "user 'nobody-knows' does not exist"),
        ("true\0", {"shell": False}, "null"),
    ],
)
def test_the_reason_of_a_failed_start_is_reported(
    run: Run, line: str, more: dict[str, Any], why: str
) -> None:
    async def story(node: Node) -> None:
        node.start(line, **more)
        failed = await node.event()
        assert isinstance(failed, StartFailed)
        assert why in failed.reason

    run(story)


def test_an_id_too_long_for_a_directory_fails_its_own_task_only(run: Run) -> None:
    async def story(node: Node) -> None:
        node.start("true", key=TaskKey(FRAMEWORK, TaskId("ü" * 200)))
        failed = await node.event()
        assert isinstance(failed, StartFailed)
        assert "File name too long" in failed.reason
        assert await node.output("echo on") == "on\n"

    run(story)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a process as another user")
def test_a_task_runs_as_its_user_who_owns_the_sandbox(run: Run, tmp_path: Path) -> None:
    for directory in [tmp_path, *tmp_path.parents][:-2]:
        if not directory.stat().st_mode & stat.S_IXOTH:
            directory.chmod(directory.stat().st_mode | stat.S_IXOTH)

    async def story(node: Node) -> None:
        output = await node.output("id -un; id -Gn; touch mine && echo $USER", user="daemon")
        assert output.split() == ["daemon", "daemon", "daemon"]
        box = node.boxes.find(KEY)
        assert box is not None
        assert box.owner() == (box / "mine").owner() == (box / "stdout").owner() == "daemon"

    run(story)
