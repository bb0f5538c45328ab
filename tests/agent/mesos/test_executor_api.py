"""The executor API over real HTTP gives the same responses as Mesos."""

import asyncio
import json
import os
from typing import Any

import aiohttp
import pytest

from tests.harness.agent.executor_api import served
from tests.harness.agent.one_agent import KEY, OTHER, new_agent, of_type, on_disk, uuid
from tests.harness.agent.one_executor import EXECUTOR, agent_with_executor, task_of
from tests.harness.conditions import until
from trimast.agent.core.container_ids import container_id
from trimast.agent.core.executor_messages import LaunchGroup
from trimast.agent.mesos.executor_api import check_call, event_from_update, message_to_proto
from trimast.mesos.codecs.resources import resources_to_proto
from trimast.mesos.recordio import RecordReader
from trimast.model.agent_link import StatusReports
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.executor import executor_pb2

WHO = {"framework_id": {"value": "f"}, "executor_id": {"value": "x"}}
SUBSCRIBE = {**WHO, "type": "SUBSCRIBE", "subscribe": {}}
STATUS = {
    "task_id": {"value": "t"},
    "state": "TASK_RUNNING",
    "source": "SOURCE_EXECUTOR",
    "uuid": "AAECAwQFBgcICQoLDA0ODw==",
}
UPDATE = {**WHO, "type": "UPDATE", "update": {"status": STATUS}}
JSON = {"Content-Type": "application/json"}
MEMORY = {"name": "mem", "type": "SCALAR", "scalar": {"value": 32}}
NOBODY = 65_534


async def next_events(response: aiohttp.ClientResponse, count: int) -> list[dict[str, Any]]:
    reader, events = RecordReader(), list[dict[str, Any]]()
    while len(events) < count:
        chunk, _ = await asyncio.wait_for(response.content.readchunk(), 5)
        records = reader.feed(chunk)
        assert reader.is_between_records, "a record is one chunk"
        events += map(json.loads, records)
    return events


def test_a_stream_begins_with_subscribed_followed_by_tasks() -> None:
    async def main() -> None:
        async with served() as (one, session), session.post(one.url, json=SUBSCRIBE) as response:
            assert response.status == 200
            assert response.headers["Content-Type"] == "application/json"
            assert "Content-Length" not in response.headers
            subscribed, launch = await next_events(response, 2)
            assert subscribed["type"] == "SUBSCRIBED"
            body = subscribed["subscribed"]
            assert body["executor_info"]["framework_id"] == {"value": "f"}
            assert body["framework_info"]["id"] == {"value": "f"}
            assert body["agent_info"]["id"] == {"value": "agent-1"}
            assert body["container_id"] == {"value": container_id(EXECUTOR.process_key, 7)}
            assert launch["launch"]["task"]["task_id"] == {"value": "t"}

            async with session.post(one.url, json=UPDATE) as update:
                assert (update.status, await update.read()) == (202, b"")
            assert one.agent.state.tasks[KEY].stream.newest == 1

    asyncio.run(main())


def test_protobuf_is_supported() -> None:
    async def main() -> None:
        call = executor_pb2.Call(type=executor_pb2.Call.SUBSCRIBE)
        call.framework_id.value, call.executor_id.value = "f", "x"
        call.subscribe.SetInParent()
        headers = {"Content-Type": "application/x-protobuf", "Accept": "application/x-protobuf"}
        async with (
            served() as (one, session),
            session.post(one.url, data=call.SerializeToString(), headers=headers) as response,
        ):
            assert response.headers["Content-Type"] == "application/x-protobuf"
            chunk, _ = await response.content.readchunk()
            [record] = RecordReader().feed(chunk)
            event = executor_pb2.Event.FromString(record)
            assert event.type == executor_pb2.Event.SUBSCRIBED

    asyncio.run(main())


def test_an_executor_that_disconnects_is_no_longer_subscribed() -> None:
    async def main() -> None:
        async with served() as (one, session):
            async with session.post(one.url, json=SUBSCRIBE) as response:
                await next_events(response, 1)
                assert one.agent.state.executors[EXECUTOR].stream_id is not None
            await until(lambda: one.agent.state.executors[EXECUTOR].stream_id is None)

    asyncio.run(main())


