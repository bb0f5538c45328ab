"""Serves the input files of jobs, replicates them, and removes unused ones."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, Final

import grpc
import grpc.aio
import structlog
from prometheus_client import CollectorRegistry, Gauge

from master.api.content_store import ContentStore, NoSpace, budget_for, find_references
from master.registry.jobs.records import JobRecord
from master.server.peers import PeerDirectory
from protos.trimast.v1 import content_pb2, content_pb2_grpc
from trimast.auth.access_log import record_refused
from trimast.auth.principal import current_principal
from trimast.model.ids import JobName
from trimast.net.content import ContentMissing, read_content
from trimast.net.grpc_channel import open_channel

log = structlog.get_logger()

_Context = grpc.aio.ServicerContext[Any, Any]


class ContentService(content_pb2_grpc.ContentServicer):
    def __init__(self, store: ContentStore, registry: CollectorRegistry) -> None:
        self._store = store
        Gauge(
            "trimast_master_content_bytes",
            "Size of the files uploaded with jobs. At 1 GiB, unused files are evicted "
            "for new ones.",
            registry=registry,
        ).set_function(lambda: store.held_bytes)

    async def Put(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[content_pb2.ContentChunk], context: _Context
    ) -> content_pb2.PutContentReply:
        try:
            sha256 = await self._store.put(
                (chunk.data async for chunk in request_iterator), budget_for(current_principal())
            )
        except NoSpace as error:
            record_refused("files of a job", str(error))
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, str(error))
        except OSError as error:
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, str(error.strerror))
        return content_pb2.PutContentReply(sha256=sha256)

    async def Get(  # noqa: N802 - gRPC's name
        self, request: content_pb2.GetContentRequest, context: _Context
    ) -> AsyncIterator[content_pb2.ContentChunk]:
        try:
            async for data in self._store.read(request.sha256, request.offset):
                yield content_pb2.ContentChunk(data=data)
        except FileNotFoundError:
            await context.abort(
                grpc.StatusCode.NOT_FOUND, "the file was removed after its job finished"
            )


# Replication: copies the files that unfinished jobs need to this master, and removes the rest.


SYNC_INTERVAL_S: Final = 60.0


async def sync_content_periodically(
    store: ContentStore, jobs: Callable[[], Mapping[JobName, JobRecord]], directory: PeerDirectory
) -> None:
    """Synchronize the content store periodically until cancelled."""
    while True:
        await asyncio.sleep(SYNC_INTERVAL_S)
        try:
            await sync_content(store, jobs(), directory)
        except OSError as error:
            log.warning("content_sync_failed", error=str(error))


async def sync_content(
    store: ContentStore, jobs: Mapping[JobName, JobRecord], directory: PeerDirectory
) -> None:
    """Copy missing files from other masters, and remove unused files.

    A file is missing if this master is new, or was down during the upload.
    """
    needed = (await find_references(jobs)).owners
    for sha256 in await asyncio.to_thread(store.missing, needed):
        await _copy(store, sha256, directory)
    await asyncio.to_thread(store.collect, needed)


async def _copy(store: ContentStore, sha256: str, directory: PeerDirectory) -> None:
    others: dict[str, grpc.aio.Channel] = {
        master_id: open_channel(master.grpc, directory.identity)
        for master_id, master in directory.masters.items()
        if master_id != directory.own_id
    }
    try:
        await store.put(read_content(others, sha256, rounds=1))
    except (ContentMissing, NoSpace, OSError) as error:
        log.warning("content_copy_failed", sha256=sha256, error=str(error))
    finally:
        for channel in others.values():
            await channel.close()
