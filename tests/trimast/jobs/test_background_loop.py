"""Blocking functions in notebooks, where an event loop runs, and their errors."""

import asyncio

import grpc
import pytest

from tests.trimast.framework.fake_master import FakeMaster, run
from tests.trimast.jobs.test_client import Jobs, leader
from trimast.jobs import ClusterError, Job, background_loop, submit

NOWHERE = ("127.0.0.1:1",)


def test_requests_work_while_an_event_loop_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background_loop, "TIMEOUT_S", 0.1)

    async def cell() -> None:
        with pytest.raises(ClusterError, match="no master leads"):
            Job("sweep", NOWHERE).cancel()

    asyncio.run(cell())


def test_requests_work_in_a_forked_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """It has none of the threads of its parent."""
    assert background_loop.run(asyncio.sleep(0, 1)) == 1
    monkeypatch.setattr(background_loop, "_background", background_loop._background)
    background_loop._after_fork()
    assert background_loop.run(asyncio.sleep(0, 2)) == 2


def refused(jobs: Jobs, error: type[Exception], text: str) -> None:
    def cell(address: str) -> None:
        with pytest.raises(error, match=text):
            submit("true", masters=address)

    async def main() -> None:
        master = FakeMaster()
        master.jobs = jobs
        async with master:
            await asyncio.to_thread(cell, master.address)

    run(main())


def test_a_wrong_field_is_a_value_error() -> None:
    refused(leader((grpc.StatusCode.INVALID_ARGUMENT, "count: no")), ValueError, "^count: no$")


def test_other_refusals_are_cluster_errors() -> None:
    refused(leader((grpc.StatusCode.ALREADY_EXISTS, "job exists")), ClusterError, "^job exists$")
