"""The parts of masters that store, copy and count files, with real disks and sockets."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import grpc.aio
from prometheus_client import CollectorRegistry

from tests.harness.leader.job_cluster import JobCluster
from trimast.master.content.quorum import ContentQuorum
from trimast.master.content.replicator import ContentReplicator
from trimast.master.content.service import ContentService
from trimast.master.content.store import ContentStore
from trimast.master.registry.jobs.state import JobsState
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.model.ids import MasterId
from trimast.protos.trimast.v1 import content_pb2_grpc
from trimast.replication.config import PeerAddress
from trimast.replication.membership import BLANK, Configuration, Member
from trimast.replication.replicated_log import LogStatus

LEADING = LogStatus("m1", "m1", True, 1, 1, 1, 1, 0, 0, 1)
_NOWHERE = MasterAddress("", "", "")


async def lone_service(store: ContentStore, registry: CollectorRegistry) -> ContentService:
    """Return the service of a master that has no peers and no jobs."""
    directory = PeerDirectory(MasterId("m1"), {MasterId("m1"): _NOWHERE}, lambda: BLANK)
    replicator = ContentReplicator(store, JobsState, directory, lambda: LEADING, registry)
    await replicator.sync()
    return ContentService(store, registry, replicator)


class ContentMasters:
    """Five masters with one registry. m1 leads m2 and m3. A master copies only after `start`."""

    def __init__(self, directory: Path) -> None:
        self.jobs = JobCluster()
        self.stores: dict[str, ContentStore] = {}
        self.replicators: dict[str, ContentReplicator] = {}
        self.servers: dict[str, grpc.aio.Server] = {}
        self.addresses: dict[str, str] = {}
        self.configuration: Configuration = BLANK
        for number in range(1, 6):
            self._add(MasterId(f"m{number}"), directory)
        self.configuration = self.next_configuration("m1", "m2", "m3")
        self.quorum = ContentQuorum(
            self.replicators["m1"].surveyor,
            self.jobs.registry,
            CollectorRegistry(),
            status=lambda: LEADING,
            configuration=lambda: self.configuration,
            leader=lambda: self,
        )
        self._tasks = [asyncio.create_task(self.quorum.run())]

    def _add(self, name: MasterId, directory: Path) -> None:
        jobs = self.jobs.registry.jobs
        registry = CollectorRegistry()
        peers = PeerDirectory(name, {name: _NOWHERE}, lambda: self.configuration)
        store = ContentStore(directory / name, 0, lambda: jobs)
        replicator = ContentReplicator(store, lambda: jobs, peers, lambda: LEADING, registry)
        server = grpc.aio.server()
        service = ContentService(store, registry, replicator)
        content_pb2_grpc.add_ContentServicer_to_server(service, server)
        self.addresses[name] = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        self.stores[name] = store
        self.replicators[name] = replicator
        self.servers[name] = server

    def next_configuration(self, *names: str) -> Configuration:
        raft = PeerAddress("127.0.0.1", 1)
        members = {name: Member(name, raft, f"{self.addresses[name]}/") for name in names}
        return Configuration(self.configuration.number + 1, members)

    def start(self, name: str) -> None:
        self._tasks.append(asyncio.create_task(self.replicators[name].run()))

    async def upload(self, data: bytes, *masters: str) -> str:
        """Store a file on these masters, and return its name."""

        async def read() -> AsyncIterator[bytes]:
            yield data

        names = [await self.stores[master].put(read()) for master in masters]
        return names[0]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        for task in self._tasks:
            assert task.cancelled(), task.exception()


@asynccontextmanager
async def content_masters(directory: Path) -> AsyncIterator[ContentMasters]:
    masters = ContentMasters(directory)
    async with AsyncExitStack() as stack:
        for server in masters.servers.values():
            await server.start()
            stack.push_async_callback(server.stop, None)
        stack.push_async_callback(masters.stop)
        yield masters


def uris_of(*digests: str) -> list[dict[str, str]]:
    """Return the `uris` of a job with these stored files, which are named by their position."""
    return [
        {"value": f"trimast:#sha256={digest}", "output_file": f"file{number}"}
        for number, digest in enumerate(digests)
    ]
