"""The gRPC service for the files of jobs, which every master serves."""

from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
from prometheus_client import CollectorRegistry, Gauge

from master.edge.content.budget import budget_for
from master.edge.content.store import ContentStore, NoSpace
from protos.trimast.v1 import content_pb2, content_pb2_grpc
from trimast.edge.access.access_log import note_refused
from trimast.edge.access.principal import current_principal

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
            note_refused("files of a job", str(error))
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
