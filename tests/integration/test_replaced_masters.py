"""The names and the ports of a cluster stay current while all of its masters are replaced."""

import json
import os
import re
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import sync_playwright

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.programs.browser import CHROMIUM, needs_browser
from trimast.auth.identity_directory import cluster_names_in
from trimast.net.server.listener import is_listening

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

NAME = "masters.example.org"
RESOLVER = """
import socket
resolve = socket.getaddrinfo
def resolve_name(host, *arguments, **options):
    hosts = {hosts!r} if host in ({name!r}, {name!r}.encode()) else [host]
    return [record for name in hosts for record in resolve(name, *arguments, **options)]
socket.getaddrinfo = resolve_name
"""
"""A `sitecustomize` that resolves `NAME`."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(tmp_path, in_process=True)) as cluster:
        yield cluster


def has_spare(cluster: JoinedCluster) -> bool:
    masters = json.loads(cluster.run("master", "autopilot", "--json"))["masters"]
    return any(not master["is_voter"] and master["condition"] == "healthy" for master in masters)


@needs_browser
def test_an_open_web_ui_follows_the_replacement_of_all_masters(cluster: JoinedCluster) -> None:
    for_masters, _ = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
    for _ in range(2):
        cluster.set_up("join", for_masters)
    cluster.set_up("join", cluster.token("agent"))
    cluster.run("drill", "isolate-leader", "--seconds", "2", "--yes")
    [link] = re.findall(r"https://\S+", cluster.run("web", "--link"))
    with sync_playwright() as playwright:
        options = ["--no-sandbox", "--ignore-certificate-errors"]
        with closing(playwright.chromium.launch(executable_path=CHROMIUM, args=options)) as browser:
            page = browser.new_page()
            page.goto(link)
            page.get_by_text("isolate-leader").wait_for()
            cluster.in_process = False  # Playwright runs an event loop in this thread.
            for number, master in enumerate(cluster.machines[:3], 1):
                cluster.set_up("join", cluster.token("master"))
                assert eventually(lambda: has_spare(cluster))
                cluster.run("master", "remove", f"m{number}")
                cluster.kill(master)
                cluster.run("transfer-leader", "--to", f"m{number + 3}")
                page.get_by_text(f"m{number + 3} leads").first.wait_for()
            page.get_by_text("last proven failover").wait_for()
            assert "session" not in page.url


def test_an_agent_that_was_off_returns_by_a_name_that_came_later(cluster: JoinedCluster) -> None:
    hooks = cluster.directory / "hooks"
    hooks.mkdir()
    hosts = [f"{cluster.network}.{number}" for number in (5, 6, 7)]
    (hooks / "sitecustomize.py").write_text(RESOLVER.format(hosts=hosts, name=NAME))
    cluster.variables["PYTHONPATH"] = str(hooks)
    cluster.master_settings = {"zookeeper_port": 2181, "dns_port": 8600}
    for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
    for token in (for_masters, for_masters, for_agents):
        cluster.set_up("join", token)
    *masters, agent = cluster.machines
    cluster.master_settings = {}
    cluster.log_in("alice", "developer")

    cluster.run("template", "issue", str(cluster.directory / "issued"), "--masters", NAME)
    assert eventually(lambda: cluster_names_in(agent / "agent/identity") == [f"{NAME}:5050"])
    cluster.run("jobs", user="alice")
    assert cluster_names_in(cluster.directory / "users/alice/prod") == [f"{NAME}:5050"]
    cluster.kill(agent, "agent")

    assert "no master has had the id" in cluster.run("health", "--quorum", "--without", "x", code=2)
    for number, master in enumerate(masters, 1):
        cluster.set_up("join", cluster.token("master"))
        assert eventually(lambda: has_spare(cluster))
        without = ("health", "--quorum", "--without", f"m{number}")
        assert "still a voter" in cluster.run(*without, "--wait", "0", code=1)
        if number == 1:
            removal = json.loads(cluster.run("master", "remove", "m1", "--json"))
            assert removal["members"] == ["m2", "m3", "m4"]
        os.kill(cluster.pid(master), signal.SIGKILL)
        assert f"m{number}" not in cluster.run(*without)

    for host in hosts:
        assert eventually(lambda: is_listening(f"{host}:2181") and is_listening(f"{host}:8600"))  # noqa: B023
    cluster.revive(agent, "agent")
    assert eventually(lambda: "active" in cluster.run("agents"))
    cluster.run("revoke", "master", "m1")
    assert "Spares" not in cluster.run("status")
    cluster.run("config", "set", "shared_dns_port", "0")
    assert eventually(lambda: not is_listening(f"{hosts[0]}:8600"))
