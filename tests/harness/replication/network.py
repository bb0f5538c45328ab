"""The network of one replica on real sockets, and a client that acts as its peer."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any

from tests.harness.replication.real_cluster import free_ports
from trimast.protos.trimast.v1 import raft_link_pb2 as pb
from trimast.replication.config import PeerAddress, ReplicationConfig
from trimast.replication.observer import REJECTIONS, NullObserver
from trimast.replication.transport import wire
from trimast.replication.transport.messages import Envelope, ReplicaInfo, Stale
from trimast.replication.transport.network import Network
from trimast.replication.transport.tls import LinkTls

_incarnations = itertools.count(100)
GOOD = wire.encode(Envelope(1, 0, Stale()))


class User(NullObserver):
    """Records events of the network, and accepts frames like the engine."""

    def __init__(self) -> None:
        self.events: list[tuple[object, ...]] = []
        self.rejected: list[str] = []
        self.rounds = 0
        self.info = ReplicaInfo(1, "disk", starts=1, incarnation=next(_incarnations))

    def session_opened(self, peer: str, info: ReplicaInfo) -> None:
        self.events.append(("opened", peer))

    def session_closed(self, peer: str, *, by_peer: bool) -> None:
        self.events.append(("closed", peer, by_peer))

    def received(self, peer: str, frame: bytes) -> None:
        self.events.append(("received", peer, wire.decode(frame)))

    def all_received(self) -> None:
        self.rounds += 1

    def frame_rejected(self, cause: str) -> None:
        assert cause in REJECTIONS
        self.rejected.append(cause)


def config(name: str, ports: dict[str, int], **settings: Any) -> ReplicationConfig:
    return ReplicationConfig(
        cluster_id=settings.pop("cluster_id", "blue"),
        replica_id=name,
        data_directory=Path("nowhere"),
        listen_port=ports[name],
        peers={o: PeerAddress("127.0.0.1", port) for o, port in ports.items() if o != name},
        **settings,
    )


@asynccontextmanager
async def running(configured: ReplicationConfig) -> AsyncIterator[tuple[Network, User]]:
    user = User()
    net = Network(configured, user, random=Random(1), observer=user)
    net.start()
    try:
        yield net, user
    finally:
        await net.close()


class Client:
    """Acts as replica `a`, which connects to `b`."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    def send(self, frame: bytes) -> None:
        self._writer.write(len(frame).to_bytes(4, "big") + frame)

    def send_raw(self, data: bytes) -> None:
        self._writer.write(data)

    def say_hello(self, **fields: Any) -> None:
        hello: dict[str, Any] = {
            "protocol_version": 1,
            "cluster_id": "blue",
            "replica_id": "a",
            "to_replica_id": "b",
            "incarnation": 7,
            "session": 1,
            "info": pb.RaftReplicaInfo(configuration=1, disk_id="disk", starts=1),
            **fields,
        }
        self.send(pb.RaftFrame(hello=pb.RaftHello(**hello)).SerializeToString())

    async def read(self) -> pb.RaftFrame:
        async with asyncio.timeout(5):
            size_bytes = int.from_bytes(await self._reader.readexactly(4), "big")
            return pb.RaftFrame.FromString(await self._reader.readexactly(size_bytes))

    async def is_closed(self) -> bool:
        async with asyncio.timeout(5):
            try:
                return await self._reader.read() == b""
            except ConnectionResetError:
                return True

    def close(self) -> None:
        self._writer.close()

    def reset(self) -> None:
        self._writer.transport.abort()


Dial = Callable[[], Awaitable[Client]]
Story = Callable[[Network, User, Dial], Awaitable[None]]


def run(story: Story, **settings: Any) -> None:
    async def main() -> None:
        ports = dict(zip("abc", free_ports(3), strict=True))
        clients: list[Client] = []

        async def dial() -> Client:
            clients.append(Client(*await asyncio.open_connection("127.0.0.1", ports["b"])))
            return clients[-1]

        async with running(config("b", ports, **settings)) as (net, user):
            try:
                await story(net, user, dial)
            finally:
                for client in clients:
                    client.close()

    asyncio.run(main())


@asynccontextmanager
async def link(
    name: str, ports: dict[str, int], tls: LinkTls | None, settings: Mapping[str, Any] = {}
) -> AsyncIterator[User]:
    user = User()
    net = Network(config(name, ports, **settings), user, random=Random(), observer=user, tls=tls)
    net.start()
    try:
        yield user
    finally:
        await net.close()
