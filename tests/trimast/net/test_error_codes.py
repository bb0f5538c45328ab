"""Clients understand an error however it is worded."""

import asyncio
import json
from typing import Any

import grpc
import grpc.aio
import pytest

from trimast.master.server.grpc_status import abort
from trimast.net.errors import ErrorReason, NotFound, error_from_response
from trimast.net.grpc.failover import Failure, failure_of


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"error": "reworded", "reason": "job_unknown"}, ErrorReason.JOB_UNKNOWN),
        ({"error": "there is no job a", "reason": "of_a_later_release"}, None),
        ({"error": "a has no instance 3"}, None),
    ],
)
def test_an_unknown_job_is_recognized(fields: dict[str, str], reason: ErrorReason | None) -> None:
    error = error_from_response(404, json.dumps({"code": "not_found", **fields}).encode())
    assert isinstance(error, NotFound)
    assert error.subcode is reason


def test_an_internal_error_of_a_master_is_not_taken_for_a_lost_connection() -> None:
    async def fail(_request: bytes, context: grpc.aio.ServicerContext[Any, Any]) -> None:
        await abort(context, grpc.StatusCode.INTERNAL, "reworded")

    async def call() -> None:
        methods: dict[str, Any] = {"Fail": grpc.unary_unary_rpc_method_handler(fail)}
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Test", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        try:
            async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
                method: Any = channel.unary_unary("/Test/Fail")
                await method(b"")
        finally:
            await server.stop(None)

    with pytest.raises(grpc.aio.AioRpcError) as raised:
        asyncio.run(call())
    assert failure_of(raised.value) is Failure.ANSWERED
