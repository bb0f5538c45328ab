"""Viewers see names, labels and states, but no secrets of tasks, executors and jobs."""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster, response_to
from tests.harness.cluster.status_recorder import Recorder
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
from trimast.net.client.http_peer import HttpPeer
from trimast.protos.mesos.v1.agent import agent_pb2
from trimast.protos.mesos.v1.master import master_pb2

SECRET = {"hidden-variable": "hidden-value"}
HIDDEN_COMMAND = CommandInfo("sleep 600 # hidden-line", environment=tuple(SECRET.items()))
LABELS = (("shown-label", "shown-text"),)
PATHS: Mapping[IdentityKind, str] = {
    IdentityKind.MASTER: "/state /state-summary /slaves /frameworks /tasks /roles /flags /metrics"
    " /metrics/snapshot /system/stats /health",
    IdentityKind.AGENT: "/state /containers /monitor/statistics /flags /metrics /metrics/snapshot"
    " /system/stats /isolation /health",
}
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
        command_task("shown-missing", ["/hidden-program", "hidden-argument"]),
    ]


async def over_http(peer: HttpPeer, about: Mapping[str, str]) -> AsyncIterator[tuple[str, str]]:
    async with aiohttp.ClientSession() as session:
        for path in PATHS[peer.kind].split():
            async with session.get(peer.url(path), **peer.options) as response:
                assert response.status == 200, path
                yield path, await response.text()
        calls = master_pb2.Call if peer.kind is IdentityKind.MASTER else agent_pb2.Call
        for name in calls.Type.keys():  # noqa: SIM118 - It is no dictionary.
            if name.startswith("GET_") or name == "SUBSCRIBE":
                options = {"json": {"type": name}, **peer.options}
                async with session.post(peer.url("/api/v1"), **options) as response:
                    is_stream = name == "SUBSCRIBE" and response.status == 200
                    whole = response.content.readany() if is_stream else response.read()
                    yield name, (await whole).decode()
        if peer.kind is IdentityKind.MASTER:
            async for name, text in over_the_api(session, peer, about):
                yield name, text


async def over_the_api(
    session: aiohttp.ClientSession, peer: HttpPeer, about: Mapping[str, str]
) -> AsyncIterator[tuple[str, str]]:
    """Read the event stream, and every route that a viewer may read."""
    async with session.ws_connect(peer.url("/watch?last=1000"), **peer.options) as socket:
        async for message in socket:
            yield "watch", message.data
            if json.loads(message.data)["type"] == "events":
                break
    async with session.get(peer.url("/openapi.json"), **peer.options) as response:
        paths = (await response.json())["paths"]
    for template, methods in paths.items():
        operation = methods.get("get")
        if operation is not None and operation["x-permission"] == Verb.VIEW:
            has_completed = any(each["name"] == "completed" for each in operation["parameters"])
            path = template.format(**about) + "?completed=true" * has_completed
            path += "?role=agent" * path.endswith("/targets")
            async with session.get(peer.url(path), **peer.options) as response:
                assert response.status == 200, path
                yield template, await response.text()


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
            "name": "dev%2Fshown-job",
            "number": "0",
            "task_id": "shown-task",
            "framework_id": str(driver.framework_id),
            "agent_id": agent_id,
        }
        for peer in (
            HttpPeer(f"{master}:5050", identity, IdentityKind.MASTER),
            HttpPeer(f"{agent}:5051", identity),
        ):
            async for name, text in over_http(peer, about):
                found[f"{peer.kind} {name}"] = found.get(f"{peer.kind} {name}", "") + text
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
        assert response_to(cluster, "dev", jobs, JOB)[0] == 200
        monkeypatch.setenv(IDENTITY_VARIABLE, str(tmp_path / "users" / "dev" / "prod"))
        found = asyncio.run(everywhere(cluster))
        for log in tmp_path.glob("machine-*/*/log"):
            found[f"{log.parent.name} log"] = log.read_text()
    finally:
        cluster.close()
    leaks = {name: set(re.findall("hidden-[a-z]+", text)) for name, text in found.items()}
    assert {name: texts for name, texts in leaks.items() if texts} == {}
    shown = {text for page in found.values() for text in re.findall("shown-[a-z]+", page)}
    assert shown >= {"shown-task", "shown-text", "shown-path"}
    for name in ("master GET_TASKS", "master /state", "agent /state", "master /v1/tasks"):
        assert "shown-task" in found[name]
