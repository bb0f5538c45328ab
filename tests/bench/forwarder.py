"""Compares the forwarder of `uses` with HAProxy, in front of the same server on loopback."""

import argparse
import asyncio
import socket
import sys
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from tests.harness.conditions import eventually
from tests.harness.programs.load_balancers import running
from trimast.agent.runtime.uses.routes import ForwarderLink
from trimast.agent.runtime.uses.table import Route, Table
from trimast.local.lifecycle import free_ports
from trimast.net.server.listener import is_listening

HOST: Final = "127.0.0.1"
SERVER: Final = """
import contextlib, socket, sys
block = bytes(1 << 20)
with socket.create_server(("127.0.0.1", int(sys.argv[1]))) as server:
    while True:
        with server.accept()[0] as connection, contextlib.suppress(OSError, ValueError):
            for _ in range(int(connection.recv(20))):
                connection.sendall(block)
            connection.sendall(b".")
"""
HAPROXY: Final = """
listen bench
    mode tcp
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    bind 127.0.0.1:{port}
    server only 127.0.0.1:{server_port}
"""


def download_s(port: int, size_mib: int, buffer: bytearray) -> float:
    """Return the time for a new connection with one request and its whole response."""
    started_s = time.perf_counter()
    with socket.create_connection((HOST, port)) as connection:
        connection.sendall(str(size_mib).encode())
        left = (size_mib << 20) + 1
        while left:
            received = connection.recv_into(buffer)
            assert received
            left -= received
    return time.perf_counter() - started_s


def report(ports: dict[str, int], size_mib: int) -> None:
    buffer = bytearray(1 << 20)

    def measure_s(size_mib: int, rounds: int) -> dict[str, float]:
        rows = [[download_s(p, size_mib, buffer) for p in ports.values()] for _ in range(rounds)]
        return dict(zip(ports, map(median, zip(*rows, strict=True)), strict=True))

    bulk_s = measure_s(size_mib, rounds=5)
    empty_s = measure_s(0, rounds=300)
    for name in ports:
        added_ms = (empty_s[name] - empty_s["direct"]) * 1000
        print(f"{name}: {size_mib / bulk_s[name]:.0f} MiB/s, {added_ms:.2f} ms more to connect")
    print(f"throughput relative to HAProxy: {bulk_s['HAProxy'] / bulk_s['forwarder']:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size-mib", type=int, default=256)
    size_mib = parser.parse_args().size_mib
    server_port, proxy_port = free_ports(2, Random())
    with ExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory()))
        settings = directory / "haproxy.cfg"
        settings.write_text(HAPROXY.format(port=proxy_port, server_port=server_port))
        stack.enter_context(running([sys.executable, "-c", SERVER, str(server_port)], directory))
        stack.enter_context(running(["haproxy", "-f", settings], directory))
        for port in (server_port, proxy_port):
            assert eventually(partial(is_listening, f"{HOST}:{port}"))
        runner = stack.enter_context(asyncio.Runner())
        link = ForwarderLink(directory / "forwarder")
        route = Route("bench", HOST, addresses=(f"{HOST}:{server_port}",))
        [binding] = runner.run(link.send(Table([route])))
        stack.callback(lambda: runner.run(link.send(Table([]))))
        report({"direct": server_port, "HAProxy": proxy_port, "forwarder": binding.port}, size_mib)


if __name__ == "__main__":
    main()
