"""Clients and load balancers that find a service by its name notice neither updates nor the death
of leaders."""

import asyncio
import os
import shutil
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from socket import SOCK_DGRAM, socket
from urllib.request import urlopen

import pytest
from dns.message import from_wire, make_query
from dns.rcode import NOERROR

from tests.harness.cluster.local_cluster import StartCluster, set_dns_port
from tests.harness.cluster.services import SERVER, again_and_again
from tests.harness.conditions import eventually
from tests.harness.programs.load_balancers import dns_port, haproxy, nginx
from trimast.jobs import submit
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, start_one

ASKED = make_query("_port0._tcp.web.trimast", "SRV", use_edns=0).to_wire()


def submit_web(cluster: ClusterFile, lives: Path, version: int) -> None:
    submit(
        ["sh", "-c", f"exec {sys.executable} {SERVER} $PORT {lives} {version}"],
        name="web",
        service=True,
        count=3,
        ports=1,
        health={"http": "/", "interval": "200ms", "delay": "0s"},
        update={"min_healthy_time": "1s"},
        kill_grace="10s",
        masters=cluster.master_addresses,
    )


class Resolver:
    """A resolver that acts like a machine with all masters in its /etc/resolv.conf.

    It tries the next master if there is no response, and starts each query at a different master.
    """

    def __init__(self, dns_ports: Sequence[int]) -> None:
        self._ports = deque(dns_ports)
        self.responses: list[bytes] = []

    def ask(self) -> None:
        """Record the first successful response."""
        while True:
            self._ports.rotate(1)
            with socket(type=SOCK_DGRAM) as asking, suppress(TimeoutError, ConnectionError):
                asking.settimeout(0.2)
                asking.connect(("127.0.0.1", self._ports[0]))
                asking.send(ASKED)
                response = asking.recv(1_232)
                if response[3] & 0xF == NOERROR:
                    self.responses.append(response)
                    return

    def latest_ports(self, count: int) -> set[int]:
        """Return the ports of the service in the last `count` responses."""
        messages = map(from_wire, self.responses[-count:])
        return {record.port for message in messages for rrset in message.answer for record in rrset}


def read_live_instances(lives: Path) -> dict[int, int]:
    """Return the port of each running instance by its process id, oldest first."""
    ports: dict[int, int] = {}
    for line in lives.read_text("ascii").splitlines():
        port, pid, event, _ = line.split()
        if event == "began":
            ports[int(pid)] = int(port)
        else:
            ports.pop(int(pid), None)
    return ports


def crash_oldest(lives: Path) -> None:
    """Kill an instance, which cannot note its end itself."""
    pid, port = next(iter(read_live_instances(lives).items()))
    os.kill(pid, signal.SIGKILL)
    with lives.open("a", encoding="ascii") as file:
        file.write(f"{port} {pid} ended {time.monotonic()}\n")


def replace_leader(cluster: ClusterFile, meanwhile: Callable[[], None]) -> None:
    """Kill the leader, and start it again on the same ports once another master leads."""
    leader = asyncio.run(leader_of(cluster_in(cluster.directory), 20))
    port = dns_port(cluster, leader)
    kill_member(cluster_in(cluster.directory), leader.id)
    meanwhile()
    asyncio.run(leader_of(cluster_in(cluster.directory), 20))
    set_dns_port(cluster.directory, port)
    start_one(cluster_in(cluster.directory), leader.id)


def ask(port: int) -> str:
    """Return the version that responds, or the error."""
    try:
        with urlopen(f"http://127.0.0.1:{port}/", timeout=20) as response:
            return str(response.read().decode())
    except OSError as error:
        return str(error)


@pytest.mark.long
@pytest.mark.skipif(
    not all(map(shutil.which, ("haproxy", "nginx", "curl", "jq"))),
    reason="needs haproxy, nginx, curl and jq",
)
def test_no_request_fails_during_an_update_while_leaders_die(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    set_dns_port(tmp_path / "cluster", 0)
    cluster = start_cluster(masters=3, agents=2)
    dns_ports = [dns_port(cluster, master) for master in cluster.masters]
    lives = tmp_path / "lives"
    submit_web(cluster, lives, 1)
    resolver = Resolver(dns_ports)

    def are_all_up() -> bool:
        resolver.ask()
        return len(resolver.latest_ports(1)) == 3

    def are_only_live_instances_named() -> bool:
        return resolver.latest_ports(len(dns_ports)) <= set(read_live_instances(lives).values())

    assert eventually(are_all_up, retry_on=(OSError,))
    pages: dict[int, list[str]] = {}
    with ExitStack() as running:
        balancers = (
            running.enter_context(haproxy("web", dns_ports, tmp_path / "haproxy")),
            running.enter_context(nginx("web", cluster, dns_ports, tmp_path / "nginx")),
        )

        def note_page(port: int) -> None:
            pages[port].append(ask(port))

        def all_respond(version: str) -> bool:
            return all(found[-20:] == [version] * 20 for found in pages.values())

        running.enter_context(again_and_again(resolver.ask, 0.01))
        for port in balancers:
            assert eventually(partial(lambda port: ask(port) == "1", port), retry_on=(OSError,))
            pages[port] = []
            running.enter_context(again_and_again(partial(note_page, port), 0.02))
        for version in (2, 3):
            submit_web(cluster, lives, version)
            replace_leader(cluster, meanwhile=partial(crash_oldest, lives))
            assert eventually(are_only_live_instances_named)
            assert eventually(partial(all_respond, str(version)), retry_on=(OSError,))
        assert eventually(are_only_live_instances_named)

    assert {page for found in pages.values() for page in found} == {"1", "2", "3"}
