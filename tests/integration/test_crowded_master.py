"""A real master with more agents than it has files for, and with many streams when it stops."""

import asyncio
import urllib.request
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from random import Random
from typing import Any

import grpc.aio
import pytest

from tests.bench.crowded import agent_info
from tests.harness.agent.link_only import LinkOnly
from tests.harness.cluster.lone_processes import running_master
from trimast.agent.server.link_codec import message_to_protos
from trimast.model import agent_link
from trimast.net.grpc import channel as grpc_channel
from trimast.net.grpc.channel import open_channel
from trimast.net.grpc.leader_finder import LeaderFinder
from trimast.protos.trimast.v1 import agent_link_pb2_grpc

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

STREAMS = 2_000


def test_a_master_with_thousands_of_streams_stops_quietly(tmp_path: Path) -> None:
    async def story(address: str) -> None:
        greeted = asyncio.Semaphore(0)
        [hello] = message_to_protos(
            agent_link.Hello(agent_link.LinkId(0), None, agent_info(0), b"\0" * 32, 0)
        )

        async def reconnect(channel: grpc.aio.Channel) -> None:
            for _ in range(3):
                with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
                    call = agent_link_pb2_grpc.AgentLinkStub(channel).Connect()
                    message: Any = await call.read()
                    while message and not message.greeting.is_invitation:
                        message = await call.read()
                    await call.write(hello)
                    await call.read()
                    greeted.release()
                    while await call.read():
                        pass

        async with open_channel(address, None) as channel, asyncio.timeout(240):
            streams = asyncio.gather(*(reconnect(channel) for _ in range(STREAMS)))
            for _ in range(STREAMS):
                await greeted.acquire()
            late = asyncio.gather(*(reconnect(channel) for _ in range(STREAMS // 2)))
            await greeted.acquire()
            # No client closes its stream, so a master that waits for them never exits.
            master.process.terminate()
            await asyncio.to_thread(master.process.wait, 30)
            await asyncio.gather(streams, late)

    log = tmp_path / "log"
    with running_master(tmp_path, log=log) as master:
        asyncio.run(story(master.told("grpc")))
    assert "master_stopped" in log.read_text()
    assert "Traceback" not in log.read_text()


def test_a_master_without_files_says_so_and_keeps_serving(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Agents in one process would share the connections of their searches.
    options = (*grpc_channel.CHANNEL_OPTIONS, ("grpc.use_local_subchannel_pool", 1))
    monkeypatch.setattr(grpc_channel, "CHANNEL_OPTIONS", options)

    async def story() -> None:
        async with AsyncExitStack() as stack, asyncio.timeout(300):
            agents: list[LinkOnly] = []
            for number in range(170):
                finder = LeaderFinder([master.told("grpc")], random=Random(number))
                stack.push_async_callback(finder.close)
                agents.append(LinkOnly(number, finder))
                stack.push_async_callback(agents[-1].link.stop)
                agents[-1].link.open(0)
                await asyncio.sleep(0.01)
            url = f"http://{master.told('http')}/metrics"
            expected = (b"open_files_short 1.0", b"trimast_master_agents_connected 113.0")
            metrics = b""
            while not all(each in metrics for each in expected):
                await asyncio.sleep(0.2)
                metrics = (await asyncio.to_thread(urllib.request.urlopen, url)).read()
            # The connections of early searches are closed when they have been idle for a minute.
            operator = LeaderFinder([master.told("grpc")], random=Random(1))
            stack.push_async_callback(operator.close)
            assert (await operator.find(150)).master_id == "m1"
            assert max(each.welcomes for each in agents) == 1

    log = tmp_path / "log"
    with running_master(tmp_path, open_files_max=300, log=log) as master:
        asyncio.run(story())
    assert "LimitNOFILE" in log.read_text()
    assert "Too many open files" not in log.read_text()
