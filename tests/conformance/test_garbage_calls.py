"""Valid requests with senseless content are refused with a reason, without affecting others.

The numbers are those of the common list of bad inputs.
"""

import asyncio
from functools import partial
from typing import Any

import pytest

from tests.conformance.hostile import unharmed
from tests.conformance.scenarios import (
    FRAMEWORK,
    PROTOBUF,
    SCHEDULER,
    Framework,
    Served,
    a_task,
    subscribe,
)
from tests.conformance.strict_client import JSON, Client, StreamClosed, as_json
from tests.harness.cluster.task_ports import TASK_PORTS
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

AWARE = {"capabilities": [{"type": "PARTITION_AWARE"}]}


def scalar(name: str, value: object) -> dict[str, Any]:
    return {"name": name, "type": "SCALAR", "scalar": {"value": value}}


def ranges(*spans: tuple[int, int]) -> dict[str, Any]:
    found = [{"begin": first, "end": last} for first, last in spans]
    return {"name": "ports", "type": "RANGES", "ranges": {"range": found}}


async def launched(framework: Framework, **changes: object) -> dict[str, Any]:
    """First status of a valid task with these changes."""
    offer = await framework.offer()
    task = {**a_task(offer, "sleep 60"), **changes}
    await framework.launch(task, offer)
    while True:
        status = await framework.next_status()
        if status["task_id"] == task["task_id"]:
            return status


async def calm(framework: Framework) -> None:
    """Asserts that valid calls still work."""
    assert (await framework.call("REVIVE")).status == 202
    assert (await launched(framework))["state"] in {"TASK_STARTING", "TASK_RUNNING"}
    assert (await framework.call("TEARDOWN")).status == 202


@pytest.mark.parametrize(
    "resources",
    [
        [scalar("cpus", -1)],
        [scalar("cpus", 0)],
        [scalar("cpus", 1e308)],
        [scalar("cpus", "NaN")],
        [scalar("cpus", "Infinity")],
        [scalar("cpus", 0.0001)],
        [scalar("gpus", 0.5), scalar("cpus", 0.1)],
        [scalar("mem", 1e18)],
        [ranges((5, 3))],
        [ranges((31_000, 2**64 - 1))],
        [scalar("cpus)(", 0.1)],
        [scalar("", 0.1)],
        [],
    ],
    ids=lambda resources: str(resources)[:60],
)
def test_24_invalid_amounts_are_refused(lone: Served, resources: list[dict[str, Any]]) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader, **AWARE)
        status = await launched(framework, resources=resources)
        assert status["state"] == "TASK_ERROR"
        assert status["reason"] == "REASON_TASK_INVALID"
        assert status["message"]
        assert (await framework.call("REVIVE")).status == 202
        await calm(framework)

    with unharmed(lone):
        lone.run(story)


def test_24_unusual_amounts_are_rounded_or_merged(lone: Served) -> None:
    first = int(TASK_PORTS.partition("-")[0])

    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader, **AWARE)
        odd = [
            scalar("cpus", 0.1),
            scalar("mem", "32.00000000000000000001"),
            ranges((first, first + 5), (first + 3, first + 9)),
        ]
        assert (await launched(framework, resources=odd))["state"] == "TASK_STARTING"
        await framework.call("TEARDOWN")

    lone.run(story)


@pytest.mark.parametrize(
    "task_id",
    ["", ".", "..", "a/b", "..\\..", "nul\0", "line\nbreak", "esc\x1b[0m", "x" * 4096, "\u202ertl"],
    ids=repr,
)
def test_25_ids_that_could_be_paths_are_refused(lone: Served, task_id: str) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader, **AWARE)
        status = await launched(framework, task_id={"value": task_id})
        assert status["state"] == "TASK_ERROR"
        assert "invalid ID" in status["message"]
        assert (await framework.call("REVIVE")).status == 202
        await calm(framework)
        if task_id:
            stream = await client.open(lone.leader)
            info = {**FRAMEWORK, "id": {"value": task_id}}
            call = {
                "type": "SUBSCRIBE",
                "framework_id": info["id"],
                "subscribe": {"framework_info": info},
            }
            status_code, _ = await stream.begin(SCHEDULER, as_json(call), Content_Type=JSON)
            assert status_code == 200
            assert "framework id" in (await stream.event("ERROR"))["error"]["message"]
            with pytest.raises(StreamClosed):
                await stream.record()

    lone.run(story)


