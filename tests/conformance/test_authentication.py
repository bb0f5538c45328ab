"""Masters with credentials ask clients for them as Mesos does."""

import asyncio
import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance.scenarios import FRAMEWORK, OPERATOR, SCHEDULER
from tests.conformance.strict_client import JSON, Client, Response, as_json
from tests.harness.cluster.local_cluster import running_cluster
from tests.harness.conditions import eventually
from trimast.local.cluster_file import ClusterFile
from trimast.net.client.api_client import ApiClient
from trimast.net.errors import Denied


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterFile]:
    """A master that knows alice and bob."""
    directory = tmp_path_factory.mktemp("guarded")
    (directory / "credentials").write_text("alice s3cret\nbob other\n")
    (directory / "credentials").chmod(0o600)
    settings = f'[master]\ncredentials = "{directory / "credentials"}"\n'
    with running_cluster(directory, masters=1, agents=0, settings=settings) as cluster:
        yield cluster


def by(principal: str, secret: str) -> str:
    return "Basic " + base64.b64encode(f"{principal}:{secret}".encode()).decode()


ALICE = by("alice", "s3cret")
BOB = by("bob", "other")


async def ask(cluster: ClusterFile, path: str, call: object, **headers: str) -> Response:
    async with Client() as client:
        connection = await client.open(cluster.masters[0].http)
        return await connection.ask(path, as_json(call), Content_Type=JSON, **headers)


def test_unauthenticated_clients_are_refused_first(guarded: ClusterFile) -> None:
    for path, realm in (
        (OPERATOR, "readwrite"),
        (SCHEDULER, "scheduler"),
        ("/slaves", "readwrite"),
    ):
        for header in ({}, {"Authorization": by("alice", "wrong")}):
            response = asyncio.run(ask(guarded, path, "no call", **header))
            assert (response.status, response.body) == (401, b"")
            asked = response.headers["WWW-Authenticate"]
            assert asked == f'Basic realm="mesos-master-{realm}"'
    assert asyncio.run(ask(guarded, "/version", {})).status == 200


def test_authenticated_clients_are_answered(guarded: ClusterFile) -> None:
    response = asyncio.run(ask(guarded, OPERATOR, {"type": "GET_HEALTH"}, Authorization=ALICE))
    assert json.loads(response.body)["get_health"] == {"healthy": True}
    response = asyncio.run(ask(guarded, "/flags", {}, Authorization=BOB))
    assert b"s3cret" not in response.body


def test_only_its_own_principal_can_use_a_framework(guarded: ClusterFile) -> None:
    async def story() -> None:
        async with Client() as client:
            address = guarded.masters[0].http
            info = {**FRAMEWORK, "principal": "alice"}
            call = {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}
            wrong = await ask(guarded, SCHEDULER, call, Authorization=BOB)
            assert (wrong.status, b"does not match principal 'alice'" in wrong.body) == (400, True)
            stream = await client.open(address)
            status, given = await stream.begin(
                SCHEDULER, as_json(call), Content_Type=JSON, Authorization=ALICE
            )
            assert status == 200
            framework_id = (await stream.event("SUBSCRIBED"))["subscribed"]["framework_id"]
            revive = {"type": "REVIVE", "framework_id": framework_id}
            own = {"Mesos_Stream_Id": given["Mesos-Stream-Id"]}
            done = await ask(guarded, SCHEDULER, revive, Authorization=ALICE, **own)
            assert done.status == 202
            wrong = await ask(guarded, SCHEDULER, revive, Authorization=BOB, **own)
            assert (wrong.status, b"does not match" in wrong.body) == (400, True)

    asyncio.run(story())
    [log] = Path(guarded.directory).rglob("access.jsonl")
    assert eventually(lambda: "REVIVE" in log.read_text())
    noted = [json.loads(line) for line in log.read_text().splitlines()]
    assert {each["by"] for each in noted} == {"bob"}
    assert [each["action"].split()[0] for each in noted] == ["SUBSCRIBE", "REVIVE"]


def test_operators_cannot_reserve_for_another_principal(guarded: ClusterFile) -> None:
    reservation = {"type": "DYNAMIC", "role": "web", "principal": "bob"}
    cpus = {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0}}
    body = {"agent_id": {"value": "a"}, "resources": [{**cpus, "reservations": [reservation]}]}
    call = {"type": "RESERVE_RESOURCES", "reserve_resources": body}
    refused = asyncio.run(ask(guarded, OPERATOR, call, Authorization=ALICE))
    assert (refused.status, b"in the name of 'bob'" in refused.body) == (400, True)
    own = asyncio.run(ask(guarded, OPERATOR, call, Authorization=BOB))
    assert (own.status, own.body) == (400, b"No agent found with specified ID")


def test_secrets_are_not_in_the_log(guarded: ClusterFile) -> None:
    asyncio.run(ask(guarded, OPERATOR, {}, Authorization=by("alice", "almost-s3cret")))
    logs = [path for path in Path(guarded.directory).rglob("*.log") if path.is_file()]
    assert logs
    text = "".join(path.read_text(errors="replace") for path in logs)
    assert "authentication_failed" in text
    assert "s3cret" not in text


def test_the_api_client_sends_the_password_of_its_environment(
    guarded: ClusterFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    def list_agents() -> list[object]:
        with ApiClient([guarded.masters[0].http], 10) as api:
            return list(api.list("/v1/agents"))

    with pytest.raises(Denied, match="set TRIMAST_PASSWORD"):
        list_agents()
    monkeypatch.setenv("TRIMAST_PASSWORD", "alice:s3cret")
    assert list_agents() == []
