"""Describes refused gRPC calls for the access log."""

import json
from typing import Any, Final

from google.protobuf.message import Message

from master.edge.access.codec import access_command_from_proto
from protos.trimast.v1 import access_pb2, jobs_pb2
from trimast.edge.large_input import read_input, size_of
from trimast.edge.wire.bad_message import BadMessage

_STREAMS: Final = {
    "/trimast.v1.AgentLink/Connect": "connect as an agent",
    "/trimast.v1.Content/Put": "send files of a job",
    "/trimast.v1.SchedulerLink/SubscribeBatched": "run a framework",
    "/trimast.v1.SchedulerLink/Subscribe": "run a framework",
}


async def describe_call(method: str, request: Any) -> str:
    """Describe a call without revealing secrets, which only job descriptions contain.

    Args:
        method: The full method name, such as /trimast.v1.Cluster/GetLeader.
        request: A message, or a stream, which is not read.
    """
    if not isinstance(request, Message):
        return _STREAMS.get(method, method)
    return await read_input(size_of(request), _describe_request, method, request)


def _describe_request(method: str, request: Message) -> str:
    try:
        if isinstance(request, access_pb2.ChangeAccessRequest):
            return str(access_command_from_proto(request.command))
        if isinstance(request, jobs_pb2.SubmitJobRequest):
            return f"submit job {json.loads(request.description)['name']}"
    except (BadMessage, ValueError, LookupError, TypeError, RecursionError):
        return method
    return " ".join(f"{method.removeprefix('/trimast.v1.')} {request}".split())
