"""An instance waits out a transient error, and is not charged for it."""

import asyncio
import hashlib
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.harness.agent.fetcher_rig import fetching
from tests.harness.agent.hostile_archives import a_file, tar
from tests.harness.agent.job_tasks import KEY, a_job, order_for
from tests.harness.agent.one_agent import (
    AGENT,
    OTHER,
    feed,
    last_report,
    of_type,
    on_disk,
    said,
    started,
    task_info,
    welcomed_agent,
)
from tests.harness.faults.small_disks import needs_small_disks, small_disk
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import ExitAgent, StartProcess, TerminateProcess
from trimast.agent.launcher.messages import StartTask
from trimast.agent.runtime import launch_pipeline
from trimast.agent.sandbox.fetcher import start_wait
from trimast.agent.sandbox.fetcher.settings import FetchFailed, NoSpace, Unavailable
from trimast.agent.sandbox.fetcher.start_wait import StartWait
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.model.command import CommandInfo, Uri
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.task_lifecycle import TaskState

CLOSED = Uri("http://127.0.0.1:1/x")


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The clock of the waits, which only the test advances."""
    clock = SimpleNamespace(now_s=0)
    clock.monotonic = lambda: clock.now_s
    monkeypatch.setattr(start_wait, "time", clock)
    monkeypatch.setattr(start_wait, "FIRST_DELAY_MS", 0)
    return clock


def test_a_fetch_continues_with_the_uri_that_has_failed(tmp_path: Path) -> None:
    async def main() -> None:
        async with fetching(tmp_path) as rig:
            rig.server.pages = {"/a": b"a", "/b": b"b"}
            rig.server.errors = {"/b": [429, 503]}
            reasons: list[str] = []
            uris = (rig.server.uri("/a"), rig.server.uri("/b", cache=True))
            await rig.fetcher.fetch(uris, rig.box, None, wait=StartWait(reasons.append, 60))
            assert rig.server.asked == ["/a", "/b", "/b", "/b"]
            assert "HTTP 503" in reasons[0]
            assert (rig.box / "b").read_text() == "b"

    asyncio.run(main())


@pytest.mark.parametrize("allow_loopback", [True, False])
def test_a_missing_or_forbidden_file_is_not_awaited(tmp_path: Path, allow_loopback: bool) -> None:
    async def main() -> None:
        async with fetching(tmp_path, allow_loopback=allow_loopback) as rig:
            with pytest.raises(FetchFailed) as raised:
                await rig.fetch(Uri(rig.server.uri("/x").value.replace("127.0.0.1", "localhost")))
            assert raised.type is FetchFailed

    asyncio.run(main())


def test_progress_renews_the_patience(clock: SimpleNamespace) -> None:
    async def step() -> None:
        clock.now_s += 20
        raise Unavailable("away")

    with pytest.raises(Unavailable):
        asyncio.run(StartWait(print, 60).retry(step, progress=lambda: min(clock.now_s, 100)))
    assert clock.now_s == 160


def test_slow_files_from_the_masters_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(start_wait, "SLOW_S", 0)
    reasons: list[str] = []

    async def main() -> None:
        async with fetching(tmp_path) as rig:
            uri = Uri(f"trimast:#sha256={hashlib.sha256(b'x').hexdigest()}", output_file="x")
            rig.content[uri.content_name] = b"x"
            await rig.fetcher.fetch((uri,), rig.box, None, wait=StartWait(reasons.append, 60))

    asyncio.run(main())
    assert reasons == ["its files have not yet arrived from the masters"]


def test_a_slow_unpack_is_not_blamed_on_the_masters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(start_wait, "SLOW_S", 0)
    archive = tar(a_file("x"))
    digest = hashlib.sha256(archive).hexdigest()
    uri = Uri(f"trimast:#sha256={digest}", output_file="x.tar", extract=True, cache=True)
    second_box = tmp_path / "second"
    second_box.mkdir()
    reasons: list[str] = []

    async def main() -> None:
        async with fetching(tmp_path) as rig:
            rig.content[uri.content_name] = archive
            await rig.fetch(uri)
            await rig.fetcher.fetch((uri,), second_box, None, wait=StartWait(reasons.append, 60))

    asyncio.run(main())
    assert (second_box / "x").exists()
    assert reasons == []


@pytest.mark.parametrize(
    ("key", "waited_s", "is_declined"),
    [(KEY, 60, True), (OTHER, 0, False)],
)
def test_an_instance_returns_to_the_queue_and_the_task_of_a_framework_fails(
    tmp_path: Path,
    clock: SimpleNamespace,
    key: TaskKey,
    waited_s: int,
    is_declined: bool,
) -> None:
    def on_postponed(event: ev.StartPostponed) -> None:
        assert event.reason.startswith("waiting to start: cannot fetch")
        clock.now_s += 30

    async def main() -> ev.StartFailed | None:
        sandboxes = Sandboxes(tmp_path / "sandboxes")
        sandboxes.create(AGENT, key, 7)
        failures = asyncio.Queue[ev.StartFailed | None]()
        task = replace(task_info(key), command=CommandInfo("", uris=(CLOSED,)))
        prepared = StartTask(LaunchId(key, 7), "true", (), {}, "", "", "", None), None
        async with fetching(tmp_path) as rig:
            fetches = launch_pipeline.LaunchFetcher(
                rig.fetcher,
                sandboxes,
                lambda _run, _prepared, failure: failures.put_nowait(failure),
                on_postponed,
            )
            fetches.begin(StartProcess(AGENT, key, 7, task, ""), prepared)
            return await failures.get()

    failure = asyncio.run(main())
    assert failure is not None
    assert (clock.now_s, failure.is_declined) == (waited_s, is_declined)


def agent_with_postponed_instance() -> Agent:
    agent = welcomed_agent()
    said(agent, ev.RunTasks((order_for(a_job(time_limit="10s")),)))
    on_disk(agent)
    feed(agent, ev.StartPostponed(KEY, 7, "first"), ev.StartPostponed(KEY, 7, "first"))
    return agent


def test_a_wait_is_reported_once_and_does_not_count_toward_the_time_limit() -> None:
    agent = agent_with_postponed_instance()
    report = last_report(agent, KEY)
    assert (report.state, report.sequence, report.message) == (TaskState.STARTING, 1, "first")
    effects = feed(agent, started(KEY), ev.DeadlinePassed(), now_ms=50_000)
    assert not of_type(effects, TerminateProcess)
    assert of_type(feed(agent, ev.DeadlinePassed(), now_ms=60_000), TerminateProcess)


def test_a_wait_does_not_delay_a_restart_of_the_agent() -> None:
    agent = agent_with_postponed_instance()
    feed(agent, ev.StopRequested(end_tasks=False))
    assert of_type(on_disk(agent), ExitAgent)


@needs_small_disks
@pytest.mark.parametrize(("count", "size_kib"), [(1, 2_500), (1, 1_500), (300, 0)])
def test_a_lack_of_bytes_or_inodes_is_recognized(tmp_path: Path, count: int, size_kib: int) -> None:
    archive = tar(*(a_file(str(number), bytes(1024 * size_kib)) for number in range(count)))
    digest = hashlib.sha256(archive).hexdigest()
    uri = Uri(f"trimast:#sha256={digest}", output_file="files.tar", cache=True)

    async def main() -> None:
        async with fetching(tmp_path) as rig:
            rig.content[uri.content_name] = archive
            with pytest.raises(NoSpace):
                await rig.fetcher.fetch((uri,), rig.box, None)

    with small_disk(tmp_path, 2, inodes=200):
        asyncio.run(main())
