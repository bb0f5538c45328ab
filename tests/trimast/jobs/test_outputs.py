"""Files of a job are read from all agents; the newest attempt of each instance counts."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from agent.sandbox.job_files import add_job_files_route
from agent.sandbox.sandboxes import Sandboxes
from tests.agent.sandbox.test_job_files import sandbox
from tests.trimast.jobs.fake_jobs import a_job
from trimast.auth.principal import ANYBODY, Principal, acting_for
from trimast.jobs.errors import JobFailed
from trimast.jobs.outputs import collect_outputs, fetch_files, list_files
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.net.http_peer import HttpPeer
from trimast.net.http_server import HttpServer

JOB = a_job("job", done=2)
NOWHERE = HttpPeer("127.0.0.1:1")


@contextmanager
def an_agent(
    directory: Path, files: dict[tuple[int, int], dict[str, str]], client: Principal = ANYBODY
) -> Iterator[HttpPeer]:
    """
    Args:
        files: contents by path, by number and attempt.
        client: sends all requests.
    """

    @web.middleware
    async def identify(request: web.Request, handler: Any) -> web.StreamResponse:
        with acting_for(client):
            answer: web.StreamResponse = await handler(request)
            return answer

    boxes = Sandboxes(directory, kept_max=9, age_max_ms=10**9)
    for (number, attempt), contents in files.items():
        place = sandbox(boxes, number, attempt)
        for path, text in contents.items():
            (place / path).write_text(text)
    app = web.Application(middlewares=[identify])
    add_job_files_route(app, boxes, threading.Lock())
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    server = HttpServer(app, host="127.0.0.1", port=0)
    asyncio.run_coroutine_threadsafe(server.start(), loop).result()
    yield HttpPeer(server.address)
    asyncio.run_coroutine_threadsafe(server.stop(), loop).result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture(name="agents")
def _agents(tmp_path: Path) -> Iterator[list[HttpPeer]]:
    first = {(0, 0): {"stdout": "old", "a.npy": "old"}, (1, 0): {"stdout": "one", "a.npy": "1"}}
    with (
        an_agent(tmp_path / "a1", first) as a1,
        an_agent(tmp_path / "a2", {(0, 1): {"stdout": "new"}}) as a2,
    ):
        yield [a2, a1]


def test_the_newest_attempt_of_each_instance_counts(agents: list[HttpPeer]) -> None:
    found = collect_outputs(agents, JOB)
    assert found.by_number == {0: b"new", 1: b"one"}
    assert found.missing == {}
    assert collect_outputs(agents, JOB, numbers={1}).by_number == {1: b"one"}
    assert collect_outputs(agents, JOB, "a.npy").by_number == {1: b"1"}
    assert list_files(agents, JOB, "*.npy").numbers == {0, 1}


def test_agents_that_do_not_answer_are_named(agents: list[HttpPeer]) -> None:
    found = collect_outputs([*agents, NOWHERE], JOB)
    assert found.by_number == {0: b"new", 1: b"one"}
    assert "refused" in found.missing["127.0.0.1:1"]


def test_the_files_of_others_are_refused_with_the_reason(tmp_path: Path) -> None:
    """Also if no instance has ended, so that none is missing."""
    eve = Principal(IdentityKind.USER, "eve", Grant(Level.DEVELOPER))
    with an_agent(tmp_path / "a1", {(0, 0): {"stdout": "x"}}, eve) as agent:
        found = collect_outputs([agent], JOB)
        assert (found.missing, "only for its own work" in found.refused) == ({}, True)
        with pytest.raises(JobFailed, match="eve has the permission logs only for its own work"):
            fetch_files([agent], a_job("job"), "*", tmp_path / "to")


def test_files_are_copied_to_a_directory_for_each_instance(
    agents: list[HttpPeer], tmp_path: Path
) -> None:
    fetched = fetch_files([*agents, NOWHERE], JOB, "*", tmp_path / "to")
    assert {str(path.relative_to(tmp_path / "to")): path.read_text() for path in fetched} == {
        "0/stdout": "new",
        "1/a.npy": "1",
        "1/stdout": "one",
    }
    with pytest.raises(JobFailed, match=r"127\.0\.0\.1:1"):
        fetch_files([NOWHERE], JOB, "*", tmp_path / "to")
    with pytest.raises(JobFailed, match="sandboxes of only 2"):
        fetch_files(agents, a_job("job", done=3), "*", tmp_path / "to")


def test_an_earlier_job_with_the_same_name_does_not_count(tmp_path: Path) -> None:
    """The attempts of a new job begin at 0 again, so the old one may have higher ones."""
    earlier = {(0, 1): {"stdout": "old"}, (1, 0): {"stdout": "old"}}
    later = {(2, 0): {"stdout": "new"}}  # Its fence is 20: see `sandbox`.
    with an_agent(tmp_path / "a1", earlier) as a1, an_agent(tmp_path / "a2", later) as a2:
        assert collect_outputs([a1, a2], a_job("job", index=15)).by_number == {2: b"new"}
        assert collect_outputs([a1], a_job("job", index=15)).numbers == frozenset()
