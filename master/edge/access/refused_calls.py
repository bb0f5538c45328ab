"""Says in the access log what a refused gRPC call has asked for."""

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


async def words_of_call(method: str, request: Any) -> str:
    """Without secrets, which only descriptions of jobs have.

    Args:
        method: full name, as in /trimast.v1.Cluster/GetLeader.
        request: a message; or a stream, of which nothing is read.
    """
    if not isinstance(request, Message):
        return _STREAMS.get(method, method)
    return await read_input(size_of(request), _words_of, method, request)


def _words_of(method: str, request: Message) -> str:
    try:
        if isinstance(request, access_pb2.ChangeAccessRequest):
            return str(access_command_from_proto(request.command))
        if isinstance(request, jobs_pb2.SubmitJobRequest):
            return f"submit job {json.loads(request.description)['name']}"
    except (BadMessage, ValueError, LookupError, TypeError, RecursionError):
        return method
    return " ".join(f"{method.removeprefix('/trimast.v1.')} {request}".split())
