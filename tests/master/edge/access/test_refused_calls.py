"""The words with which the access log describes refused gRPC calls."""

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

from master.edge.access.refused_calls import describe_call
from master.registry.access.identities import GrantAccess
from protos.trimast.v1 import access_pb2, cluster_pb2, jobs_pb2
from trimast.edge.wire.access_codec import client_grant_to_proto
from trimast.model.access import Grant, Level

ADMIN = Grant(Level.ADMIN)
GRANT = access_pb2.ChangeAccessRequest()
GRANT.command.grant.CopyFrom(client_grant_to_proto("eve", ADMIN))
SUBMIT = jobs_pb2.SubmitJobRequest(
    description=json.dumps({"environment": {"name": "s3cret"}, "name": "web"})
)


async def stream() -> AsyncIterator[Any]:
    yield "s3cret"


@pytest.mark.parametrize(
    ("method", "request_", "words"),
    [
        ("Access/Change", GRANT, str(GrantAccess("eve", ADMIN))),
        ("Access/Change", access_pb2.ChangeAccessRequest(), "/trimast.v1.Access/Change"),
        ("Jobs/Submit", SUBMIT, "submit job web"),
        ("Jobs/Submit", jobs_pb2.SubmitJobRequest(description="[]"), "/trimast.v1.Jobs/Submit"),
        ("Cluster/TransferLeadership", cluster_pb2.TransferLeadershipRequest(to="m2"),
         'Cluster/TransferLeadership to: "m2"'),
        ("Cluster/ConfirmQuorum", cluster_pb2.ConfirmQuorumRequest(), "Cluster/ConfirmQuorum"),
        ("SchedulerLink/SubscribeBatched", stream(), "run a framework"),
    ],
)  # fmt: skip
def test_a_refused_call_is_described_without_secrets(
    method: str, request_: Any, words: str
) -> None:
    assert asyncio.run(describe_call(f"/trimast.v1.{method}", request_)) == words
