"""The gRPC service for jobs."""

import asyncio
from typing import Any

import grpc
import pytest

from master.api.job_requests import JobRefused
from master.api.job_service import JobService
from protos.trimast.v1 import jobs_pb2
from tests.master.api.job_api import JobEdge
from tests.master.server.fake_context import Aborted, FakeContext
from trimast.model.refusal import RefusalReason


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        (RefusalReason.INVALID, grpc.StatusCode.INVALID_ARGUMENT),
        (RefusalReason.MASTER_OUTDATED, grpc.StatusCode.UNIMPLEMENTED),
    ],
)
def test_clients_do_not_take_a_refusal_for_a_failover(
    reason: RefusalReason, code: grpc.StatusCode
) -> None:
    """They would repeat their request until it times out."""
    edge = JobEdge()

    async def refuse(*_: object) -> str:
        raise JobRefused(reason, "why")

    async def leader(_: object) -> object:
        return edge.leader

    async def story() -> None:
        check: Any = edge.leader_check
        requests: Any = edge.requests
        check.leader_or_redirect = leader
        requests.submit = refuse
        context: Any = FakeContext()
        with pytest.raises(Aborted, match="why"):
            await JobService(check, requests, edge.waits).Submit(
                jobs_pb2.SubmitJobRequest(), context
            )
        assert context.code is code

    asyncio.run(story())
