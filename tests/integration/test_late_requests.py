"""Requests wait at a frozen master, while their clients go on without it."""

import asyncio
import json
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from socket import SHUT_WR
from typing import Any

import pytest

from tests.harness.cluster.local_cluster import invoke_on
from tests.harness.conditions import eventually
from trimast.jobs import Job, submit
from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.failover import leader_of
from trimast.local.processes import send
from trimast.net.client.api_client import ApiClient
from trimast.net.errors import REQUEST_ID_HEADER, Conflict


def release(name: str, number: int) -> dict[str, Any]:
    """Return a service that fits on no agent, and so leaves no task behind."""
    return {"name": name, "service": True, "cpus": 999, "command": f"serve {number}"}


@contextmanager
def frozen(master: Master) -> Iterator[None]:
    assert master.process is not None
    send(master.process, signal.SIGSTOP)
    try:
        yield
    finally:
        send(master.process, signal.SIGCONT)


def find_roles(cluster: ClusterFile) -> tuple[Master, list[Master]]:
    leader = asyncio.run(leader_of(cluster, 30))
    return leader, [master for master in cluster.masters if master.id != leader.id]


def connect(master: Master) -> closing[HTTPConnection]:
    return closing(HTTPConnection(master.http, timeout=30))


def test_an_abandoned_request_does_not_undo_a_later_update(quorum: ClusterFile) -> None:
    leader, [follower, _] = find_roles(quorum)
    with ApiClient([leader.http], 30) as api, connect(follower) as late:
        with frozen(follower):
            late.request("POST", "/v1/jobs", json.dumps(release("abandoned", 1)))
            late.sock.shutdown(SHUT_WR)
            api.write("POST", "/v1/jobs", release("abandoned", 1))
            api.write("POST", "/v1/jobs", release("abandoned", 2))
        late.sock.recv(1)
        # This change takes the same path behind the abandoned one.
        with connect(follower) as barrier:
            barrier.request("POST", "/v1/jobs/abandoned/hold")
            barrier.getresponse().read()
        version = api.get("/v1/jobs/abandoned")["job"]["version"]
        api.write("POST", "/v1/jobs/abandoned/cancel")
    assert version == 2


def post(master: Master, path: str, body: Any, request_id: str) -> Any:
    """Send a change until it has an outcome, and return the response."""
    documents = []

    def is_decided() -> bool:
        with connect(master) as connection:
            connection.request("POST", path, json.dumps(body), {REQUEST_ID_HEADER: request_id})
            response = connection.getresponse()
            documents.append(json.load(response))
            return response.status != 503

    assert eventually(is_decided, 30), documents[-1]
    return documents[-1]


def test_a_late_attempt_gets_the_first_outcome_from_any_leader(quorum: ClusterFile) -> None:
    leader, [follower, _] = find_roles(quorum)
    with ApiClient([leader.http], 30) as api:
        first = post(leader, "/v1/jobs", release("late", 1), "one")
        post(leader, "/v1/jobs", release("late", 2), "two")
        assert post(follower, "/v1/jobs", release("late", 1), "one")["version"] == 1
        successor = post(follower, "/v1/leader/transfer", {}, "three")
        assert post(leader, "/v1/leader/transfer", {}, "three") == successor
        repeated = post(leader, "/v1/jobs", release("late", 1), "one")
        assert repeated["modify_index"] == first["modify_index"]
        assert api.get("/v1/jobs/late")["job"]["version"] == 2
        api.write("POST", "/v1/jobs/late/cancel")


def test_clients_can_read_the_index_that_an_update_checks(quorum: ClusterFile) -> None:
    masters = tuple(quorum.master_addresses)

    def update(command: str, index: int) -> Job:
        return submit(
            command, name="checked", masters=masters, service=True, count=0, check_index=index
        )

    job = update("serve 1", 0)
    index = job.modify_index
    shown = json.loads(invoke_on(quorum, "job", "show", "checked", "--json").stdout)
    assert shown["job"]["modify_index"] == index
    update("serve 2", index)
    with pytest.raises(Conflict, match="modify index"):
        update("serve 3", index)
    job.cancel()
