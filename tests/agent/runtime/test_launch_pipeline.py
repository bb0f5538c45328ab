"""A task that cannot be prepared fails alone, also if that is because of a bug."""

import asyncio
import errno
import os
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.fetcher_rig import Rig, fetching
from tests.harness.agent.one_agent import AGENT, KEY, OTHER, task_info
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.events import ProcessExited, ProcessStarted, StartFailed
from trimast.agent.core.limits import Isolation
from trimast.agent.launcher.launch import Launch, StartFailure, report_of
from trimast.agent.launcher.messages import LaunchPhase
from trimast.agent.runtime.command_line import CannotStart
from trimast.agent.runtime.containerizer import ContainerEvent
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.agent.runtime.launch_pipeline import (
    LaunchPreparerPool,
    permitted_uris,
    termination_event,
)
from trimast.agent.runtime.launcher_containerizer import LauncherContainerizer
from trimast.agent.runtime.secrets import TaskSecrets
from trimast.agent.runtime.uids import UidAllocator
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.framework.operations import create_volume
from trimast.model.command import CommandInfo, Uri
from trimast.model.ids import FrameworkId, LaunchId, TaskKey
from trimast.model.jobs.start_error import StartError


@pytest.mark.parametrize(
    ("error", "why"),
    [
        (CannotStart("no such user"), "Cannot start the task: no such user"),
        (KeyError("a bug"), "Cannot start the task: an internal error of the agent, see its log"),
    ],
)
def test_a_task_that_cannot_be_prepared_fails_alone(error: Exception, why: str) -> None:
    class FakePreparer:
        def prepare(self, order: StartProcess) -> str:
            if order.key == KEY:
                raise error
            return "prepared"

    async def main() -> None:
        outcomes: asyncio.Queue[Any] = asyncio.Queue()
        preparing: Any = FakePreparer()
        threads = LaunchPreparerPool(
            preparing, lambda _control, outcome: outcomes.put_nowait(outcome)
        )
        for key in (KEY, OTHER):
            threads.add(StartProcess(AGENT, key, 7, task_info(key), ""))
        async with asyncio.timeout(20):
            failed, prepared = await outcomes.get(), await outcomes.get()
        await threads.close()
        assert isinstance(failed, StartFailed)
        assert failed.reason.startswith(why)
        assert prepared == "prepared"

    asyncio.run(main())


def test_a_framework_gets_only_the_stored_files_of_its_owner(tmp_path: Path) -> None:
    sandbox = Sandboxes(tmp_path, owner_of=lambda *_: "bob").create(AGENT, KEY, 7)
    uris = tuple(Uri(f"trimast:{user}#sha256={'0' * 64}") for user in ("", "ann"))
    order = StartProcess(
        AGENT, KEY, 7, replace(task_info(), command=CommandInfo("", uris=uris)), ""
    )
    assert [uri.uploader for uri in permitted_uris(order, sandbox)] == ["bob"] * 2


class Node:
    def __init__(self, root: Path, rig: Rig) -> None:
        self.server = rig.server
        self.boxes = Sandboxes(root / "boxes")
        self.events: asyncio.Queue[ContainerEvent] = asyncio.Queue()
        uids = UidAllocator(root, range(900_000, 900_010))
        self.processes = LauncherContainerizer(
            root / "launcher",
            self.boxes,
            self.events.put_nowait,
            idle_s=5,
            fetcher=rig.fetcher,
            isolation=IsolationSettings(Isolation.PROCESS, client_uids=uids),
        )

    def start(self, line: str, *uris: Uri, user: str = "") -> None:
        task = replace(task_info(), command=CommandInfo(line, uris=uris))
        self.processes.start(StartProcess(AGENT, KEY, 7, task, user))

    async def event(self) -> ContainerEvent:
        async with asyncio.timeout(20):
            return await self.events.get()


def tell(root: Path, story: Callable[[Node], Awaitable[None]]) -> None:
    async def main() -> None:
        async with fetching(root) as rig:
            node = Node(root, rig)
            await node.processes.open()
            try:
                await story(node)
            finally:
                await node.processes.close(end=True)

    asyncio.run(main())


def test_uris_are_in_the_sandbox_when_the_task_starts(tmp_path: Path) -> None:
    async def story(node: Node) -> None:
        node.server.pages = {"/run": b"#!/bin/sh\necho it runs\n"}
        node.start("./run", node.server.uri("/run", executable=True))
        assert isinstance(await node.event(), ProcessStarted)
        assert await node.event() == ProcessExited(KEY, 7, 0, None)
        box = node.boxes.find(KEY)
        assert box is not None
        assert (box / "stdout").read_text() == "it runs\n"

    tell(tmp_path, story)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may run tasks as others")
def test_files_belong_to_the_uid_of_the_client(tmp_path: Path) -> None:
    async def story(node: Node) -> None:
        node.server.pages = {"/a": b"x"}
        node.start("echo more >> a", node.server.uri("/a"), user="client:ann")
        assert isinstance(await node.event(), ProcessStarted)
        assert await node.event() == ProcessExited(KEY, 7, 0, None)
        box = node.boxes.find(KEY)
        assert box is not None
        assert ((box / "a").read_text(), (box / "a").stat().st_uid) == ("xmore\n", 900_000)

    tell(tmp_path, story)


