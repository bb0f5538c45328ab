"""Tasks with uris on a real cluster: fetched, refused, killed meanwhile, and their agent killed."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from tests.harness.agent.fetcher_rig import Server
from tests.harness.agent.hostile_archives import a_file, tar
from tests.harness.cluster.launches import Launches
from trimast.framework import SchedulerDriver, StatusReason, TaskId, TaskState
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in, kill_member, revive
from trimast.net.server.http_server import HttpServer


@asynccontextmanager
async def serving() -> AsyncIterator[Server]:
    server = Server()
    app = web.Application()
    app.router.add_get("/{path:.*}", server.respond)
    http = HttpServer(app, host="127.0.0.1", port=0)
    await http.start()
    server.address = http.address
    try:
        yield server
    finally:
        server.gate.set()
        await http.stop()


def test_a_task_has_all_its_files_or_fails(small_cluster: ClusterFile) -> None:
    async def story() -> None:
        launches = Launches()
        masters = small_cluster.master_addresses
        async with (
            asyncio.timeout(60),
            serving() as server,
            SchedulerDriver(launches, "fetching", masters) as driver,
        ):
            server.pages = {"/a.tgz": tar(a_file("bin/x", b"exit 3", mode=0o755), mode="w:gz")}
            await launches.run("good", "sh bin/x", server.uri("/a.tgz"))
            good = await launches.end()
            assert good.message == "Command exited with status 3"

            await launches.run("bad", "true", server.uri("/missing"))
            bad = await launches.end()
            assert (bad.state, bad.reason) == (
                TaskState.FAILED,
                StatusReason.CONTAINER_LAUNCH_FAILED,
            )
            assert f"http://{server.address}/missing" in bad.message
            assert "returned HTTP 404" in bad.message

            await launches.run("killed", "true", server.uri("/slow"))
            await server.is_waiting.wait()
            driver.kill(TaskId("killed"))
            killed = await launches.end()
            assert killed.state is TaskState.KILLED

    asyncio.run(story())


@pytest.mark.long
def test_a_task_whose_agent_was_killed_while_fetching_never_starts(
    small_cluster: ClusterFile,
) -> None:
    ran = small_cluster.directory / "ran"

    async def story() -> None:
        launches = Launches()
        async with (
            asyncio.timeout(60),
            serving() as server,
            SchedulerDriver(launches, "fetching", small_cluster.master_addresses),
        ):
            await launches.run("t", f"touch {ran}", server.uri("/slow"))
            await server.is_waiting.wait()
            kill_member(cluster_in(small_cluster.directory), small_cluster.agents[0].id)
            await revive(small_cluster.directory)
            end = await launches.end()
            assert (end.state, end.reason) == (TaskState.DROPPED, StatusReason.AGENT_RESTARTED)
            assert (len(server.asked), ran.exists()) == (1, False)

    asyncio.run(story())
