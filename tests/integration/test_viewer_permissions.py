"""Viewers see names, labels and states, but no secrets of tasks, executors and jobs."""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from google.protobuf.message_factory import GetMessageClass
from msgspec.structs import replace

from master.auth.permissions import VERBS
from protos.mesos.v1.agent import agent_pb2
from protos.mesos.v1.master import master_pb2
from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from tests.integration.joined_cluster import TOKEN, JoinedCluster
from tests.integration.test_joined_cluster import answer_to
from tests.integration.test_watched_tasks import Recorder
from trimast.auth.known_clusters import IDENTITY_VARIABLE
from trimast.auth.own_identity import OwnIdentity
from trimast.framework import (
    Check,
    CommandInfo,
    FrameworkInfo,
    HealthCheck,
    Probe,
    ProbeKind,
    SchedulerDriver,
    TaskInfo,
    TaskState,
    Uri,
    command_task,
    executor,
    executor_task,
)
from trimast.model.access import Verb
from trimast.model.identity import IdentityKind
from trimast.net.grpc_channel import open_channel
from trimast.net.http_peer import HttpPeer

SECRET = {"hidden-variable": "hidden-value"}
HIDDEN_COMMAND = CommandInfo("sleep 600 # hidden-line", environment=tuple(SECRET.items()))
LABELS = (("shown-label", "shown-text"),)
PATHS: Mapping[IdentityKind, str] = {
    IdentityKind.MASTER: "/state /state-summary /slaves /frameworks /tasks /roles /flags /metrics"
    " /metrics/snapshot /system/stats /health /v1/jobs /v1/jobs/shown-job"
    " /v1/jobs/shown-job/explanation /v1/jobs/shown-job/instances/0",
    IdentityKind.AGENT: "/state /containers /monitor/statistics /flags /metrics /metrics/snapshot"
    " /system/stats /isolation /health",
}
QUESTIONS = ("jobs", "job", "agents", "tasks", "task", "reserved", "frameworks", "framework")
"""Of the web page. The others are about output."""
JOB: dict[str, object] = {
    "name": "shown-job",
    "command": ["sleep", "600", "hidden-argument"],
    "items": ["hidden-item"],
    "env": SECRET,
    "labels": dict(LABELS),
    "health": {"command": "true hidden-probe", "failures": 1_000},
}


def tasks() -> list[TaskInfo]:
    """Each text says whether viewers may see it."""
    probe = Probe(ProbeKind.COMMAND, replace(HIDDEN_COMMAND, value="true hidden-check"))
    page = Probe(ProbeKind.HTTP, port=9, path="/shown-path")
    task = command_task(
        "shown-task",
        "x",
        check=Check(probe, delay_ms=0),
        health_check=HealthCheck(Check(page, delay_ms=0), failures_max=1_000),
    )
    by = executor("shown-executor", "x")
    by = replace(by, command=HIDDEN_COMMAND, labels=LABELS, data=b"hidden-executor-data")
    uri = Uri("http://hidden-user:hidden-password@127.0.0.1:9/shown?hidden-token")
    return [
        replace(task, command=HIDDEN_COMMAND, labels=LABELS, data=b"hidden-data"),
        replace(executor_task("shown-by-executor", by, data=b"hidden-data"), labels=LABELS),
        command_task("shown-fetching", "true", uris=[uri]),
        command_task("shown-missing", ["/shown-program", "hidden-argument"]),
    ]


async def over_http(peer: HttpPeer, about: Mapping[str, str]) -> AsyncIterator[tuple[str, str]]:
    async with aiohttp.ClientSession() as session:
        for path in PATHS[peer.kind].split():
            async with session.get(peer.url(path), **peer.options) as answer:
                assert answer.status == 200, path
                yield path, await answer.text()
        calls = master_pb2.Call if peer.kind is IdentityKind.MASTER else agent_pb2.Call
        for name in calls.Type.keys():  # noqa: SIM118 - It is no dictionary.
            if name.startswith("GET_") or name == "SUBSCRIBE":
                options = {"json": {"type": name}, **peer.options}
                async with session.post(peer.url("/api/v1"), **options) as answer:
                    is_stream = name == "SUBSCRIBE" and answer.status == 200
                    whole = answer.content.readany() if is_stream else answer.read()
                    yield name, (await whole).decode()
        if peer.kind is IdentityKind.MASTER:
            async for name, text in on_the_web_page(session, peer, about):
                yield name, text