def test_a_task_fails_if_a_uri_cannot_be_fetched(tmp_path: Path) -> None:
    async def story(node: Node) -> None:
        node.start("true", node.server.uri("/missing"))
        failed = await node.event()
        assert isinstance(failed, StartFailed)
        uri = f"http://{node.server.address}/missing"
        assert f"cannot fetch '{uri}': 127.0.0.1 returned HTTP 404" in failed.reason

    tell(tmp_path, story)


def test_a_bug_in_the_fetcher_fails_only_its_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken(*_: object, **__: object) -> None:
        raise KeyError("a bug")

    monkeypatch.setattr(Fetcher, "fetch", broken)

    async def story(node: Node) -> None:
        node.start("true", node.server.uri("/x"))
        failed = await node.event()
        assert isinstance(failed, StartFailed)
        assert "an internal error of the agent, see its log: KeyError: 'a bug'" in failed.reason

    tell(tmp_path, story)


def test_a_task_killed_while_fetching_never_starts(tmp_path: Path) -> None:
    async def story(node: Node) -> None:
        node.start("true", node.server.uri("/slow"))
        await node.server.is_waiting.wait()
        node.processes.cancel_start(KEY, 7)
        failed = await node.event()
        assert isinstance(failed, StartFailed)
        assert "killed while its files or its environment were being prepared" in failed.reason

    tell(tmp_path, story)


def test_nothing_is_prepared_for_a_task_that_was_killed_before(tmp_path: Path) -> None:
    async def story(node: Node) -> None:
        node.start("true", node.server.uri("/slow"))
        node.processes.cancel_start(KEY, 7)
        failed = await node.event()
        assert isinstance(failed, StartFailed)
        assert node.server.asked == []

    tell(tmp_path, story)
    assert not list(tmp_path.rglob("runs"))


def test_an_agent_that_closes_while_fetching_starts_nothing(tmp_path: Path) -> None:
    async def story(node: Node) -> None:
        node.start("true", node.server.uri("/slow"))
        await node.server.is_waiting.wait()
        await node.processes.close(end=False)
        assert node.events.empty()

    tell(tmp_path, story)


@pytest.mark.parametrize("known_by", ["order", "launch", "framework"])
def test_slow_preparations_of_one_user_do_not_delay_another(known_by: str) -> None:
    released = threading.Event()
    owners = ["bob"] * 200 + ["ann"]

    class SlowForBob:
        def prepare(self, order: StartProcess) -> None:
            if owners[order.fence] == "bob":
                released.wait()

    def owner_of_launch(_key: TaskKey, fence: int) -> str:
        return owners[fence] if known_by == "launch" else ""

    async def main() -> None:
        served: asyncio.Queue[str] = asyncio.Queue()
        preparer: Any = SlowForBob()
        pool = LaunchPreparerPool(
            preparer, lambda order, _: served.put_nowait(owners[order.fence]), owner_of_launch
        )
        for fence, owner in enumerate(owners):
            framework = owner if known_by == "framework" else f"framework-{fence}"
            key = TaskKey(FrameworkId(framework), KEY.task_id)
            named_owner = owner if known_by == "order" else ""
            pool.add(StartProcess(AGENT, key, fence, task_info(), "", owner=named_owner))
        try:
            assert await asyncio.wait_for(served.get(), 20) == "ann"
        finally:
            released.set()
            await pool.close()

    asyncio.run(main())


def test_the_self_test_does_not_wait_for_the_hand_over_of_large_volumes() -> None:
    released = threading.Event()
    started = threading.Semaphore(0)

    class SlowPreparer:
        def prepare(self, _order: StartProcess) -> None:
            started.release()
            released.wait()

    async def main() -> None:
        preparer: Any = SlowPreparer()
        pool = LaunchPreparerPool(preparer, lambda *_: None)
        volume = create_volume("db", "data", "data", disk_mib=1).resources
        try:
            for _ in range(2):
                pool.add(StartProcess(AGENT, KEY, 7, replace(task_info(), resources=volume), ""))
                assert await asyncio.to_thread(started.acquire, timeout=20)
            await asyncio.wait_for(pool.run_after_current_work(lambda: None), 20)
        finally:
            released.set()
            await pool.close()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("reason", "number", "is_declined"),
    [
        ("any wording", errno.EMFILE, True),
        ("[Errno 24] is only text", 0, False),
    ],
)
def test_a_launcher_declines_tasks_when_it_lacks_descriptors(
    tmp_path: Path, reason: str, number: int | None, is_declined: bool
) -> None:
    launch = Launch(LaunchId(KEY, 7), LaunchPhase.FAILED, reason=reason, errno=number)
    event = termination_event(launch.name, report_of(launch), "", TaskSecrets(tmp_path))
    assert event == StartFailed(
        KEY, 7, f"Cannot start the task: {reason}", is_declined=is_declined, start_error=None
    )


def test_a_forked_child_reports_its_errno() -> None:
    written = StartFailure.from_error(OSError(errno.EMFILE, "full")).encode()
    assert StartFailure.decode(written) == StartFailure(
        "[Errno 24] full", errno.EMFILE, StartError.OTHER
    )
