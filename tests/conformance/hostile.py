"""Sends invalid requests, while another client checks that the leader still responds."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field

import psutil

from tests.conformance.scenarios import Served

GROWTH_BYTES_MAX = 16 * 1024 * 1024
LEADER_CPU_S_P90 = 1.0
LEADER_CPU_S_MAX = 5.0
RESPONSE_TIMEOUT_S = 15.0


@dataclass(slots=True)
class Neighbour:
    """Sends small requests repeatedly.

    Attributes:
        work_s: The CPU time that the leader has used while each request was waiting.
    """

    address: str
    leader: psutil.Process
    work_s: list[float] = field(default_factory=list)
    _stopped: threading.Event = field(default_factory=threading.Event)

    def run(self) -> None:
        while not (self._stopped.wait(0.02) and self.work_s):
            before_s = self._read_leader_cpu_s()
            status, _ = ask(self.address, b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            assert status == 200
            self.work_s.append(self._read_leader_cpu_s() - before_s)

    def stop(self) -> None:
        self._stopped.set()

    def _read_leader_cpu_s(self) -> float:
        times = self.leader.cpu_times()
        return times.user + times.system


@contextmanager
def unharmed(served: Served) -> Iterator[None]:
    """Asserts that the leader keeps leading, responding and its memory size during the block."""
    [led] = [master for master in served.cluster.masters if master.http == served.leader]
    assert led.process is not None
    process = psutil.Process(led.process.pid)
    before = process.memory_info().rss
    neighbour = Neighbour(served.leader, process)
    with ThreadPoolExecutor(1) as executor:
        requests = executor.submit(neighbour.run)
        try:
            yield
        finally:
            neighbour.stop()
        requests.result()
    assert process.is_running()
    assert process.status() != psutil.STATUS_ZOMBIE
    growth = process.memory_info().rss - before
    assert growth < GROWTH_BYTES_MAX, growth
    work_s = sorted(neighbour.work_s)
    assert work_s[-1 - len(work_s) // 10] < LEADER_CPU_S_P90, work_s[-10:]
    assert work_s[-1] < LEADER_CPU_S_MAX, work_s[-10:]
    # It still leads.
    status, _ = ask(served.leader, b"GET /state HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
    assert status == 200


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
