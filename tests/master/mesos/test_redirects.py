"""Followers redirect clients to the leader."""

import asyncio

import pytest
from aiohttp.test_utils import make_mocked_request

from tests.harness.master.fake_leadership import M1, M2, Log, a_leader_check
from trimast.master.mesos.redirects import Redirect, confirmed_leader, leader_or_redirect
from trimast.mesos.calls import Refusal
from trimast.replication.replicated_log import ReadOutcome, ReadReady, ReadRefusalCause, ReadRefused


@pytest.mark.parametrize(
    ("path", "location"),
    [
        ("/state", "//10.0.0.2:5050/master/state"),
        ("/master/state", "//10.0.0.2:5050/master/state"),
        ("/tasks?limit=1&order=asc", "//10.0.0.2:5050/master/tasks?limit=1&order=asc"),
        ("/api/v1/scheduler", "//10.0.0.2:5050/master/api/v1/scheduler"),
    ],
)
def test_a_follower_redirects_to_the_same_path_of_the_leader(path: str, location: str) -> None:
    with pytest.raises(Redirect) as redirect:
        leader_or_redirect(a_leader_check(Log(M2)), make_mocked_request("GET", path))
    assert redirect.value.location == location
    response = redirect.value.as_response()
    assert (response.status, response.body) == (307, None)


@pytest.mark.parametrize(
    ("leader_id", "text"),
    [
        (None, "No leader elected"),
        (M1, "Master has not finished recovery"),
        ("m9", "No leader elected"),
    ],
)
def test_without_a_leader_requests_are_refused_with_the_reason(
    leader_id: str | None, text: str
) -> None:
    with pytest.raises(Refusal, match=text) as refusal:
        leader_or_redirect(a_leader_check(Log(leader_id)), make_mocked_request("GET", "/state"))
    assert refusal.value.status == 503


def test_a_leader_does_not_redirect() -> None:
    leader = object()
    found: object = leader_or_redirect(
        a_leader_check(Log(M1), leader), make_mocked_request("GET", "/state")
    )
    assert found is leader


@pytest.mark.parametrize("answer", [ReadReady(7), ReadRefused(ReadRefusalCause.NOT_LEADING)])
def test_leadership_is_confirmed_by_a_quorum(answer: ReadOutcome) -> None:
    leader = object()
    leader_check = a_leader_check(Log(M1, answer), leader)

    async def ask() -> object:
        return await confirmed_leader(leader_check, make_mocked_request("GET", "/state"))

    if isinstance(answer, ReadReady):
        assert asyncio.run(ask()) is leader
        return
    with pytest.raises(Refusal, match="No leader elected"):
        asyncio.run(ask())
