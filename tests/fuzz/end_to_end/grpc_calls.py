"""Requests over gRPC, for every method of every service."""

from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Final

from google.protobuf.message import Message

from tests.fuzz.end_to_end import agent_messages, scheduler_calls
from tests.fuzz.end_to_end.message_mutations import change_message, message_to_bytes
from tests.fuzz.end_to_end.requests import Change, GrpcRequest, KnownIds
from trimast.protos.trimast.v1 import (
    access_pb2,
    agent_link_pb2,
    cluster_pb2,
    content_pb2,
    scheduler_link_pb2,
)

METHODS: Final = {
    f"/{method.containing_service.full_name}/{method.name}": method
    for module in (
        access_pb2,
        agent_link_pb2,
        cluster_pb2,
        content_pb2,
        scheduler_link_pb2,
    )
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
_PACKAGE: Final = "/trimast.v1."
_Changed = tuple[Change, list[Message]]


def grpc_request(random: Random, known: KnownIds) -> GrpcRequest:
    method = random.choice([*METHODS, *_OFTEN])
    make = _SPECIAL.get(method)
    if make is not None:
        change, messages = make(random, known)
    else:
        message = _MESSAGES[method.removeprefix(_PACKAGE)](known)
        change, messages = change_message(random, message), [message]
    return GrpcRequest(
        call=method,
        change=change,
        method=method,
        messages=tuple(map(message_to_bytes, messages)),
        sends_stream=METHODS[method].client_streaming,
        has_response_stream=METHODS[method].server_streaming,
    )


def _connect(random: Random, known: KnownIds) -> _Changed:
    messages: list[Message] = [agent_messages.hello(random)]
    if random.randrange(3):
        messages.append(agent_messages.message_after_hello(random, known))
    return change_message(random, messages[-1]), messages


def _subscribe(random: Random, known: KnownIds) -> _Changed:
    messages: list[Message] = [scheduler_calls.subscribe("short")]
    if random.randrange(3):
        call = scheduler_calls.scheduler_call(random, known)
        call.ClearField("framework_id")  # That of the stream.
        messages.append(call)
    return change_message(random, messages[-1]), messages


def _converse(random: Random, known: KnownIds) -> _Changed:
    first = scheduler_calls.subscribe("short")
    call = scheduler_calls.scheduler_call(random, known)
    call.ClearField("framework_id")
    check = scheduler_link_pb2.StateCheck(number=1, state=1, task_ids=["t"])
    more = scheduler_link_pb2.Calls(calls=[call], checks=[check])
    return change_message(random, more), [scheduler_link_pb2.Calls(calls=[first]), more]


_SPECIAL: Final[Mapping[str, Callable[[Random, KnownIds], _Changed]]] = {
    f"{_PACKAGE}AgentLink/Connect": _connect,
    f"{_PACKAGE}SchedulerLink/Subscribe": _subscribe,
    f"{_PACKAGE}SchedulerLink/SubscribeBatched": _converse,
}
_OFTEN: Final = 5 * list(_SPECIAL)
"""These have the most fields."""

_MESSAGES: Final[Mapping[str, Callable[[KnownIds], Any]]] = {
    "Cluster/GetLeader": lambda _: cluster_pb2.GetLeaderRequest(),
    "Cluster/WatchLeader": lambda _: cluster_pb2.WatchLeaderRequest(),
    "Cluster/GetOwnPolicy": lambda _: cluster_pb2.GetOwnPolicyRequest(),
    "Cluster/Teardown": lambda _: cluster_pb2.TeardownRequest(framework_id="none"),
    "RunningJobs/AuthorizeInput": lambda _: agent_link_pb2.AuthorizeInputRequest(
        agent_id="a1", key=bytes(32), job="lasting", index=1
    ),
    "RunningJobs/FindRunning": lambda _: agent_link_pb2.FindRunningRequest(
        launches=[agent_link_pb2.FindRunningRequest.Launch(job="job", fence=1)]
    ),
    "RunningJobs/FindCheckpoints": lambda _: agent_link_pb2.FindCheckpointsRequest(
        agent_id="a1", ids=[agent_link_pb2.CheckpointId(job="job", job_index=1, fence=2)]
    ),
    "RunningJobs/FindVolume": lambda _: agent_link_pb2.FindVolumeRequest(agent_id="a1", name="v"),
    "RunningJobs/GiveUpCopies": lambda _: agent_link_pb2.GiveUpCopiesRequest(
        agent_id="a1",
        copies=agent_link_pb2.HeldCopies(
            job="job", fence=2, results=[agent_link_pb2.VerifyResults.Result(number=1)]
        ),
    ),
    "RunningJobs/RenewLease": lambda _: agent_link_pb2.RenewLeaseRequest(
        agent_id="a1", launches=[agent_link_pb2.RenewLeaseRequest.Launch(task_id="job.0.0")]
    ),
    "RunningJobs/JoinRound": lambda _: agent_link_pb2.JoinRoundRequest(
        agent_id="a1", report=agent_link_pb2.RoundReport(step="ready")
    ),
    "RunningJobs/AwaitGang": lambda _: agent_link_pb2.AwaitGangRequest(
        agent_id="a1", task_id="job.0.0"
    ),
    "Content/Get": lambda _: content_pb2.GetContentRequest(name="0" * 64),
    "Content/Survey": lambda _: content_pb2.SurveyRequest(names=["0" * 64]),
}