async def on_the_web_page(
    session: aiohttp.ClientSession, peer: HttpPeer, about: Mapping[str, str]
) -> AsyncIterator[tuple[str, str]]:
    async with session.ws_connect(peer.url("/watch?last=1000"), **peer.options) as socket:
        others = {"framework": {"id": about["framework_id"]}, "agents": {}, "tasks": {}}
        for number, ask in enumerate(QUESTIONS):
            question = {"number": number, "ask": ask, "about": others.get(ask, about)}
            await socket.send_json(question)
        answers = 0
        async for message in socket:
            yield "watch", message.data
            content = json.loads(message.data)
            assert "error" not in content, content
            answers += content["type"] == "answer"
            if answers == len(QUESTIONS):
                break


async def over_grpc(
    address: str, identity: OwnIdentity, about: Mapping[str, str]
) -> AsyncIterator[tuple[str, str]]:
    async with open_channel(address, identity) as channel:
        services = {
            "Cluster": (cluster_pb2, cluster_pb2_grpc.ClusterStub(channel)),
        }
        for method in (each for each, verb in VERBS.items() if verb is Verb.VIEW):
            _, service, name = method.split("/")
            messages, stub = services[service.rpartition(".")[2]]
            kind = messages.DESCRIPTOR.services_by_name[service.rpartition(".")[2]]
            request: Any = GetMessageClass(kind.methods_by_name[name].input_type)
            fields = {"name": "shown-job", "framework_id": about["framework_id"], "completed": True}
            fields["by"] = "user"
            known = request.DESCRIPTOR.fields_by_name
            call = getattr(stub, name)(request(**{n: v for n, v in fields.items() if n in known}))
            if hasattr(call, "__aiter__"):
                yield name, "".join([str(reply) async for reply in call])
            else:
                yield name, str(await call)


async def everywhere(cluster: JoinedCluster) -> dict[str, str]:
    """All that a viewer can read while the tasks run, and the logs."""
    scheduler = Recorder(tasks())
    master, agent = (cluster.address(machine) for machine in cluster.machines)
    identity = OwnIdentity(cluster.directory / "users" / "vera" / "prod")
    found: dict[str, str] = {}
    framework = FrameworkInfo(name="shown-framework", labels=LABELS)
    async with SchedulerDriver(scheduler, framework, f"{master}:5052") as driver:
        await scheduler.until(TaskState.RUNNING, "shown-task")
        await scheduler.until(TaskState.FAILED, "shown-fetching", "shown-missing")
        agent_id = json.loads(await asyncio.to_thread(cluster.run, "agents", "--json"))[0]["id"]
        about = {
            "name": "shown-job",
            "id": "shown-task",
            "framework_id": str(driver.framework_id),
            "agent_id": agent_id,
        }
        for peer in (
            HttpPeer(f"{master}:5050", identity, IdentityKind.MASTER),
            HttpPeer(f"{agent}:5051", identity),
        ):
            async for name, text in over_http(peer, about):
                found[f"{peer.kind} {name}"] = found.get(f"{peer.kind} {name}", "") + text
        async for name, text in over_grpc(f"{master}:5052", identity, about):
            found[f"gRPC {name}"] = text
    return found


@pytest.mark.long
def test_secrets_of_tasks_executors_and_jobs_are_in_no_listing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = JoinedCluster(tmp_path)
    try:
        _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        cluster.log_in("vera", "viewer")
        cluster.log_in("dev", "developer")
        jobs = f"master {cluster.address(cluster.machines[0])}:5050 /v1/jobs"
        assert answer_to(cluster, "dev", jobs, JOB)[0] == 200
        monkeypatch.setenv(IDENTITY_VARIABLE, str(tmp_path / "users" / "dev" / "prod"))
        found = asyncio.run(everywhere(cluster))
        for log in tmp_path.glob("machine-*/*/log"):
            found[f"{log.parent.name} log"] = log.read_text()
    finally:
        cluster.close()
    leaks = {name: set(re.findall("hidden-[a-z]+", text)) for name, text in found.items()}
    assert {name: texts for name, texts in leaks.items() if texts} == {}
    shown = {text for page in found.values() for text in re.findall("shown-[a-z]+", page)}
    assert shown >= {"shown-task", "shown-text", "shown-path", "shown-program"}
    for name in ("master GET_TASKS", "master /state", "agent /state", "gRPC ListTasks"):
        assert "shown-task" in found[name]
