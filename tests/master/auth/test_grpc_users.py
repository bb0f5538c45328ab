import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import closing
from typing import Any

import pytest

from tests.harness.host_features import needs_ipv6
from tests.harness.other_user import connected_as_nobody
from trimast.auth.allowed_users import name_of
from trimast.auth.local_users import LocalUsers
from trimast.auth.principal import ANYBODY, Unidentified, unrestricted
from trimast.master.auth.grpc_users import GrpcUsers, describe_call
from trimast.protos.trimast.v1 import cluster_pb2

REFUSAL = "this cluster belongs to root; ask for --allow-users, or run as root"


@pytest.mark.parametrize(
    ("listens", "dials", "peer"),
    [
        ("127.0.0.1", "127.0.0.1", "ipv4:127.0.0.1:{}"),
        ("localhost", "127.0.0.1", "ipv4:127.0.0.1:{}"),
        pytest.param("::", "::1", "ipv6:%5B::1%5D:{}", marks=needs_ipv6),
        pytest.param("::", "127.0.0.1", "ipv6:%5B::ffff:127.0.0.1%5D:{}", marks=needs_ipv6),
    ],
)
def test_users_are_found_by_the_peer_of_a_call(listens: str, dials: str, peer: str) -> None:
    family = socket.AF_INET6 if ":" in listens else socket.AF_INET
    with socket.create_server(
        (listens, 0), family=family, dualstack_ipv6=listens == "::"
    ) as server:
        port = server.getsockname()[1]
        users = GrpcUsers(LocalUsers(), host=listens, port=port)
        with socket.create_connection((dials, port)) as own, closing(server.accept()[0]):
            found = users.principal(peer.format(own.getsockname()[1]))
            assert found == unrestricted(name_of(os.getuid()))
        with (
            connected_as_nobody(dials, port),
            closing(server.accept()[0]) as accepted,
            pytest.raises(Unidentified, match=REFUSAL),
        ):
            users.principal(peer.format(accepted.getpeername()[1]))


def test_unknown_peers_are_refused() -> None:
    users = GrpcUsers(LocalUsers(), host="127.0.0.1", port=5052)
    with pytest.raises(Unidentified, match="the connection is closed"):
        users.principal("unknown")
    assert users.principal("ipv4:10.0.0.1:40000") == ANYBODY


async def stream() -> AsyncIterator[Any]:
    yield "s3cret"


@pytest.mark.parametrize(
    ("method", "request_", "words"),
    [
        ("Cluster/Teardown", cluster_pb2.TeardownRequest(framework_id="f"),
         'Cluster/Teardown framework_id: "f"'),
        ("Cluster/GetLeader", cluster_pb2.GetLeaderRequest(), "Cluster/GetLeader"),
        ("SchedulerLink/SubscribeBatched", stream(), "run a framework"),
    ],
)  # fmt: skip
def test_a_refused_call_is_described_without_secrets(
    method: str, request_: Any, words: str
) -> None:
    assert asyncio.run(describe_call(f"/trimast.v1.{method}", request_)) == words
