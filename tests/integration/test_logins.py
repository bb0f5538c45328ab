"""Logins, browser sessions and the keys of agents end one by one. The tests share a cluster."""

import json
import os
import re
import secrets
import shutil
import signal
import socket
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster, response_to
from tests.harness.conditions import eventually
from trimast.auth.client_context import context_trusting
from trimast.auth.identity_directory import read_authorities
from trimast.auth.paths import RENEW_PATH
from trimast.cli.auth.permissions import NOTHING
from trimast.cli.machines import directories, startup
from trimast.model.identity import MASTER_HOST
from trimast.net.client.enrollment import load_or_create_key, request_for
from trimast.net.client.short_http import open_socket


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(tmp_path_factory.mktemp("logins"), in_process=True)) as joined:
        _, for_agents = TOKEN.findall(joined.set_up("init", "--cluster", "prod"))
        joined.set_up("join", for_agents, "--id", "a1")
        yield joined


def ask_as_browser(cluster: JoinedCluster, request: str, session: str) -> int:
    """Return the status of a request without a certificate."""
    context = context_trusting(read_authorities(cluster.machines[0] / "master" / "identity"))
    host = cluster.address(cluster.machines[0])
    head = f"{request} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {session}\r\n\r\n"
    with open_socket(f"{host}:5050", context, MASTER_HOST, 60) as connection:
        connection.sendall(head.encode())
        return int(connection.recv(4096).split()[1])


def open_session(cluster: JoinedCluster, user: str) -> str:
    master = f"master {cluster.address(cluster.machines[0])}:5050"
    _, body = response_to(cluster, user, f"{master} /v1/links", {})
    link = json.loads(body)["url"].partition("#link=")[2]
    secret = secrets.token_hex()
    response_to(cluster, user, f"{master} /v1/sessions", {"link": link, "secret": secret})
    assert ask_as_browser(cluster, "GET /v1/jobs", secret) == 200
    return secret


def test_a_lost_laptop_gives_nothing_once_its_login_has_ended(cluster: JoinedCluster) -> None:
    for machine in ("desktop", "laptop"):
        cluster.run("login", cluster.token("user", "ada", "--level", "admin"), user=machine)
    session = open_session(cluster, "laptop")
    [token] = TOKEN.findall(cluster.run("token", "user", "ada", user="laptop"))
    rows = json.loads(cluster.run("logins", "ada", "--json", user="desktop"))
    [lost] = [row for row in rows if row["kind"] == "login" and not row["is_current"]]
    assert lost["host"] == socket.gethostname()
    assert lost["address"].startswith("127.")
    cluster.run("submit", "--name", "long", "--", "sh", "-c", "echo up; sleep 300", user="laptop")
    with cluster.begin("logs", "--follow", "long", user="laptop") as stream:
        try:
            assert stream.stdout is not None
            assert "up" in stream.stdout.readline()
            cluster.run("logout", lost["id"], user="desktop")
            assert stream.wait(60) != 0
        finally:
            stream.kill()

    master, agent = map(cluster.address, cluster.machines)
    assert response_to(cluster, "laptop", f"master {master}:5050 /v1/jobs")[0] == 401
    assert eventually(
        lambda: response_to(cluster, "laptop", f"agent {agent}:5051 /state")[0] == 401
    )
    request = request_for(load_or_create_key(cluster.directory / "users" / "laptop" / "prod"))
    renewal = f"master {master}:5050 {RENEW_PATH}"
    assert response_to(cluster, "laptop", renewal, {"request": request})[0] == 403
    assert ask_as_browser(cluster, "GET /v1/jobs", session) == 401
    assert "unknown" in cluster.run("login", token, user="thief", code=1)
    cluster.run("cancel", "long", user="desktop")
    for machine in ("desktop", "laptop"):
        cluster.run("logout", user=machine)
        assert not (cluster.directory / "users" / machine / "prod").exists()


def test_a_viewer_ends_only_their_own_logins_and_sessions(cluster: JoinedCluster) -> None:
    cluster.log_in("vera", "viewer")
    first = open_session(cluster, "vera")
    second = open_session(cluster, "vera")
    [admin] = [row for row in json.loads(cluster.run("logins", "--json")) if row["is_current"]]
    assert ask_as_browser(cluster, f"DELETE /v1/logins/{admin['id']}?force=true", first) == 404
    assert ask_as_browser(cluster, "DELETE /v1/logins/current", first) == 200
    assert ask_as_browser(cluster, "GET /v1/jobs", first) == 401
    assert ask_as_browser(cluster, "GET /v1/jobs", second) == 200
    rows = cluster.run("logins", user="vera").splitlines()[1:]
    assert [row.split()[1] for row in rows] == ["vera", "vera"]
    shutil.copytree(cluster.directory / "users" / "vera", cluster.directory / "users" / "copy")
    cluster.run("logout", user="vera")
    assert "login has ended" in cluster.run("jobs", user="copy", code=1)


