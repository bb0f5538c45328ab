"""The scheduler API over HTTP: order and text of checks are those of Mesos."""

import asyncio
import getpass
import json
from pathlib import Path

import pytest

from tests.conformance.scenarios import OPERATOR, Served, a_task, subscribe
from tests.conformance.scheduler_stories import PATH, first_response, told
from tests.conformance.strict_client import (
    JSON,
    Client,
    Connection,
    Response,
    StreamClosed,
    as_json,
)
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import kill_member
from trimast.local.startup import SETTINGS_NAME
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

PROTOBUF = "application/x-protobuf"
FRAMEWORK = {
    "name": "strict",
    "user": getpass.getuser(),
    "failover_timeout": 60.0,
    "checkpoint": True,
}
SUBSCRIBE = as_json({"type": "SUBSCRIBE", "subscribe": {"framework_info": FRAMEWORK}})


async def subscribed(client: Client, address: str, **headers: str) -> tuple[Connection, str, str]:
    """Returns the stream, its id and the framework's id."""
    connection = await client.open(address)
    status, given = await connection.begin(PATH, SUBSCRIBE, Content_Type=JSON, **headers)
    assert status == 200
    assert given["Content-Type"] == JSON
    assert given["Transfer-Encoding"] == "chunked"
    assert "Content-Length" not in given
    event = await connection.event("SUBSCRIBED")
    assert event["subscribed"]["heartbeat_interval_seconds"] > 0
    assert event["subscribed"]["master_info"]["hostname"]
    return connection, given["Mesos-Stream-Id"], event["subscribed"]["framework_id"]["value"]


