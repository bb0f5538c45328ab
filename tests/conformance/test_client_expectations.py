"""Details of Mesos that real clients depend on, and forwarding, which Mesos does not have."""

import asyncio
import http.client
import json
import os
from typing import Any

import pytest

from tests.conformance.metric_names import AGENT_METRICS, MASTER_METRICS
from tests.conformance.outages import frozen_masters
from tests.conformance.scenarios import (
    FRAMEWORK,
    SCHEDULER,
    Framework,
    Served,
    a_task,
    leader_and_follower,
    subscribe,
    with_running_task,
)
from tests.conformance.strict_client import JSON, Client, StreamClosed, as_json
from tests.harness.cluster.local_cluster import StartCluster, invoke_on
from trimast.local.lifecycle import kill_member


async def page(client: Client, address: str, path: str) -> Any:
    response = await (await client.open(address)).ask(path, method="GET")
    assert response.status == 200, response
    return json.loads(response.body)


async def subscribe_through(client: Client, address: str, **info: object) -> Framework:
    """Subscribe as clients do that know one address: follow its redirect, but only this once."""
    framework_info = {**FRAMEWORK, **info}
    call: dict[str, Any] = {"type": "SUBSCRIBE", "subscribe": {"framework_info": framework_info}}
    if "id" in framework_info:
        call["framework_id"] = framework_info["id"]
    location = f"//{address}{SCHEDULER}"
    while True:
        target, _, path = location.removeprefix("//").partition("/")
        location = f"//{address}{SCHEDULER}"  # Start again there unless it redirects.
        try:
            stream = await client.open(target)
            status, headers = await stream.begin(f"/{path}", as_json(call), Content_Type=JSON)
        except ConnectionError, asyncio.IncompleteReadError:
            continue  # The old leader, until the followers have elected another one.
        if status == 200:
            break
        assert status in {307, 503}, status
        location = headers.get("Location", location)
    event = await stream.event("SUBSCRIBED")
    framework_id = event["subscribed"]["framework_id"]["value"]
    calls = await client.open(address)
    return Framework(stream, headers["Mesos-Stream-Id"], framework_id, calls)


def test_offers_have_the_ip_address_of_the_agent(served: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, served.leader)
        address = (await framework.offer())["url"]["address"]
        assert f"{address['ip']}:{address['port']}" == served.cluster.agents[0].http
        await framework.end()

    served.run(story)


@pytest.mark.parametrize("is_multi_role", [False, True])
def test_only_frameworks_with_multi_role_see_allocation_info(
    served: Served, is_multi_role: bool
) -> None:
    async def story(client: Client) -> None:
        multi_role = {"capabilities": [{"type": "MULTI_ROLE"}], "roles": ["*"]}
        framework = await subscribe(client, served.leader, **(multi_role if is_multi_role else {}))
        offer = await framework.offer()
        parts = [offer, *offer["resources"]]
        assert ["allocation_info" in part for part in parts] == [is_multi_role] * len(parts)
        await framework.end()

    served.run(story)


def test_masters_show_the_container_of_a_task_as_its_agent_does(served: Served) -> None:
    async def story(client: Client) -> None:
        framework, task = await with_running_task(client, served.leader)
        containers = await page(client, served.cluster.agents[0].http, "/containers")
        [container] = [c for c in containers if c["framework_id"] == framework.framework_id]
        state = await page(client, served.leader, "/state")
        [shown] = [f for f in state["frameworks"] if f["id"] == framework.framework_id]
        listed = await page(client, served.leader, f"/tasks?task_id={task['name']}")
        for found in (*shown["tasks"], *listed["tasks"]):
            status = found["statuses"][-1]["container_status"]
            assert status["container_id"] == {"value": container["container_id"]}
        await framework.end()

    served.run(story)


def test_agents_show_their_reservations_and_their_master(served: Served) -> None:
    async def story(client: Client) -> None:
        state = await page(client, served.cluster.agents[0].http, "/state")
        assert state["master_hostname"] == served.leader.partition(":")[0]
        assert state["reserved_resources"] == {}
        assert state["unreserved_resources"] == state["resources"]

    served.run(story)


def test_every_documented_metric_is_there(served: Served) -> None:
    async def story(client: Client) -> None:
        for address, names in (
            (served.leader, MASTER_METRICS),
            (served.follower, MASTER_METRICS),
            (served.cluster.agents[0].http, AGENT_METRICS),
        ):
            metrics = await page(client, address, "/metrics/snapshot")
            assert names - metrics.keys() == set()
            assert all(type(value) is float for value in metrics.values())

    served.run(story)