def test_a_user_without_permissions_ends_only_their_own_login(cluster: JoinedCluster) -> None:
    cluster.log_in("nina", "viewer")
    session = open_session(cluster, "nina")
    cluster.run("grant", "nina", NOTHING)
    [admin] = [row for row in json.loads(cluster.run("logins", "--json")) if row["is_current"]]
    assert ask_as_browser(cluster, f"DELETE /v1/logins/{admin['id']}?force=true", session) == 404
    cluster.run("logout", user="nina")
    assert json.loads(cluster.run("logins", "nina", "--json")) == []


def test_the_last_administrator_stays_logged_in(cluster: JoinedCluster) -> None:
    assert "--force" in cluster.run("logout", code=1)
    assert "this login" in cluster.run("logins")


def test_a_pipeline_logs_in_for_the_17th_time(cluster: JoinedCluster) -> None:
    token = cluster.token("user", "ci", "--level", "developer", "--uses", "1000")
    for _ in range(17):
        cluster.run("login", token, user="ci")
    cluster.run("jobs", user="ci")


def start_rejected_agent(cluster: JoinedCluster) -> str:
    """Return the error of `trimast start`, without depending on how long that command waits."""
    agent = directories.machine(cluster.machines[1], "agent")
    startup.start(agent, until="rejection")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(startup, "REGISTRATION_WAIT_S", 0)
        return cluster.run("start", "--dir", str(cluster.machines[1]), code=1)


def test_a_removed_agent_needs_a_new_token_and_its_remaining_data_is_named(
    cluster: JoinedCluster,
) -> None:
    directory = ("--dir", str(cluster.machines[1]))
    cluster.run("run", "--volume", "notes:data:1M", "--", "touch", "data/private")
    os.kill(cluster.pid(cluster.machines[1], "agent"), signal.SIGUSR1)
    assert eventually(lambda: '"stopped"' in cluster.run("agents", "--json"))
    cluster.run("stop", *directory)
    cluster.run("volume", "delete", "--agent", "a1", "--yes")
    [agent] = json.loads(cluster.run("agents", "--json"))
    with cluster.begin("agent", "remove", agent["hostname"]) as removal:
        _, warning = removal.communicate()
    assert removal.returncode == 0
    [left] = re.findall(r"WORK_DIR/(\S+)", warning)
    assert list((cluster.machines[1] / "agent/data" / left).rglob("private"))
    assert "was revoked or removed" in start_rejected_agent(cluster)
    assert json.loads(cluster.run("agents", "--json")) == []
    cluster.run("join", cluster.token("agent"), *directory)
    assert eventually(lambda: '"active"' in cluster.run("agents", "--json"))


def test_start_and_status_name_the_rejection_of_a_draining_agent(cluster: JoinedCluster) -> None:
    cluster.run("submit", "--name", "busy", "--cpus", "0.5", "--", "sleep", "600")
    assert eventually(lambda: "RUNNING" in cluster.run("tasks", "--json").upper())
    [row] = json.loads(cluster.run("agents", "--json"))
    cluster.run("agent", "drain", row["id"], "--deadline", "1h")
    agent = directories.machine(cluster.machines[1], "agent")
    startup.stop(agent)
    agent.write_settings({"resources": "cpus:0.1", "reconfiguration": "any"})
    assert "its tasks use cpus:0.5" in start_rejected_agent(cluster)
    with cluster.begin("status") as status:
        assert "rejected for having too few resources" in status.communicate()[0]


def test_a_logout_without_a_leader_fails_and_keeps_the_files(cluster: JoinedCluster) -> None:
    cluster.log_in("bob", "developer")
    cluster.kill(cluster.machines[0])
    assert "may still be valid" in cluster.run("logout", "--timeout", "0", user="bob", code=1)
    assert "stays valid" in cluster.run("logout", "--local", user="bob")
    assert not (cluster.directory / "users" / "bob" / "prod").exists()
