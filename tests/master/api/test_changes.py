"""A change takes effect at most once, and no response comes from a deposed leader."""

import asyncio
from random import Random
from typing import Any

import pytest

from tests.harness.master.job_api import JobEdge
from tests.harness.master.job_requests import Send, served
from trimast.master.registry import request_outcomes
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks

ACTIONS = ("cancel", "hold", "release", "retry", "restart", "forget", "instances/0/move")


def release(number: int, name: str = "web") -> dict[str, Any]:
    """Return a service that fits nowhere, so that only requests change it."""
    return {"name": name, "service": True, "cpus": 999, "command": f"serve {number}"}


def choose_change(random: Random) -> tuple[str, Any]:
    number = random.randint(1, 3)
    changes: list[tuple[str, Any]] = [
        *[("POST /v1/jobs", release(number))] * 3,
        *((f"POST /v1/jobs/web/{action}", None) for action in ACTIONS),
        ("POST /v1/jobs/web/scale", {"count": number}),
        ("POST /v1/jobs/web/rollback", {"version": number}),
        ("POST /v1/agents/a1/drain", None),
        ("POST /v1/agents/a1/activate", None),
        ("PUT /v1/roles/ml", {"weight": number}),
        ("DELETE /v1/roles/ml", None),
    ]
    return random.choice(changes)


def without_advice(response: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in response.items() if key not in ("warnings", "notes")}


@pytest.mark.parametrize("seed", range(5))
def test_late_attempts_change_nothing_and_get_the_first_outcome(seed: int) -> None:
    async def story(edge: JobEdge, send: Send) -> None:
        async def read_all() -> list[Any]:
            return [await send(f"GET /v1/{path}") for path in ("jobs/web", "agents", "roles")]

        random = Random(seed)
        decided = []
        for number in range(50):
            route, body = choose_change(random)
            request = f"{route}?request_id={number}"
            attempts = await asyncio.gather(send(request, body), send(request, body))
            first, second = map(without_advice, attempts)
            assert first == second
            assert first.get("status", 200) < 500
            decided.append((request, body, first))
            before = await read_all()
            request, body, first = random.choice(decided)
            assert without_advice(await send(request, body)) == first
            assert await read_all() == before, request

    served(story)()


@served
async def test_a_deposed_leader_decides_nothing_from_its_state(edge: JobEdge, send: Send) -> None:
    await send("POST /v1/jobs", {"name": "done", "command": "true", "cpus": 999, "count": 2})
    await send("POST /v1/jobs/done/instances/0/cancel")
    edge.has_quorum = False
    for path in ("jobs/new/cancel", "jobs/done/instances/0/cancel", "brake/release"):
        assert await send(f"POST /v1/{path}") == {"status": 307}


@served
async def test_an_id_cannot_be_reused_for_another_change(edge: JobEdge, send: Send) -> None:
    await send("POST /v1/jobs?request_id=a", release(1))
    assert (await send("POST /v1/jobs?request_id=a", release(2)))["status"] == 409
    assert (await send("POST /v1/jobs?request_id=a", release(1, "other")))["name"] == "other"


@served
async def test_a_withdrawn_request_never_takes_effect(edge: JobEdge, send: Send) -> None:
    for query in ("request_id=a&request_withdraw=true", "request_id=a"):
        assert (await send(f"POST /v1/jobs?{query}", release(1)))["code"] == "request_withdrawn"
    for query in ("request_id=b", "request_id=b&request_withdraw=true"):
        assert (await send(f"POST /v1/jobs?{query}", release(2)))["version"] == 1


@pytest.mark.parametrize("limit", ["OUTCOMES_PER_USER_MAX", "RETENTION_MS"])
def test_a_request_that_may_have_been_forgotten_is_refused(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_outcomes, limit, 1)

    async def story(edge: JobEdge, send: Send) -> None:
        oldest = "POST /v1/jobs?request_id=a&request_since=0"
        await send(oldest, release(1))
        index = (await send("POST /v1/jobs?request_id=b", release(2)))["modify_index"]
        assert (await send(oldest, release(1)))["code"] == "request_expired"
        newest = f"POST /v1/jobs?request_id=c&request_since={index}"
        assert (await send(newest, release(3)))["version"] == 3
        decoder = SnapshotDecoder()
        for chunk in snapshot_chunks(capture(edge.cluster.registry)):
            decoder.take(chunk)
        assert decoder.state.requests == edge.cluster.registry.requests

    served(story)()


@served
async def test_an_update_with_an_outdated_index_is_refused(edge: JobEdge, send: Send) -> None:
    assert (await send("POST /v1/jobs?check_index=7", release(1)))["status"] == 412
    outdated: list[int] = []
    current = 0
    for path, body in (
        ("jobs", release(1)),
        ("jobs/web/scale", {"count": 2}),
        ("jobs", release(2)),
        ("jobs/web/rollback", {"version": 1}),
        ("jobs", release(1)),
    ):
        for index in outdated:
            refused = await send(f"POST /v1/{path}?check_index={index}", body)
            assert refused["code"] == "precondition_failed"
        outdated.append(current)
        current = (await send(f"POST /v1/{path}?check_index={current}", body))["modify_index"]
        assert (await send("GET /v1/jobs/web"))["job"]["modify_index"] == current