def test_a_follower_forwards_calls_of_an_open_stream(served: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, served.leader)
        framework.calls = await client.open(served.follower)
        offer = await framework.offer()
        await framework.launch(a_task(offer), offer)
        await framework.status_of("TASK_FINISHED")
        invalid = await framework.call("ACKNOWLEDGE")
        assert (invalid.status, b"Expecting 'acknowledge'" in invalid.body) == (400, True)
        framework.stream_id, right = "wrong", framework.stream_id
        assert b"didn't match the stream ID" in (await framework.call("REVIVE")).body
        framework.stream_id = right
        await framework.end()

    served.run(story)


@pytest.mark.long
def test_a_client_with_one_address_survives_a_failover(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=1)

    async def run_task(framework: Framework) -> None:
        offer = await framework.offer()
        await framework.launch(a_task(offer), offer)
        await framework.status_of("TASK_FINISHED")

    async def story() -> None:
        async with Client() as client:
            leader, only_address = await leader_and_follower(client, cluster)
            framework = await subscribe_through(client, only_address)
            await run_task(framework)
            [killed] = [master.id for master in cluster.masters if master.http == leader]
            await asyncio.to_thread(kill_member, cluster, killed)
            with pytest.raises((StreamClosed, asyncio.IncompleteReadError, ConnectionError)):
                await framework.stream.event("an event that never comes")
            known = {"id": {"value": framework.framework_id}}
            again = await subscribe_through(client, only_address, **known)
            assert again.framework_id == framework.framework_id
            await run_task(again)

    asyncio.run(story())


def test_no_master_accepts_a_call_of_a_lost_stream(disruptable: Served) -> None:
    """Neither the last leader, nor the next one, nor a master that knows none."""
    cluster = disruptable.cluster
    [successor] = [master for master in cluster.masters if master.http == disruptable.follower]

    async def check_fails(framework: Framework) -> None:
        killed = await framework.call("KILL", kill={"task_id": {"value": "t"}})
        assert killed.status >= 400
        # An error status for such a call would terminate pymesos.
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await framework.call("REVIVE")

    async def story(client: Client) -> None:
        frameworks = [
            await subscribe(client, master.http, failover_timeout=600) for master in cluster.masters
        ]
        last = await subscribe(client, successor.http, failover_timeout=600)
        transfer = await asyncio.to_thread(
            invoke_on, cluster, "transfer-leader", "--to", successor.id
        )
        assert transfer.exit_code == 0, transfer.output
        for framework in frameworks:
            await check_fails(framework)
        with frozen_masters(master for master in cluster.masters if master != successor):
            while True:
                redirect = await last.calls.ask("/redirect", method="GET")
                if redirect.status == 503:
                    break
                await asyncio.sleep(0.05)
            await check_fails(last)

    disruptable.run(story)


@pytest.mark.long
def test_a_master_that_was_frozen_ignores_subscriptions_of_clients_that_have_gone(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=3, agents=0)

    async def story() -> None:
        async with Client() as client:
            leader, follower = await leader_and_follower(client, cluster)
            framework = await subscribe(client, leader, failover_timeout=600)
            known = {"value": framework.framework_id}
            info = {"framework_info": {**FRAMEWORK, "id": known}}
            body = as_json({"type": "SUBSCRIBE", "framework_id": known, "subscribe": info})
            # The follower keeps its connection to the leader, so it will forward at once.
            assert (await (await subscribe(client, follower)).call("REVIVE")).status == 202
            stale = http.client.HTTPConnection(follower, timeout=20)
            stale.request("GET", "/flags")  # The master checks the user once for each connection.
            stale.getresponse().read()
            with frozen_masters(master for master in cluster.masters if master.http == follower):
                stale.request("POST", SCHEDULER, body, {"Content-Type": JSON})
                stale.close()
            await subscribe(client, follower)  # It is forwarded after the stale one.
            assert (await framework.call("REVIVE")).status == 202

    asyncio.run(story())


def test_tasks_without_a_network_have_no_address(lone: Served) -> None:
    async def story(client: Client) -> None:
        framework = await subscribe(client, lone.leader)
        offer = await framework.offer()
        container = {"type": "MESOS", "network_infos": [{"name": "none"}]}
        task = a_task(offer, "sleep 60", container=container)
        await framework.launch(task, offer)
        if os.geteuid() != 0:  # Network namespaces need root, so the task fails.
            while (await framework.next_status())["state"] not in {"TASK_FAILED", "TASK_ERROR"}:
                pass
            await framework.end()
            return
        status = (await framework.status_of("TASK_RUNNING"))["container_status"]
        assert "container_id" in status
        assert "network_infos" not in status
        [shown] = (await page(client, lone.leader, f"/tasks?task_id={task['name']}"))["tasks"]
        container_status = shown["statuses"][-1]["container_status"]
        assert container_status["network_infos"] == [{"ip_addresses": []}]
        await framework.end()

    lone.run(story)
