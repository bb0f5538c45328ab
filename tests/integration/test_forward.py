"""`trimast job forward` reaches loopback servers through TLS, in every kind of network."""

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO

import pytest

from tests.harness.agent.container_node import REAL_IMAGE, why_no_real_podman
from tests.harness.cluster.shared_agent import USER_A, USER_B, SharedAgent, start_shared_agent

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others"),
]

SERVER = "echo marker > index.html; exec /bin/busybox httpd -f -p 127.0.0.1:${PORT:-8000}"


@pytest.fixture(scope="module")
def agent() -> Iterator[SharedAgent]:
    if reason := why_no_real_podman():
        pytest.skip(reason)
    with start_shared_agent() as started:
        yield started


def submit_server(agent: SharedAgent, name: str, **fields: object) -> None:
    command = ["/bin/busybox", "sh", "-c", SERVER]
    # As process 1 of an image, the server ignores SIGTERM, and would outlive the tests.
    agent.submit(USER_A, name, command, service=True, kill_grace="1s", **fields)


@contextmanager
def forwarding(agent: SharedAgent, user: str, *arguments: str) -> Iterator[tuple[int, IO[str]]]:
    """Run `trimast job forward`, and yield its port and its further messages."""
    with agent.cluster.begin("job", "forward", *arguments, user=user) as process:
        try:
            assert process.stderr is not None
            line = process.stderr.readline()
            assert " is at " in line
            yield int(line.partition(":")[2].partition(";")[0]), process.stderr
        finally:
            process.terminate()


def fetch_page(port: int) -> bytes:
    with socket.create_connection(("127.0.0.1", port), 60) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        with connection.makefile("rb") as response, suppress(ConnectionResetError):
            return response.read().partition(b"\r\n\r\n")[2]
    return b""


@pytest.mark.parametrize(
    ("name", "fields", "options"),
    [
        ("host", {"ports": 1}, []),
        ("unallocated", {}, ["--to", "8000"]),
        ("none", {"network": "none"}, ["--to", "8000"]),
        ("bridge", {"network": "bridge", "publish": [8080]}, []),
        ("image", {"image": REAL_IMAGE, "publish": [8080]}, []),
    ],
)
def test_a_server_on_loopback_is_reached_also_after_a_restart_of_its_agent(
    agent: SharedAgent, name: str, fields: dict[str, object], options: list[str]
) -> None:
    submit_server(agent, name, **fields)
    with forwarding(agent, USER_A, name, *options) as (port, _):
        assert fetch_page(port) == b"marker\n"
        agent.cluster.restart(agent.cluster.machines[1], "agent")
        assert fetch_page(port) == b"marker\n"
    agent.cancel(USER_A, name)


def test_a_user_reaches_neither_the_tasks_of_others_nor_the_machine(agent: SharedAgent) -> None:
    submit_server(agent, "private", ports=1)
    with forwarding(agent, USER_A, "private") as (port, _):
        assert fetch_page(port) == b"marker\n"
    assert USER_B in agent.cluster.run("job", "forward", "private", user=USER_B, code=1)
    port_of_machine = str(agent.web.server_port)
    with forwarding(agent, USER_A, "private", "--to", port_of_machine) as (port, messages):
        assert fetch_page(port) == b""
        assert "is not a process of the task" in messages.readline()
    [access_log] = agent.cluster.machines[1].rglob("access.jsonl")
    entries = [line for line in access_log.read_text().splitlines() if "private.0.0" in line]
    assert "forward to port" in entries[0]
    assert all('"refused"' in entry for entry in entries[1:])
    agent.cancel(USER_A, "private")
