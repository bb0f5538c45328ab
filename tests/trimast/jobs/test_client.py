"""Requests about jobs meet leaders that end before they answer."""

import json
from collections.abc import Awaitable, Callable
from typing import Any

import grpc
import grpc.aio
import pytest

from protos.trimast.v1 import jobs_pb2, jobs_pb2_grpc
from tests.trimast.framework.fake_master import FakeMaster, run
from trimast.jobs import submit
from trimast.jobs.client import JobClient
from trimast.jobs.description import new_name
from trimast.net.failover import LeadersFailed

Context = grpc.aio.ServicerContext[Any, Any]
ENDED = grpc.StatusCode.UNAVAILABLE, "Socket closed"


class Jobs(jobs_pb2_grpc.JobsServicer):
    """
    Attributes:
        failures: errors for the next requests that change something.
        carries_out: although their answer is lost.
        states: of the jobs, by name.
        received: submissions and orders.
        warnings: in the answers to submissions.
    """

    def __init__(self, failures: list[tuple[grpc.StatusCode, str]], *, carries_out: bool) -> None:
        self.failures = failures
        self.carries_out = carries_out
        self.states: dict[str, str] = {}
        self.received: list[str] = []
        self.warnings: list[str] = []

    async def _receive(self, what: str, name: str, state: str, context: Context) -> None:
        self.received.append(f"{what} {name}")
        if self.carries_out or not self.failures:
            self.states[name] = state
        if self.failures:
            await context.abort(*self.failures.pop(0))

    async def Submit(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.SubmitJobRequest, context: Context
    ) -> jobs_pb2.SubmitJobReply:
        name = json.loads(request.description)["name"]
        await self._receive("submit", name, "running", context)
        return jobs_pb2.SubmitJobReply(name=name, warnings=self.warnings)

    async def Order(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.OrderJobRequest, context: Context
    ) -> jobs_pb2.OrderJobReply:
        await self._receive(request.order, request.name, "cancelled", context)
        return jobs_pb2.OrderJobReply()

    async def Show(  # noqa: N802 - gRPC's name
        self, request: jobs_pb2.ShowJobRequest, context: Context
    ) -> jobs_pb2.ShowJobReply:
        name = next(iter(self.states), "") if request.name == "last" else request.name
        if name not in self.states:
            await context.abort(grpc.StatusCode.NOT_FOUND, f"there is no job {name}")
        return jobs_pb2.ShowJobReply(job=jobs_pb2.JobRow(name=name, state=self.states[name]))


def leader(*failures: tuple[grpc.StatusCode, str], carries_out: bool = False) -> Jobs:
    return Jobs([*failures], carries_out=carries_out)  # type: ignore[abstract]


def told(jobs: Jobs, story: Callable[[JobClient], Awaitable[object]]) -> None:
    async def main() -> None:
        master = FakeMaster()
        master.jobs = jobs
        async with master, JobClient([master.address], timeout_s=10) as client:
            await story(client)

    run(main())


def test_a_new_job_that_exists_was_submitted() -> None:
    jobs = leader(ENDED, carries_out=True)
    told(jobs, lambda client: client.submit({"name": new_name("web"), "command": "web"}))
    assert len(jobs.received) == 1


def test_a_submission_that_ended_two_leaders_is_not_sent_to_a_third() -> None:
    jobs = leader(ENDED, ENDED)
    with pytest.raises(LeadersFailed, match="nothing was done"):
        told(jobs, lambda client: client.submit({"name": "web", "command": "web"}))
    assert len(jobs.received) == 2


def test_a_job_of_a_chosen_name_may_be_an_older_one() -> None:
    jobs = leader(ENDED, ENDED, carries_out=True)
    with pytest.raises(LeadersFailed, match="unknown"):
        told(jobs, lambda client: client.submit({"name": "web", "command": "web"}))


def test_a_cancelled_job_is_not_cancelled_again() -> None:
    jobs = leader(ENDED, carries_out=True)
    told(jobs, lambda client: client.order("web", "cancel"))
    assert jobs.received == ["cancel web"]


def test_a_refused_order_is_not_repeated() -> None:
    jobs = leader((grpc.StatusCode.ABORTED, "it is too late"))
    with pytest.raises(grpc.aio.AioRpcError, match="it is too late"):
        told(jobs, lambda client: client.order("web", "hold"))
    assert jobs.received == ["hold web"]


def test_an_order_for_the_last_job_names_it() -> None:
    jobs = leader()
    jobs.states["web"] = "running"
    told(jobs, lambda client: client.order("last", "cancel"))
    assert jobs.received == ["cancel web"]


@pytest.mark.parametrize(
    ("command", "fields", "fault"),
    [
        (["cat", "caf\udce9"], {}, r"command: 'caf\\xe9' is not valid UTF-8"),
        ("true", {"env": {"A": "\udce9"}}, r"env.A: '\\xe9'"),
        ([], {}, "command: must be"),
        (" ", {}, "command: must be"),
    ],
)
def test_python_gets_a_value_error_before_anything_is_sent(
    command: "str | list[str]", fields: dict[str, Any], fault: str
) -> None:
    with pytest.raises(ValueError, match=fault):
        submit(command, masters="127.0.0.1:1", **fields)
