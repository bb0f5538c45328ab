"""Measures how long users wait for commands and for the web UI, mostly during faults.

python -m tests.bench.responsiveness
"""

import asyncio
import gzip
import signal
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.bench.scale.masters import start_masters
from tests.bench.spread import Median
from tests.conformance.hostile import ask, connect, neighbour, post
from tests.conformance.scenarios import OPERATOR, PROTOBUF
from tests.harness.clients.command import trimast
from tests.harness.programs.browser import a_page
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import bring_down, bring_up, kill_member
from trimast.local.processes import send
from trimast.net.server.open_files import raise_open_files_limit

ROUNDS: Final = 5
TYPE: Final = """async ([letters, row]) => {
    const box = document.querySelector("input[type=search]");
    const began = performance.now();
    box.value = letters;
    box.dispatchEvent(new Event("input", { bubbles: true }));
    const newest = () => document.querySelector("tbody a")?.textContent;
    while (newest() !== row) await new Promise(requestAnimationFrame);
    return performance.now() - began;
}"""


def time_command(*arguments: str, succeeds: bool = True) -> Median:
    durations_s: list[float] = []
    for _ in range(ROUNDS):
        began_s = time.monotonic()
        result = asyncio.run(trimast(*arguments))
        durations_s.append(time.monotonic() - began_s)
        assert (result.code == 0) is succeeds, result.err
    return Median(durations_s)


def measure_frozen_master(cluster: ClusterFile) -> None:
    leader = asyncio.run(leader_of(cluster, 20))
    follower = next(master for master in cluster.masters if master.id != leader.id)
    assert follower.process is not None
    addresses = f"{follower.http},{leader.http}"
    usual_s = time_command("jobs", "--master", addresses)
    send(follower.process, signal.SIGSTOP)
    try:
        delayed_s = time_command("jobs", "--master", addresses)
        failed_s = time_command("jobs", "--master", follower.http, "--timeout", "1", succeeds=False)
    finally:
        send(follower.process, signal.SIGCONT)
    print(f"a frozen master delays a command by {delayed_s - usual_s:.2f} s (target: 0.3 s)")
    print(f"a command with --timeout 1 fails after {failed_s:.1f} s (target: 3 s)")


def build_hostile_requests() -> dict[str, bytes]:
    spaces = b" " * (64 * 1024 * 1024)
    keys = b",".join(b'"%d":0' % number for number in range(300_000))
    return {
        "a body of 64 MiB": post(OPERATOR, spaces),
        "a compression bomb": post(OPERATOR, gzip.compress(spaces), "Content-Encoding: gzip"),
        "300,000 keys": post(OPERATOR, b"{%b}" % keys),
        "a million digits": post(OPERATOR, b'{"type":%b}' % (b"1" * 1_000_000)),
        "deeply nested JSON": post(OPERATOR, b"[" * 100_000),
        "deeply nested protobuf": post(OPERATOR, b"\x0b" * 100_000, kind=PROTOBUF),
        "10,000 headers": post(OPERATOR, b"", *(f"X-{number}: y" for number in range(10_000))),
    }


def report_waits(attack: str, waits_s: list[float]) -> None:
    longest_first_s = sorted(waits_s, reverse=True)
    p90_s = longest_first_s[len(waits_s) // 10]
    print(
        f"beside {attack}, 90% of requests take at most {p90_s:.3f} s (target: 1 s),"
        f" and the slowest takes {longest_first_s[0]:.3f} s (target: 5 s)"
    )


def measure_hostile_client(cluster: ClusterFile) -> None:
    address = asyncio.run(leader_of(cluster, 20)).http
    for attack, request in build_hostile_requests().items():
        with neighbour(address) as waits_s:
            for _ in range(ROUNDS):
                ask(address, request)
        report_waits(attack, waits_s)
    raise_open_files_limit()
    with ExitStack() as connections, neighbour(address) as waits_s:
        for _ in range(3_000):
            connection = connections.enter_context(connect(address))
            connection.sendall(b"GET /version HTTP/1.1\r\nX-Slow: ")
    report_waits("3,000 slow clients", waits_s)


def measure_failover(cluster: ClusterFile) -> None:
    leader = asyncio.run(leader_of(cluster, 20))
    with a_page(leader.http) as page:
        page.get_by_text(f"{leader.id} leads").first.wait_for()
        kill_member(cluster, leader.id)
        killed_s = time.monotonic()
        page.locator(".verdict", has_text=f"{leader.id} failed").wait_for()
        print(f"the page shows a failover after {time.monotonic() - killed_s:.1f} s (target: 3 s)")


def measure_search(directory: Path) -> None:
    masters = asyncio.run(
        start_masters(directory, masters=1, tasks=10_000, tasks_an_agent=100, frameworks=9)
    )
    address = masters.cluster.masters[0].http
    durations_ms: list[float] = []
    try:
        with a_page(address) as page:
            page.goto(f"http://{address}/#/tasks")
            page.get_by_role("link", name="task-0009999").wait_for()
            for letters in ("task-0000", "task-00001", "task-000012", "task-0000123") * ROUNDS:
                newest = letters.ljust(len("task-0000123"), "9")
                durations_ms.append(page.evaluate(TYPE, [letters, newest]))
    finally:
        bring_down(masters.cluster.directory)
    print(f"a keystroke searches 10,000 tasks in {Median(durations_ms):.0f} ms (target: 200 ms)")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory:
        cluster = asyncio.run(bring_up(Path(directory, "cluster"), masters=3, agents=1))
        try:
            measure_hostile_client(cluster)
            measure_frozen_master(cluster)
            measure_failover(cluster)
        finally:
            bring_down(cluster.directory)
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory:
        measure_search(Path(directory))


if __name__ == "__main__":
    main()
