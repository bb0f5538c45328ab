"""Clients with idle connections, streams and requests do not lock out others."""

import asyncio
import socket
import urllib.request
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from typing import Any

import grpc
import grpc.aio
import pytest

from tests.harness.cluster.lone_processes import LoneProcess, running_agent, running_master
from trimast.net.client.api_client import ApiClient
from trimast.net.grpc.channel import open_channel
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.protos.trimast.v1 import agent_link_pb2_grpc, cluster_pb2, cluster_pb2_grpc
from trimast.protos.trimast.v1.scheduler_link_pb2_grpc import SchedulerLinkStub

MIB = 1024 * 1024
PATIENT_MASTER = """
import runpy
from trimast.master.server.streams import IdleStreams

IdleStreams.__init__.__kwdefaults__["timeout_s"] = 3600
runpy.run_module("trimast.master", run_name="__main__")
"""
"""A master whose idle streams never time out, so that an agent has to displace one."""


def hold(stack: ExitStack, address: str, data: bytes = b"") -> None:
    host, _, port = address.rpartition(":")
    connection = stack.enter_context(socket.create_connection((host, int(port)), timeout=10))
    if data:
        connection.sendall(data)


def assert_healthy(address: str) -> None:
    with urllib.request.urlopen(f"http://{address}/health", timeout=10) as response:
        assert response.status == 200


@pytest.mark.long
def test_idle_connections_do_not_use_up_the_open_files_of_a_leader(tmp_path: Path) -> None:
    async def leader(address: str) -> str:
        finder = LeaderFinder([address], random=Random(1))
        try:
            return (await finder.find(30)).master_id
        finally:
            await finder.close()

    with running_master(tmp_path, open_files_max=300) as master, ExitStack() as held:
        address = master.told("grpc")
        assert asyncio.run(leader(address)) == "m1"
        for _ in range(400):
            hold(held, address)
        assert master.process.num_fds() < 250
        assert_healthy(master.told("http"))
        # Idle streams are closed after 10 s, although their clients still hold them.
        assert asyncio.run(leader(address)) == "m1"


async def first_displaced(streams: Sequence[grpc.aio.StreamStreamCall[Any, Any]]) -> str:
    """The status of the first stream that is closed for a newer one."""

    async def read_status(stream: grpc.aio.StreamStreamCall[Any, Any]) -> str:
        with suppress(grpc.aio.AioRpcError):
            async for _ in stream:
                pass
        assert await stream.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        return await stream.details()

    for status in asyncio.as_completed(map(read_status, streams)):
        if "the limit is reached" not in (details := await status):
            return details
    raise AssertionError("no stream was displaced")


@pytest.mark.long
def test_streams_without_a_hello_lock_out_neither_agents_nor_operators(tmp_path: Path) -> None:
    async def story(address: str) -> None:
        async with open_channel(address, None) as channel, asyncio.timeout(60):
            operator = cluster_pb2_grpc.ClusterStub(channel)
            while not (await operator.GetLeader(cluster_pb2.GetLeaderRequest())).leading:
                pass
            idle = [agent_link_pb2_grpc.AgentLinkStub(channel).Connect() for _ in range(300)]
            assert "no hello arrived" in await first_displaced(idle)
            frameworks = [SchedulerLinkStub(channel).SubscribeBatched() for _ in range(20)]
            assert "no SUBSCRIBE arrived" in await first_displaced(frameworks)

            with running_agent(tmp_path, grpc=address) as agent:
                await asyncio.to_thread(agent.told, "id")
                with ApiClient([address], 10) as api:
                    assert len((await asyncio.to_thread(api.get, "/v1/agents"))["items"]) == 1

    limits = ("--agents-max", "50", "--frameworks-max", "5")
    with running_master(tmp_path, *limits, program=("-c", PATIENT_MASTER)) as master:
        asyncio.run(story(master.told("grpc")))


@pytest.mark.long
def test_bodies_that_never_end_hold_no_more_than_the_budget(tmp_path: Path) -> None:
    with running_master(tmp_path) as master:
        assert_keeps_to_the_budget(master, "/api/v1")
        with running_agent(tmp_path, grpc=master.told("grpc")) as agent:
            assert_keeps_to_the_budget(agent, "/api/v1")


def assert_keeps_to_the_budget(process: LoneProcess, path: str) -> None:
    address = process.told("http")
    assert process.told("id")
    before = process.process.memory_info().rss
    head = f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n"
    unfinished = f"{head}Content-Length: {4 * MIB}\r\n\r\n".encode() + b" " * (4 * MIB - 1)
    with ExitStack() as held:
        for _ in range(40):
            hold(held, address, unfinished)
        call = b'{"type":"GET_HEALTH"}'
        request = urllib.request.Request(
            f"http://{address}{path}", call, {"Content-Type": "application/json"}
        )
        with urllib.request.urlopen(request, timeout=10) as response:
            assert response.status == 200
        assert process.process.memory_info().rss - before < 100 * MIB
