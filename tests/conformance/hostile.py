"""Sends invalid requests, while another client checks that the leader still responds.

Tests show that an expensive request is refused before its work is done. How long the other client
waits is measured by `tests.bench.responsiveness`.
"""

import contextlib
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psutil

from tests.conformance.scenarios import Served

GROWTH_BYTES_MAX = 16 * 1024 * 1024
RESPONSE_TIMEOUT_S = 15.0


@contextmanager
def neighbour(address: str) -> Iterator[list[float]]:
    """Send small requests during the block and one after it, and assert that all succeed.

    Yields the growing list of their response times in seconds, for benchmarks.
    """
    waits_s: list[float] = []
    stopped = threading.Event()

    def send_requests() -> None:
        is_last = False
        while not is_last:
            is_last = stopped.wait(0.02)
            began_s = time.monotonic()
            status, _ = ask(address, b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            assert status == 200
            waits_s.append(time.monotonic() - began_s)

    with ThreadPoolExecutor(1) as executor:
        requests = executor.submit(send_requests)
        try:
            yield waits_s
        finally:
            stopped.set()
        requests.result()


@contextmanager
def unharmed(served: Served) -> Iterator[None]:
    """Asserts that the leader keeps leading, responding and its memory size during the block."""
    [led] = [master for master in served.cluster.masters if master.http == served.leader]
    assert led.process is not None
    process = psutil.Process(led.process.pid)
    before = _measure_own_bytes(process)
    with neighbour(served.leader):
        yield
    assert process.is_running()
    assert process.status() != psutil.STATUS_ZOMBIE
    growth = _measure_own_bytes(process) - before
    assert growth < GROWTH_BYTES_MAX, growth
    # It still leads.
    status, _ = ask(served.leader, b"GET /state HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
    assert status == 200


def _measure_own_bytes(process: psutil.Process) -> int:
    """Return the resident memory, without the pages of libraries, which come and go."""
    memory = process.memory_info()
    return memory.rss - memory.shared


def connect(address: str) -> socket.socket:
    host, _, port = address.rpartition(":")
    return socket.create_connection((host, int(port)), timeout=RESPONSE_TIMEOUT_S)


def ask(address: str, request: bytes) -> tuple[int, bytes]:
    """Returns the status and the response; status 0 if the connection was closed."""
    with connect(address) as connection:
        return exchange(connection, request)


def exchange(connection: socket.socket, request: bytes) -> tuple[int, bytes]:
    response = b""
    with contextlib.suppress(ConnectionError):
        connection.sendall(request)
    # The server may have responded before it closed the connection.
    with contextlib.suppress(ConnectionError):
        while b"\r\n\r\n" not in response:
            data = connection.recv(65_536)
            if not data:
                break
            response += data
    if not response.startswith(b"HTTP/1.1 "):
        return 0, response
    return int(response.split(b" ", 2)[1]), response


def post(path: str, body: bytes, *headers: str, kind: str = "application/json") -> bytes:
    lines = [
        f"POST {path} HTTP/1.1",
        "Host: 127.0.0.1",
        f"Content-Type: {kind}",
        f"Content-Length: {len(body)}",
        *headers,
    ]
    return "\r\n".join([*lines, "", ""]).encode() + body