@pytest.mark.long
def test_25_unusual_ids_are_accepted(lone: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader, **AWARE)
        for name in ("%2e%2e", "Same", "same", "a b", "...", "-x", "<script>"):
            status = await launched(framework, task_id={"value": name})
            assert (status["task_id"]["value"], status["state"]) == (name, "TASK_STARTING")
        await framework.call("TEARDOWN")

    lone.run(story)


def test_26_foreign_and_expired_offers_are_refused(lone: Served) -> None:
    async def story(client: Client) -> None:
        owner = await subscribe(client, lone.leader, **AWARE)
        offer = await owner.offer()
        thief = await subscribe(client, lone.leader, **AWARE)
        for offers in ([offer["id"]], [{"value": "never made"}], [], [offer["id"]] * 2):
            task = a_task(offer)
            launch = {"type": "LAUNCH", "launch": {"task_infos": [task]}}
            accept = {"offer_ids": offers, "operations": [launch]}
            assert (await thief.call("ACCEPT", accept=accept)).status == 202
            status = await thief.next_status()
            assert (status["state"], status["reason"]) == ("TASK_DROPPED", "REASON_INVALID_OFFERS")
            assert "uuid" not in status
        await thief.call("DECLINE", decline={"offer_ids": [offer["id"]]})
        # It still belongs to its owner.
        task = a_task(offer, "sleep 60")
        await owner.launch(task, offer)
        assert (await owner.next_status())["state"] == "TASK_STARTING"
        await owner.launch(a_task(offer, resources=offer["resources"]), offer)
        while (status := await owner.next_status())["task_id"] == task["task_id"]:
            pass
        assert status["state"] == "TASK_DROPPED"
        for framework in (owner, thief):
            await framework.call("TEARDOWN")

    with unharmed(lone):
        lone.run(story)


def test_27_tasks_of_other_frameworks_are_not_affected(lone: Served) -> None:
    async def story(client: Client) -> None:
        owner = await subscribe(client, lone.leader, **AWARE)
        offer = await owner.offer()
        await owner.launch(a_task(offer, "sleep 60"), offer)
        own = (await owner.stream.event("UPDATE"))["update"]["status"]
        stranger = await subscribe(client, lone.leader, **AWARE)
        ids = {key: own[key] for key in ("agent_id", "task_id")}
        executor = {"agent_id": own["agent_id"], "executor_id": own["executor_id"]}
        for kind, body in (
            ("KILL", ids),
            ("ACKNOWLEDGE", {**ids, "uuid": own["uuid"]}),
            ("MESSAGE", {**executor, "data": "eA=="}),
            ("SHUTDOWN", executor),
        ):
            response = await stranger.call(kind, **{kind.lower(): body})
            assert response.status == 202
        told = (await stranger.stream.event("UPDATE"))["update"]["status"]
        assert (told["state"], told["task_id"]) == ("TASK_GONE", own["task_id"])
        # Forged, with the attacker's own stream.
        forged = {"framework_id": {"value": owner.framework_id}, "type": "KILL", "kill": ids}
        response = await stranger.calls.ask(
            SCHEDULER, as_json(forged), Content_Type=JSON, Mesos_Stream_Id=stranger.stream_id
        )
        assert response.status == 400
        acknowledged = {key: own[key] for key in ("agent_id", "task_id", "uuid")}
        await owner.call("ACKNOWLEDGE", acknowledge=acknowledged)
        assert (await owner.status_of("TASK_RUNNING"))["task_id"] == own["task_id"]
        await owner.call("KILL", kill=ids)
        assert (await owner.status_of("TASK_KILLED"))["task_id"] == own["task_id"]
        for framework in (owner, stranger):
            await framework.call("TEARDOWN")

    with unharmed(lone):
        lone.run(story)


async def say(framework: Framework, call: scheduler_pb2.Call) -> tuple[int, bytes]:
    call.framework_id.value = framework.framework_id
    response = await framework.calls.ask(
        SCHEDULER,
        call.SerializeToString(),
        Content_Type=PROTOBUF,
        Mesos_Stream_Id=framework.stream_id,
    )
    return response.status, response.body


