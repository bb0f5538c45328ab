"""Chooses the request with a given seed and number."""

from dataclasses import replace
from random import Random

from tests.fuzz.end_to_end.grpc_calls import grpc_request
from tests.fuzz.end_to_end.http_calls import http_request
from tests.fuzz.end_to_end.mesos_calls import mesos_request
from tests.fuzz.end_to_end.requests import KnownIds, Port, Request


def request_of(seed: int, number: int, known: KnownIds) -> Request:
    """The same for the same arguments."""
    random = Random(f"{seed}/{number}")
    request: Request = random.choice((http_request, grpc_request, mesos_request))(random, known)
    may_wait = request.call.endswith("WatchLeader")  # Followers respond when the leader changes.
    if request.to is Port.LEADER and not may_wait and random.randrange(20) == 0:
        return replace(request, to=Port.FOLLOWER)
    return request