def test_one_framework_too_many_learns_of_the_limit(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    directory = tmp_path / "cluster"
    directory.mkdir()
    (directory / SETTINGS_NAME).write_text("[master]\nframeworks_max = 1\n")
    cluster = start_cluster(masters=1, agents=0)

    async def tell() -> None:
        async with Client() as client:
            address = cluster.masters[0].http
            await subscribed(client, address)
            second = await client.open(address)
            refused = await second.ask(PATH, SUBSCRIBE, Content_Type=JSON)
        assert refused.status == 503
        assert refused.body == (
            b"m1 serves at most 1 frameworks at a time, and the limit is reached; "
            b"raise frameworks_max with trimast config, or try again later"
        )

    asyncio.run(tell())


def test_a_task_runs_and_its_updates_arrive(served: Served) -> None:
    async def story(client: Client) -> None:
        stream, stream_id, framework_id = await subscribed(client, served.leader)
        calls = await client.open(served.leader)

        async def call(kind: str, **body: object) -> Response:
            message = {"framework_id": {"value": framework_id}, "type": kind, **body}
            return await calls.ask(
                PATH, as_json(message), Content_Type=JSON, Mesos_Stream_Id=stream_id
            )

        offer = (await stream.event("OFFERS"))["offers"]["offers"][0]
        task = {
            "name": "hello",
            "task_id": {"value": "hello"},
            "agent_id": offer["agent_id"],
            "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}}],
            "command": {"value": "true"},
        }
        launch = {"type": "LAUNCH", "launch": {"task_infos": [task]}}
        accepted = await call("ACCEPT", accept={"offer_ids": [offer["id"]], "operations": [launch]})
        assert (accepted.status, accepted.body) == (202, b"")
        states: list[str] = []
        while "TASK_FINISHED" not in states:
            status = (await stream.event("UPDATE"))["update"]["status"]
            if status["state"] not in states:
                states.append(status["state"])
            acknowledged = {key: status[key] for key in ("agent_id", "task_id", "uuid")}
            assert (await call("ACKNOWLEDGE", acknowledge=acknowledged)).status == 202
        assert states == ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"]
        assert (await call("TEARDOWN")).status == 202
        with pytest.raises(StreamClosed):
            await stream.event("one that is never said")
        gone = await call("REVIVE")
        assert (gone.status, gone.body) == (400, b"Framework cannot be found")

    served.run(story)


def test_errors_have_the_text_of_mesos(served: Served) -> None:
    async def story(client: Client) -> None:
        _stream, stream_id, framework_id = await subscribed(client, served.leader)
        calls = await client.open(served.leader)
        revive = as_json({"framework_id": {"value": framework_id}, "type": "REVIVE"})

        async def ask(body: bytes, **headers: str) -> tuple[int, str]:
            response = await calls.ask(PATH, body, **headers)
            return response.status, response.body.decode()

        assert (await calls.ask(PATH, method="GET")).status == 405
        assert (await calls.ask(PATH, method="GET")).headers["Allow"] == "POST"
        assert await ask(revive) == (400, "Expecting 'Content-Type' to be present")
        status, text = await ask(b"{", Content_Type=JSON)
        assert (status, text.startswith("Failed to parse body into JSON")) == (400, True)
        status, text = await ask(b'{"type": 7}', Content_Type=JSON)
        assert status == 400
        assert await ask(b"\xff", Content_Type=PROTOBUF) == (
            400,
            "Failed to parse body into Call protobuf",
        )
        assert (await ask(revive, Content_Type="text/plain"))[0] == 415
        assert (await ask(revive, Content_Type=JSON + "; charset=utf-8"))[0] == 415
        validate = "Failed to validate scheduler::Call: "
        assert await ask(b"{}", Content_Type=JSON) == (
            400,
            validate + "Expecting 'type' to be present",
        )
        assert await ask(as_json({"type": "REVIVE"}), Content_Type=JSON) == (
            400,
            validate + "Expecting 'framework_id' to be present",
        )
        assert await ask(as_json({"type": "SUBSCRIBE"}), Content_Type=JSON) == (
            400,
            validate + "Expecting 'subscribe' to be present",
        )
        assert (await ask(SUBSCRIBE, Content_Type=JSON, Accept="text/html"))[0] == 406
        assert (await ask(SUBSCRIBE, Content_Type=JSON, Mesos_Stream_Id="x"))[0] == 400
        unknown = as_json({"framework_id": {"value": "nobody"}, "type": "REVIVE"})
        assert await ask(unknown, Content_Type=JSON) == (400, "Framework cannot be found")
        status, text = await ask(revive, Content_Type=JSON)
        assert (status, "Mesos-Stream-Id" in text) == (400, True)
        status, text = await ask(revive, Content_Type=JSON, Mesos_Stream_Id="wrong")
        assert (status, "didn't match the stream ID" in text) == (400, True)
        assert await ask(revive, Content_Type=JSON, Mesos_Stream_Id=stream_id) == (202, "")

    served.run(story)


def test_a_follower_forwards_subscriptions(served: Served) -> None:
    async def story(client: Client) -> None:
        for path in (PATH, "/master" + PATH):
            stream = await client.open(served.follower)
            status, headers = await stream.begin(path, SUBSCRIBE, Content_Type=JSON)
            assert (status, "Mesos-Stream-Id" in headers) == (200, True)
            leader = (await stream.event("SUBSCRIBED"))["subscribed"]["master_info"]
            assert f"{leader['hostname']}:{leader['port']}" == served.leader
        calls = await client.open(served.follower)
        refused = await calls.ask(PATH, b"{}", Content_Type=JSON)
        assert (refused.status, b"Expecting 'type'" in refused.body) == (400, True)
        for path in ("/version", "/master/version"):
            response = await calls.ask(path, method="GET")
            assert response.status == 200
            assert b'"version":"1.11.0"' in response.body

    served.run(story)


def test_protobuf_is_supported(served: Served) -> None:
    async def story(client: Client) -> None:
        call = scheduler_pb2.Call(type=scheduler_pb2.Call.SUBSCRIBE)
        call.subscribe.framework_info.name, call.subscribe.framework_info.user = "strict", "root"
        stream = await client.open(served.leader)
        status, given = await stream.begin(
            "/master" + PATH, call.SerializeToString(), Content_Type=PROTOBUF, Accept=PROTOBUF
        )
        assert (status, given["Content-Type"]) == (200, PROTOBUF)
        event = scheduler_pb2.Event.FromString(await stream.record())
        assert event.type == scheduler_pb2.Event.SUBSCRIBED
        event = scheduler_pb2.Event.FromString(await stream.record())
        assert event.type in {scheduler_pb2.Event.HEARTBEAT, scheduler_pb2.Event.OFFERS}

    served.run(story)


@pytest.mark.long
def test_a_framework_keeps_its_id_after_a_failover(start_cluster: StartCluster) -> None:
    async def story(client: Client, cluster: ClusterFile, leader: str, follower: str) -> None:
        stream, _, framework_id = await subscribed(client, leader)
        [led] = [master.id for master in cluster.masters if master.http == leader]
        await asyncio.to_thread(kill_member, cluster, led)
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await stream.event("one that is never said")
        info = {**FRAMEWORK, "id": {"value": framework_id}}
        again = {
            "framework_id": {"value": framework_id},
            "type": "SUBSCRIBE",
            "subscribe": {"framework_info": info},
        }
        others = [m.http for m in cluster.masters if m.http != leader]
        now = await first_response(client, others, as_json(again))
        event = await now.event("SUBSCRIBED")
        assert event["subscribed"]["framework_id"]["value"] == framework_id

    told(start_cluster, story)


def test_an_accepted_launch_survives_the_leader(disruptable: Served) -> None:
    """202 means that it is in the log of a majority: the leader may die in the same moment."""
    cluster = disruptable.cluster
    leader = disruptable.leader

    async def story(client: Client) -> None:
        framework = await subscribe(client, leader)
        offer = await framework.offer()
        task = a_task(offer, "sleep 60")
        await framework.launch(task, offer)
        [led] = [master.id for master in cluster.masters if master.http == leader]
        await asyncio.to_thread(kill_member, cluster, led)
        info = {**FRAMEWORK, "id": {"value": framework.framework_id}}
        again = {
            "framework_id": info["id"],
            "type": "SUBSCRIBE",
            "subscribe": {"framework_info": info},
        }
        others = [m.http for m in cluster.masters if m.http != leader]
        now = await first_response(client, others, as_json(again))
        successor = (await now.event("SUBSCRIBED"))["subscribed"]["master_info"]
        while True:
            event = await now.event("UPDATE")
            status = event["update"]["status"]
            assert status["task_id"] == task["task_id"]
            if status["state"] == "TASK_RUNNING":
                break
        operator = await client.open(f"{successor['hostname']}:{successor['port']}")
        teardown = as_json({"type": "TEARDOWN", "teardown": {"framework_id": info["id"]}})
        assert (await operator.ask(OPERATOR, teardown, Content_Type=JSON)).status == 200

    disruptable.run(story)


def test_calls_without_effect_are_answered(served: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, served.leader)
        none = [{"value": "an offer that was never made"}]
        for kind, body in (
            ("REQUEST", {"requests": []}),
            ("ACCEPT_INVERSE_OFFERS", {"inverse_offer_ids": none}),
            ("DECLINE_INVERSE_OFFERS", {"inverse_offer_ids": none}),
            ("DECLINE", {"offer_ids": none}),
        ):
            response = await framework.call(kind, **{kind.lower(): body})
            assert (response.status, response.body) == (202, b""), kind
        await framework.call("TEARDOWN")

    served.run(story)


def test_a_framework_can_update_itself(served: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, served.leader)
        info = {**FRAMEWORK, "id": {"value": framework.framework_id}, "name": "renamed"}

        async def update(**changes: object) -> tuple[int, str]:
            body = {"framework_info": {**info, **changes}}
            response = await framework.call("UPDATE_FRAMEWORK", update_framework=body)
            return response.status, response.body.decode()

        assert await update() == (200, "")
        page = await (await client.open(served.leader)).ask("/frameworks", method="GET")
        [shown] = [
            f for f in json.loads(page.body)["frameworks"] if f["id"] == framework.framework_id
        ]
        assert (shown["name"], shown["active"]) == ("renamed", True)
        refused = (400, "Updating 'FrameworkInfo.user' is unsupported")
        assert await update(user="nobody") == refused
        status, text = await update(id={"value": "another"})
        assert (status, "differs from" in text) == (400, True)
        await framework.call("TEARDOWN")

    served.run(story)