@pytest.mark.long
def test_28_too_many_items_are_refused(lone: Served) -> None:
    async def story(client: Client, responses: int) -> None:
        framework = await subscribe(client, lone.leader, **AWARE)
        accept = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
        launch = accept.accept.operations.add(type="LAUNCH").launch
        for count, why in ((20_000, b"at most 10000"), (80_000, b"more than 150000 messages")):
            for _ in range(count):
                task = launch.task_infos.add(name="x")
                task.task_id.value = task.agent_id.value = "x"
            status, text = await say(framework, accept)
            assert (status, why in text) == (400, True)
        reconcile = scheduler_pb2.Call(type=scheduler_pb2.Call.RECONCILE)
        for _ in range(50_001):
            reconcile.reconcile.tasks.add().task_id.value = "x"
        status, text = await say(framework, reconcile)
        assert (status, b"at most 50000" in text) == (400, True)
        del reconcile.reconcile.tasks[responses:]
        told = asyncio.create_task(_read_responses(framework, responses))
        assert (await say(framework, reconcile))[0] == 202
        await told
        message = scheduler_pb2.Call(type=scheduler_pb2.Call.MESSAGE)
        message.message.agent_id.value = message.message.executor_id.value = "x"
        message.message.data = b"x" * (10 * 1024 * 1024)
        assert (await say(framework, message))[0] == 413
        await framework.call("TEARDOWN")

    lone.run(partial(story, responses=100))  # Allocates what one call may take.
    with unharmed(lone):
        lone.run(partial(story, responses=20_000))


async def _read_responses(framework: Framework, count: int) -> None:
    for _ in range(count):
        await framework.stream.event("UPDATE")


@pytest.mark.parametrize(
    "info",
    [
        {"role": "../x"},
        {"role": "-x"},
        {"role": "a//b"},
        {"role": "a/*"},
        {"role": "a b"},
        {"roles": ["a"]},
        {"capabilities": [{"type": "MULTI_ROLE"}], "roles": ["a", "a"]},
        {"capabilities": [{"type": "MULTI_ROLE"}], "role": "a"},
        {"failover_timeout": -1e300},
        {"failover_timeout": 1e300},
    ],
    ids=str,
)
def test_29_invalid_frameworks_are_refused(lone: Served, info: dict[str, object]) -> None:
    async def story(client: Client) -> None:
        stream = await client.open(lone.leader)
        call = {"type": "SUBSCRIBE", "subscribe": {"framework_info": {**FRAMEWORK, **info}}}
        status, _ = await stream.begin(SCHEDULER, as_json(call), Content_Type=JSON)
        assert status == 200
        assert (await stream.event("ERROR"))["error"]["message"]
        with pytest.raises(StreamClosed):
            await stream.record()

    lone.run(story)


def test_29_a_principal_cannot_be_changed(lone: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader, principal="one")
        stream = await client.open(lone.leader)
        info = {**FRAMEWORK, "principal": "two", "id": {"value": framework.framework_id}}
        call = {
            "type": "SUBSCRIBE",
            "framework_id": info["id"],
            "subscribe": {"framework_info": info},
        }
        await stream.begin(SCHEDULER, as_json(call), Content_Type=JSON)
        assert "principal" in (await stream.event("ERROR"))["error"]["message"]
        assert (await framework.call("TEARDOWN")).status == 202

    lone.run(story)


def test_29_a_task_of_an_unknown_user_fails(lone: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader, user="nobody-knows-me")
        status = await launched(framework)
        while status["state"] != "TASK_FAILED":
            status = await framework.next_status()
        assert "nobody-knows-me" in status["message"]
        await framework.call("TEARDOWN")

    lone.run(story)


@pytest.mark.parametrize("seconds", [-1, 1e300, "NaN", "Infinity", "-Infinity", 1e-300])
def test_30_invalid_filters_count_as_the_default(lone: Served, seconds: object) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader, **AWARE)
        offer = await framework.offer()
        decline = {"offer_ids": [offer["id"]], "filters": {"refuse_seconds": seconds}}
        assert (await framework.call("DECLINE", decline=decline)).status == 202
        assert (await framework.call("REVIVE")).status == 202
        await framework.offer()
        await framework.call("TEARDOWN")

    with unharmed(lone):
        lone.run(story)
