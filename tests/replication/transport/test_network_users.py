"""The Raft link refuses other users of the machine, as clients and as servers."""

import asyncio
import socket
import subprocess
import sys
from collections.abc import Callable

import pytest
from structlog.testing import capture_logs

from tests.harness.conditions import until
from tests.harness.other_user import run_as_nobody, start_as_nobody
from tests.harness.replication.network import config, running
from tests.harness.replication.real_cluster import free_ports
from trimast.protos.trimast.v1 import raft_link_pb2 as pb
from trimast.replication.transport.messages import ReplicaInfo
from trimast.replication.transport.wire import info_to_proto

LISTEN_TO = """
import socket, sys
with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
    connection.sendall(b"\\0\\0")
    # Not to the end: that is a reset, since what was sent here is never read.
    received = connection.makefile("rb")
    print(received.read(int.from_bytes(received.read(4), "big")).hex())
"""
PLAY_B = """
import socket, sys
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
print(flush=True)
while True:
    connection, _ = listener.accept()
    connection.sendall(bytes.fromhex(sys.argv[2]))
    connection.recv(1024)
"""


def test_a_replica_of_another_user_is_refused_with_the_reason() -> None:
    async def main() -> None:
        ports = dict(zip("ab", free_ports(2), strict=True))
        async with running(config("b", ports)) as (_, user):
            said = await asyncio.to_thread(run_as_nobody, "-c", LISTEN_TO, str(ports["b"]))
            refusal = pb.RaftFrame.FromString(bytes.fromhex(said.stdout)).refusal
            assert refusal.detail == (
                "this cluster belongs to root; ask for --allow-users, or run as root"
            )
            assert (user.events, user.rejected) == ([], ["other_user"])

    asyncio.run(main())


def _start(*arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen([sys.executable, *arguments], stdout=subprocess.PIPE, text=True)


@pytest.mark.parametrize(
    ("start", "settings", "event"),
    [
        (start_as_nobody, {}, "other_user"),
        (start_as_nobody, {"allow_users": ("nobody",)}, "opened"),
        (_start, {}, "opened"),
    ],
    ids=["nobody", "nobody, who is allowed", "root"],
)
def test_no_session_opens_with_another_user_who_took_the_port_of_a_dead_replica(
    start: Callable[..., subprocess.Popen[str]], settings: dict[str, tuple[str]], event: str
) -> None:
    info = info_to_proto(ReplicaInfo(1, "disk", starts=1, incarnation=1))
    welcome = pb.RaftFrame(welcome=pb.RaftWelcome(replica_id="b", info=info))
    frame = welcome.SerializeToString()

    async def main() -> None:
        ports = dict(zip("ab", free_ports(2), strict=True))
        said = (len(frame).to_bytes(4, "big") + frame).hex()
        with start("-c", PLAY_B, str(ports["b"]), said) as impostor:
            assert impostor.stdout is not None
            impostor.stdout.readline()
            try:
                async with running(config("a", ports, **settings)) as (_, user):
                    await until(lambda: bool(user.events or user.rejected))
                    assert [*user.events, *user.rejected][0] in (event, (event, "b"))
            finally:
                impostor.kill()

    asyncio.run(main())


def test_a_connection_that_is_closed_already_does_not_count_as_another_user() -> None:
    async def main() -> None:
        ports = dict(zip("ab", free_ports(2), strict=True))
        async with running(config("b", ports)) as (_, user):
            socket.create_connection(("127.0.0.1", ports["b"])).close()
            async with running(config("a", ports)):
                await until(lambda: bool(user.events))
                assert user.rejected == []

    with capture_logs() as entries:
        asyncio.run(main())
    assert "raft_connection_dropped" in [entry["event"] for entry in entries]
