"""A real master responds as its description of the HTTP API says, and has no other paths."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from trimast.local.cluster_file import ClusterFile
from trimast.model.status import RECENT_LOG_PATH

LIST_PATHS: Final = """
import asyncio, os, sys
from pathlib import Path
from trimast.master import assembly
from trimast.master.config import MasterConfig

class Listing:
    def __init__(self, app, **_):
        print(*(resource.canonical for resource in app.router.resources()), file=sys.stderr)
        os._exit(0)

assembly.HttpServer = Listing
config = MasterConfig(data_dir=Path(sys.argv[1]), http_port=0, grpc_port=0, raft_port=0)
asyncio.run(assembly.run_master(config))
"""
"""Prints the paths of a master's application instead of serving it. Log messages are on stdout."""
JOB: Final = {"name": "described", "command": ["true"], "cpus": 0.01, "memory": 1}

Ask = Callable[..., Any]


@pytest.fixture(scope="module")
def ask(shared_cluster: ClusterFile) -> Ask:
    """Return a function that sends a request and checks the response against the description."""
    address = f"http://{shared_cluster.masters[0].http}"
    with urlopen(f"{address}/openapi.json") as response:
        description = json.load(response)

    def send(method: str, path: str, described: str = "", body: Any = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        try:
            with urlopen(Request(address + path, data, method=method)) as response:
                status, answer = response.status, json.load(response)
        except HTTPError as error:
            with error:
                status, answer = error.code, json.load(error)
        operation = description["paths"][described or path][method.lower()]
        responses = operation["responses"]
        content = (responses.get(str(status)) or responses[f"{status // 100}XX"])["content"][
            "application/json"
        ]
        # The references in it are found in the whole description.
        Draft202012Validator({**description, **content["schema"]}).validate(answer)
        return answer

    return send


def test_responses_have_the_described_form(ask: Ask) -> None:
    assert "age1" in ask("PUT", "/v1/backups/key", body={"recipient": "x"})["error"]
    assert not ask("GET", "/v1/hold")["is_held"]
    ask("DELETE", "/v1/hold")
    ask("GET", "/v1/drill")
    assert "confirm" in ask("POST", "/v1/drill")["error"]
    ask("GET", "/v1/status/master")
    ask("GET", "/v1/status/cluster")
    for role in ("master", "agent", "other"):
        ask("GET", f"/v1/prometheus/targets?role={role}", "/v1/prometheus/targets")
    submitted = ask("POST", "/v1/jobs", body=JOB)
    assert submitted.pop("index") == submitted.pop("modify_index") > 0
    assert submitted == {
        "name": "described",
        "version": 1,
        "is_changed": True,
        "warnings": [],
        "notes": [],
        "key": "described",
    }
    job = "/v1/jobs/{name}"
    ask("POST", "/v1/jobs/described/hold", f"{job}/hold", {"reason": "x"})
    assert len(ask("GET", "/v1/jobs?completed=true", "/v1/jobs")["items"]) >= 1
    ask("GET", "/v1/jobs/described", job)
    ask("GET", "/v1/jobs/described/explanation", f"{job}/explanation")
    ask("GET", "/v1/jobs/described/instances/0", f"{job}/instances/{{number}}")
    ask("POST", "/v1/jobs/described/cancel", f"{job}/cancel")
    ask("POST", "/v1/job-states?wait_ms=30000", "/v1/job-states", {"names": ["described", "x"]})
    assert ask("POST", "/v1/job-batches", body={"jobs": [JOB, {}]})["outcomes"][1]["refusal"]
    ask("POST", "/v1/jobs/described/forget", f"{job}/forget")
    assert "error" in ask("GET", "/v1/jobs/described", job)
    assert "count" in ask("POST", "/v1/jobs", body={**JOB, "count": 0})["error"]
    pool = {"hook": "local", "resources": "cpus:1;mem:64", "max": 0}
    ask("PUT", "/v1/pools/cpu", "/v1/pools/{name}", pool)
    ask("GET", "/v1/pools", "/v1/pools")
    ask("DELETE", "/v1/pools/cpu", "/v1/pools/{name}")
    role = "/v1/roles/{name}"
    ask("PUT", "/v1/roles/eng/ml", role, {"weight": 2, "limit": "cpus:1;mem:1GB"})
    assert ask("PUT", "/v1/roles/eng/ml", role, {"limit": "cpu:1"})["code"] in {
        "invalid",
        "conflict",
    }
    listed = ask("GET", "/v1/roles?name=eng", "/v1/roles")["items"]
    assert [each["name"] for each in listed] == ["eng", "eng/ml"]
    ask("DELETE", "/v1/roles/eng/ml", role)
    [agent, *_] = ask("GET", "/v1/agents")["items"]
    assert (
        ask("GET", f"/v1/agents/{agent['id']}", "/v1/agents/{agent_id}")["agent"]["id"]
        == agent["id"]
    )
    assert ask("GET", "/v1/agents?label=no-such", "/v1/agents")["items"] == []
    ask("GET", "/v1/tasks?completed=true", "/v1/tasks")
    ask("GET", "/v1/usage")


def test_every_path_of_a_master_is_described_and_no_other(ask: Ask, tmp_path: Path) -> None:
    command = [sys.executable, "-c", LIST_PATHS, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=True)
    paths = set(done.stderr.split())
    # docs/reference/mesos-compatibility.md describes the Mesos API, which is also served below
    # `/master`. It has the list of roles for all clients.
    ours = {path for path in paths if path[:7] != "/master" and f"/master{path}" not in paths}
    ours -= {
        "/v1/services",
        "/v1/service/{name}",
        "/v2/apps",
        "/v2/apps/",
    }  # Of Nomad and Marathon.
    ours -= {"/", "/page/{file}", "/watch", "/ready", "/ready/quorum", "/metrics", RECENT_LOG_PATH}
    ours.remove("/ui")  # The page of the web UI for links must exist, and is no part of the API.
    assert ours == set(ask("GET", "/openapi.json")["paths"])


@pytest.mark.parametrize(("kind", "field"), [("roles", "limit"), ("pools", "resources")])
def test_oversized_settings_are_refused(ask: Ask, kind: str, field: str) -> None:
    response = ask("PUT", f"/v1/{kind}/large", f"/v1/{kind}/{{name}}", {field: "x" * 65_536})
    assert response["error"] == "the body has more than 65536 bytes"
