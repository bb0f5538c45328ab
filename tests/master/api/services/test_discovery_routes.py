"""Every master tells where services are, in the formats of several programs."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.service_addresses import a_service, report
from tests.harness.master.applied_log import FakeAppliedLog
from tests.harness.master.mounted_routes import application
from trimast.master.api.services.discovery_routes import ServiceRoutes
from trimast.master.discovery.catalog import AddressReader
from trimast.master.server.change_watch import ChangeWatch

_Client = TestClient[web.Request, web.Application]


def served(
    cluster: JobCluster,
    story: Callable[[_Client], Awaitable[None]],
    log: FakeAppliedLog,
) -> None:
    async def run() -> None:
        changes = ChangeWatch(cluster.registry)
        cluster.on_applied = changes.on_applied
        routes = ServiceRoutes(AddressReader(cluster.registry, log), changes)
        app = application(routes, cluster.registry)
        routes.mount(app)
        async with TestClient(TestServer(app)) as client:
            await story(client)

    asyncio.run(run())


async def get_json(client: _Client, path: str) -> Any:
    async with client.get(path) as response:
        return await response.json()


def test_a_client_can_wait_for_changes() -> None:
    cluster, log = a_service(), FakeAppliedLog()
    report(cluster, 0)

    async def story(client: _Client) -> None:
        first = await get_json(client, "/v1/jobs/web/addresses")
        assert [each["number"] for each in first["addresses"]] == [0]
        path = f"/v1/jobs/web/addresses?wait={first['version']}"
        waiting = asyncio.create_task(get_json(client, path))
        done, _ = await asyncio.wait([waiting], timeout=0.1)
        assert not done
        report(cluster, 1)
        log.index += 1
        changed = await asyncio.wait_for(waiting, 5)
        assert [each["number"] for each in changed["addresses"]] == [0, 1]
        async with client.get("/v1/jobs/unknown/addresses") as response:
            assert response.status == 404

    served(cluster, story, log)


def test_other_programs_read_their_own_format() -> None:
    cluster = a_service(labels={"traefik.enable": "true"})
    report(cluster, 0)

    async def story(client: _Client) -> None:
        [address] = (await get_json(client, "/v1/jobs/web/addresses"))["addresses"]
        [target] = await get_json(client, "/v1/jobs/web/addresses?format=prometheus")
        assert target["targets"] == [address["address"]]
        [namespace] = await get_json(client, "/v1/services")
        assert namespace["Services"] == [{"ServiceName": "web", "Tags": ["traefik.enable=true"]}]
        [instance] = await get_json(client, "/v1/service/web")
        assert (instance["Address"], instance["Port"]) == (address["host"], address["ports"][0])
        [app] = (await get_json(client, "/v2/apps/?embed=apps.tasks"))["apps"]
        assert app["tasks"][0]["ports"] == address["ports"]
        assert await get_json(client, "/v1/service/unknown") == []

    served(cluster, story, FakeAppliedLog())


def test_a_restarted_master_gives_no_old_addresses() -> None:
    cluster = a_service()
    report(cluster, 0)

    async def story(client: _Client) -> None:
        for path in ("/v1/jobs/web/addresses", "/v1/services", "/v1/service/web", "/v2/apps"):
            async with client.get(path) as response:
                assert response.status == 503
                assert "has not caught up" in await response.text()

    served(cluster, story, FakeAppliedLog(commit_index=0))
