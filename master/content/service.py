"""Serves the input files of jobs."""

from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
from prometheus_client import CollectorRegistry, Gauge

from trimast.master.content.replicator import ContentReplicator
from trimast.master.content.store import ContentStore
from trimast.master.content.survey import NAMES_MAX, Survey
from trimast.net.grpc.content import NOT_COPIED_YET
from trimast.protos.trimast.v1 import content_pb2, content_pb2_grpc

_Context = grpc.aio.ServicerContext[Any, Any]


class ContentService(content_pb2_grpc.ContentServicer):
    def __init__(
        self, store: ContentStore, registry: CollectorRegistry, replicator: ContentReplicator
    ) -> None:
        self._replicator = replicator
        self._store = store
        Gauge(
            "trimast_master_content_bytes",
            "Size of the files uploaded with jobs, at least 16 KiB each. At content_bytes_max, "
            "unused files are evicted for new ones.",
            registry=registry,
        ).set_function(lambda: store.held_bytes)

    async def Get(  # noqa: N802 - gRPC's name
        self, request: content_pb2.GetContentRequest, context: _Context
    ) -> AsyncIterator[content_pb2.ContentChunk]:
        try:
            async for data in self._store.read(request.name, request.offset):
                yield content_pb2.ContentChunk(data=data)
        except FileNotFoundError:
            if self._replicator.may_get(request.name):
                await context.abort(NOT_COPIED_YET, "it has not copied the file yet")
            await context.abort(grpc.StatusCode.NOT_FOUND, "it does not have the file")

    async def Survey(  # noqa: N802 - gRPC's name
        self, request: content_pb2.SurveyRequest, context: _Context
    ) -> content_pb2.SurveyReply:
        if len(request.names) > NAMES_MAX:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"at most {NAMES_MAX} names")
        survey = Survey(frozenset(request.names), keep=request.keep, copy=request.copy)
        try:
            holdings = await self._replicator.respond(survey)
        except OSError as error:
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(error.strerror))
        return content_pb2.SurveyReply(
            held=holdings.held, partial_bytes=holdings.partial_bytes, error=holdings.error
        )
