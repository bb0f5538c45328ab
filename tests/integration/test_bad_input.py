"""Invalid input is refused with a reason, and does not affect the process or other clients."""

import asyncio
import os
import socket
import subprocess
import sys
from pathlib import Path

import grpc
import grpc.aio
import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.registry_client import subscription
from tests.harness.conditions import eventually
from trimast.jobs import submit
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, cluster_in
from trimast.model.releases import CAPABILITIES
from trimast.net.grpc.channel import open_channel
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.protos.trimast.v1 import agent_link_pb2, agent_link_pb2_grpc, scheduler_link_pb2_grpc


def trimast(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "trimast.cli", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def assert_serves(cluster: ClusterFile) -> None:
    """Asserts that every process runs, and that a task can use all of them."""
    assert len(cluster_in(cluster.directory).alive) == len(cluster.members)
    submit("true", masters=cluster.master_addresses).wait(60)


@pytest.mark.parametrize("process", [pytest.param("master", marks=pytest.mark.long), "agent"])
def test_an_unknown_flag_is_named(process: str) -> None:
    done = trimast(process, "--no-such-flag", "1")
    assert done.returncode == 2
    assert "--no-such-flag" in done.stderr


def test_a_missing_setting_is_named() -> None:
    done = trimast("master", "run")
    assert done.returncode == 2
    assert "--data-dir" in done.stderr


@pytest.mark.parametrize(
    "flag",
    [
        "--http-port",
        pytest.param("--grpc-port", marks=pytest.mark.long),
        pytest.param("--raft-port", marks=pytest.mark.long),
    ],
)
def test_a_port_in_use_is_named_and_aborts_startup(tmp_path: Path, flag: str) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = str(taken.getsockname()[1])
        ports = {"--http-port": "0", "--grpc-port": "0", "--raft-port": "0", flag: port}
        flags = [text for pair in ports.items() for text in pair]
        done = trimast("master", "--data-dir", str(tmp_path / "m1"), *flags)
    assert done.returncode == 1
    assert f"127.0.0.1:{port}" in done.stderr
    assert "address already in use" in done.stderr


def test_a_data_directory_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    in_the_way = tmp_path / "file"
    in_the_way.write_text("not a directory")
    done = trimast("master", "--data-dir", str(in_the_way), "--http-port", "0", "--grpc-port", "0")
    assert done.returncode == 1
    assert str(in_the_way) in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.long
def test_a_data_directory_of_another_cluster_is_refused(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=0)
    bring_down(cluster.directory)
    own = ["--id", "m1", "--data-dir", str(cluster.directory / "m1"), "--http-port", "0"]
    done = trimast("master", *own, "--grpc-port", "0", "--cluster", "another")
    assert done.returncode == 1
    assert cluster.name in done.stderr
    assert "another" in done.stderr


@pytest.mark.long
def test_garbage_on_any_port_crashes_no_process(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=1)
    addresses = [address for m in cluster.masters for address in (m.http, m.grpc, m.raft)]
    addresses += [agent.http for agent in cluster.agents]
    garbage = [
        b"\x00" * 64,
        b"\xff" * 1024,
        os.urandom(4096),
        b"GET / HTTP/1.1\r\n" + b"X-Long: " + b"a" * 100_000 + b"\r\n\r\n",
        b"GET /%00%ff/../.. HTTP/1.1\r\nHost: x\r\n\r\n",
        b"POST /metrics HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\x00\xff\xff" + b"\x09" * 64,
        b"\x7f\xff\xff\xff" + b"a" * 100,
    ]
    for address in addresses:
        host, _, port = address.rpartition(":")
        for data in garbage:
            with socket.create_connection((host, int(port)), timeout=5) as connection:
                connection.settimeout(0.2)
                try:
                    connection.sendall(data)
                    connection.recv(65_536)
                except OSError:
                    pass  # The server may also close the connection.
    assert_serves(cluster)


async def response_to(cluster: ClusterFile, *calls: scheduler_pb2.Call) -> tuple[object, str]:
    """Return the status and message with which a stream of these calls is closed."""
    async with open_channel(cluster.masters[0].grpc, None) as channel:
        stream = scheduler_link_pb2_grpc.SchedulerLinkStub(channel).Subscribe(timeout=10)
        try:
            for call in calls:
                await stream.write(call)
            async for _ in stream:
                pass
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            pass
        return await stream.code(), await stream.details() or ""


def test_invalid_calls_are_refused_with_the_reason(shared_cluster: ClusterFile) -> None:
    strangers_call = scheduler_pb2.Call(type=scheduler_pb2.Call.REVIVE)
    strangers_call.framework_id.value = "stranger"
    not_subscribed = scheduler_pb2.Call(type=scheduler_pb2.Call.REVIVE)
    no_body = scheduler_pb2.Call(type=scheduler_pb2.Call.SUBSCRIBE)
    bad_roles = subscription("roles")
    bad_roles.subscribe.framework_info.roles.append("a")
    bad_id = subscription("..")
    not_built = scheduler_pb2.Call(type=scheduler_pb2.Call.UNKNOWN)
    expected = {
        "Framework is not subscribed": (not_subscribed,),
        "Expecting 'type' to be present": (scheduler_pb2.Call(),),
        "Expecting 'subscribe' to be present": (no_body,),
        "must not be set without the MULTI_ROLE": (bad_roles,),
        "framework id: '..' cannot be an id": (bad_id,),
        "Framework cannot be found": (subscription("known"), strangers_call),
        "UNKNOWN calls are not supported yet": (subscription("other"), not_built),
        "subscribed already": (subscription("twice"), subscription("twice")),
    }
    for text, calls in expected.items():
        status, details = asyncio.run(response_to(shared_cluster, *calls))
        assert status == grpc.StatusCode.INVALID_ARGUMENT
        assert text in details
    refusal = '"REVIVE of framework stranger", "refused"'
    master = shared_cluster.directory / "m1"
    assert eventually(
        lambda: any(refusal in log.read_text() for log in master.rglob("access.jsonl"))
    )
    assert_serves(shared_cluster)


def test_an_oversized_message_closes_its_own_stream_only(shared_cluster: ClusterFile) -> None:
    huge = subscription("huge")
    huge.subscribe.framework_info.webui_url = "x" * (5 * 1024 * 1024)

    async def story() -> object:
        options = [("grpc.max_send_message_length", -1)]
        async with grpc.aio.insecure_channel(
            shared_cluster.masters[0].grpc, options=options
        ) as channel:
            stream = scheduler_link_pb2_grpc.SchedulerLinkStub(channel).Subscribe(timeout=10)
            try:
                await stream.write(huge)
                async for _ in stream:
                    pass
            except grpc.aio.AioRpcError, asyncio.InvalidStateError:
                pass
            return await stream.code()

    assert asyncio.run(story()) == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert_serves(shared_cluster)


def test_an_invalid_hello_on_the_port_for_agents_is_refused_with_the_reason(
    shared_cluster: ClusterFile,
) -> None:
    async def story(message: agent_link_pb2.AgentMessage) -> tuple[object, str]:
        async with open_channel(shared_cluster.masters[0].grpc, None) as channel:
            stream = agent_link_pb2_grpc.AgentLinkStub(channel).Connect(timeout=10)
            try:
                await stream.write(message)
                async for _ in stream:
                    pass
            except grpc.aio.AioRpcError, asyncio.InvalidStateError:
                pass
            return await stream.code(), await stream.details() or ""

    no_hello = agent_link_pb2.AgentMessage(pong=agent_link_pb2.Pong())
    status, details = asyncio.run(story(no_hello))
    assert status == grpc.StatusCode.INVALID_ARGUMENT
    assert "an agent sends its hello first" in details
    greedy = agent_link_pb2.AgentMessage()
    for capability in CAPABILITIES:
        setattr(greedy.hello, capability, True)
    greedy.hello.description.hostname = "x"
    greedy.hello.description.resources.scalars.add(name="cpus", milli=2**63)
    status, details = asyncio.run(story(greedy))
    assert status == grpc.StatusCode.INVALID_ARGUMENT
    assert "an amount must be at most" in details
    assert_serves(shared_cluster)


def test_a_task_that_wants_more_than_offered_is_an_error_and_the_offer_is_free_again(
    shared_cluster: ClusterFile,
) -> None:
    async def story() -> mesos_pb2.TaskStatus:
        async with open_channel(shared_cluster.masters[0].grpc, None) as channel:
            stream = scheduler_link_pb2_grpc.SchedulerLinkStub(channel).Subscribe(timeout=20)
            await stream.write(subscription("greedy"))
            async for event in stream:
                if event.type == scheduler_pb2.Event.OFFERS:
                    await stream.write(greedy_accept(event.offers.offers[0]))
                elif event.type == scheduler_pb2.Event.UPDATE:
                    return event.update.status
        raise AssertionError("the stream ended")

    status = asyncio.run(story())
    assert status.state == mesos_pb2.TASK_ERROR
    assert status.reason == mesos_pb2.TaskStatus.REASON_TASK_INVALID
    assert "is more than available cpus:4;disk:1024;mem:2048" in status.message
    assert_serves(shared_cluster)


def greedy_accept(offer: mesos_pb2.Offer) -> scheduler_pb2.Call:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
    call.accept.offer_ids.append(offer.id)
    task = call.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH).launch.task_infos.add()
    task.name, task.task_id.value = "greedy", "greedy"
    task.agent_id.CopyFrom(offer.agent_id)
    task.command.value = "true"
    task.resources.add(
        name="cpus", type=mesos_pb2.Value.SCALAR, scalar=mesos_pb2.Value.Scalar(value=99)
    )
    return call