@pytest.mark.parametrize(
    ("call", "headers", "status", "text"),
    [
        (UPDATE, {}, 400, "Expecting 'Content-Type' to be present"),
        (UPDATE, {"Content-Type": "text/plain"}, 415, "Expecting 'Content-Type' of"),
        (b"{", JSON, 400, "Failed to parse body into JSON"),
        ({"type": 1}, JSON, 400, "Failed to convert JSON into Call protobuf: type"),
        ({"type": "UPDATE"}, JSON, 400, "Missing required fields"),
        (WHO, JSON, 400, "validate executor::Call: Expecting 'type' to be present"),
        ({**WHO, "type": "UPDATE"}, JSON, 400, "Expecting 'update' to be present"),
        (SUBSCRIBE, {**JSON, "Accept": "text/html"}, 406, "Expecting 'Accept' to allow"),
        ({**UPDATE, "framework_id": {"value": "g"}}, JSON, 400, "Framework cannot be found"),
        ({**UPDATE, "executor_id": {"value": "y"}}, JSON, 400, "Executor cannot be found"),
        (UPDATE, {**JSON, "Authorization": "Bearer no"}, 403, "The token does not belong to"),
        (UPDATE, JSON, 403, "Executor is not subscribed"),
        ({**WHO, "type": "HEARTBEAT"}, JSON, 202, ""),
    ],
)
def test_invalid_calls_get_the_errors_of_mesos(
    call: Any, headers: dict[str, str], status: int, text: str
) -> None:
    async def main() -> None:
        data = call if isinstance(call, bytes) else json.dumps(call).encode()
        async with (
            served() as (one, session),
            session.post(
                one.url, data=data, headers=headers, skip_auto_headers=["Content-Type"]
            ) as response,
        ):
            assert response.status == status
            assert text in await response.text()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"uuid": None}, "Expecting 'uuid' to be present"),
        ({"uuid": "AAEC"}, "Not a valid UUID"),
        ({"source": "SOURCE_AGENT"}, "invalid source, expecting 'SOURCE_EXECUTOR'"),
        ({"state": "TASK_STAGING"}, "Received TASK_STAGING from executor x"),
        ({"executor_id": {"value": "y"}}, "does not match ExecutorID in TaskStatus: y"),
        ({"limitation": {"resources": [{**MEMORY, "scalar": {"value": -1}}]}}, "mem"),
        ({"message": "x" * 70_000}, "a status must not have more than 65536 bytes"),
    ],
)
def test_an_invalid_status_is_refused(change: dict[str, Any], text: str) -> None:
    call = {**WHO, "type": "UPDATE", "update": {"status": STATUS | change}}
    test_invalid_calls_get_the_errors_of_mesos(call, JSON, 400, text)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may connect as others")
@pytest.mark.parametrize(
    ("connects_as", "runs_as", "token", "status"),
    [
        (NOBODY, 0, None, 403),
        (NOBODY, None, None, 403),
        (NOBODY, 0, "token", 200),
        (NOBODY, NOBODY, None, 200),
        (NOBODY, NOBODY, "wrong", 403),
        (0, NOBODY, None, 200),
    ],
)
def test_an_executor_sends_its_token_or_connects_as_its_user(
    connects_as: int, runs_as: int | None, token: str | None, status: int
) -> None:
    async def main() -> None:
        headers = {} if token is None else {"Authorization": f"Bearer {token}"}
        async with served(needs_token=True, user=runs_as) as (one, session):
            # A socket belongs to the user who created it.
            os.seteuid(connects_as)
            try:
                async with session.post(one.url, json=SUBSCRIBE, headers=headers) as response:
                    assert response.status == status
            finally:
                os.seteuid(0)

    asyncio.run(main())


def test_other_methods_are_refused_and_a_recovering_agent_returns_503() -> None:
    async def main() -> None:
        async with served() as (one, session):
            async with session.get(one.url) as response:
                assert (response.status, response.headers["Allow"]) == (405, "POST")
            one.agent.state.endpoint = ""
            async with session.post(one.url, json=SUBSCRIBE) as response:
                assert response.status == 503
                assert await response.text() == "Agent has not finished recovery"

    asyncio.run(main())


def test_a_task_group_is_launched_in_one_event() -> None:
    event = message_to_proto(
        LaunchGroup((task_of(KEY), task_of(OTHER))), EXECUTOR, new_agent().state
    )
    assert event.type == executor_pb2.Event.LAUNCH_GROUP
    tasks = event.launch_group.task_group.tasks
    assert [task.task_id.value for task in tasks] == [KEY.task_id, OTHER.task_id]


def an_update() -> executor_pb2.Call:
    call = executor_pb2.Call(type=executor_pb2.Call.UPDATE)
    call.framework_id.value, call.executor_id.value = EXECUTOR.framework_id, EXECUTOR.executor_id
    status = call.update.status
    status.task_id.value, status.uuid = KEY.task_id, uuid(50)
    status.state, status.source = mesos_pb2.TASK_FAILED, status.SOURCE_EXECUTOR
    return call


def report_of(call: executor_pb2.Call) -> StatusUpdate:
    check_call(call)
    agent = agent_with_executor()
    agent.handle(event_from_update(call, 0), 0)
    [sent] = of_type(on_disk(agent), StatusReports)
    assert isinstance(sent, StatusReports)
    [update] = sent.reports
    return update


def test_a_limitation_is_passed_on() -> None:
    call, memory = an_update(), Resources.of({"mem": 32_000})
    call.update.status.limitation.resources.extend(resources_to_proto(memory))
    assert report_of(call).limitation == memory


@pytest.mark.parametrize(("said", "is_taken"), [("10.0.0.9", True), ("no address", False)])
def test_an_address_replaces_that_of_the_agent(said: str, is_taken: bool) -> None:
    call = an_update()
    call.update.status.container_status.network_infos.add().ip_addresses.add(ip_address=said)
    container = report_of(call).container
    assert container is not None
    assert (container.ip_address == said, container.pid != 0) == (is_taken, True)


def test_only_the_last_status_may_be_large() -> None:
    call = an_update()
    call.update.status.data = bytes(300_000)
    assert len(report_of(call).data) == 300_000
    call.update.status.state = mesos_pb2.TASK_RUNNING
    with pytest.raises(BadMessage, match="not have more than 65536 bytes"):
        check_call(call)
    call.update.status.state, call.update.status.data = mesos_pb2.TASK_FINISHED, bytes(600_000)
    with pytest.raises(BadMessage, match="not more than 524288"):
        check_call(call)
