"""Measures what the page of a job costs the browser, the network and the cluster.

python -m tests.bench.web_ui [--count 100000] [--rounds 4]

First, Chromium opens the pages of two finished jobs, of 400 and of `--count` instances. Then a job
of short tasks runs, alternately with twenty open pages and with none. These pages are replays of
the requests and WebSockets of a real one, since twenty browsers would compete for the cores.
"""

import argparse
import asyncio
import shutil
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Final

from aiohttp import ClientSession, TCPConnector
from msgspec.structs import replace
from playwright.async_api import Browser, Page, WebSocket, async_playwright

from tests.bench.pauses import restore_all, write_registry
from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.jobs.connections import connect
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState

SMALL: Final = 400
PAGES: Final = 20
RECORDING_S: Final = 15.0
WINDOW_S: Final = 6.0
"""A multiple of the intervals at which the page repeats its requests."""
PAINTED: Final = """async () => {
    const parts = ["timeline-chart canvas", "duration-histogram canvas", ".grid i"];
    while (!parts.every((each) => document.querySelector(each))) {
        await new Promise(requestAnimationFrame);
    }
    await new Promise(requestAnimationFrame);
    return performance.now();
}"""


@dataclass
class Traffic:
    """The connections and requests of one page."""

    size_bytes: int = 0
    sockets: list[WebSocket] = field(default_factory=list)
    times_s: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))

    def intervals_s(self) -> dict[str, float]:
        """Return the time between the last two requests, for each URL that is repeated."""
        gaps = {url: [b - a for a, b in pairwise(times)] for url, times in self.times_s.items()}
        return {url: each[-1] for url, each in gaps.items() if each and each[-1] > 1}


def write_finished_jobs(path: Path, cluster_id: str, counts: list[int]) -> None:
    """Write a backup with a job `of-COUNT` for each count. One in 16 instances has failed."""
    cluster = JobCluster()
    for number in range(8):
        cluster.connect(f"A{number}", an_agent(cpus=64, mem_mib=65_536))
    for count in counts:
        name = cluster.submit(name=f"of-{count}", count=count, at_most_once=True)
        while cluster.job(name).ended_at_ms is None:
            cluster.wait(20_000)
            for agent_id, tasks in cluster.running.items():
                updates = []
                for task_id in list(tasks):
                    number = int(task_id.split(".")[1])
                    error = "" if number % 16 else f"no file in-{number}.csv"
                    state = TaskState.FAILED if error else TaskState.FINISHED
                    summary = RunSummary(15_000 + number * 37 % 5_000, 50 << 20, 12_000, error)
                    update = cluster.ended(task_id, state, agent_id)
                    now_ms = cluster.leader.state.wall_ms(cluster.now_ms)
                    exit_code = int(bool(error))
                    updates.append(
                        replace(update, summary=summary, exit_code=exit_code, timestamp_ms=now_ms)
                    )
                if updates:
                    cluster.report_from(agent_id, *updates)
    write_registry(path, cluster.registry, cluster_id, index=10 * sum(counts))


@asynccontextmanager
async def open_page(
    browser: Browser, cluster: ClusterFile, job: str
) -> AsyncIterator[tuple[Page, Traffic]]:
    """Open the page of a job with an empty cache."""
    page, traffic = await browser.new_page(viewport={"width": 1400, "height": 1000}), Traffic()

    def add(size_bytes: int) -> None:
        traffic.size_bytes += size_bytes

    session = await page.context.new_cdp_session(page)
    session.on("Network.loadingFinished", lambda event: add(event["encodedDataLength"]))
    session.on("Network.webSocketFrameReceived", lambda e: add(len(e["response"]["payloadData"])))
    await session.send("Network.enable")
    page.on("websocket", lambda socket: traffic.sockets.append(socket))
    page.on("request", lambda request: traffic.times_s[request.url].append(time.monotonic()))
    await page.goto(f"http://{cluster.masters[0].http}/#/job/{job}", wait_until="commit")
    yield page, traffic
    await page.close()


async def measure_painting(browser: Browser, cluster: ClusterFile, count: int, rounds: int) -> None:
    times_ms: dict[int, list[float]] = {SMALL: [], count: []}
    sizes = {}
    for index, each in enumerate([SMALL, *[SMALL, count] * rounds]):
        async with open_page(browser, cluster, f"of-{each}") as (page, traffic):
            took_ms = await asyncio.wait_for(page.evaluate(PAINTED), 30)
            times_ms[each] += [took_ms] if index else []  # The first page warms the browser up.
            sizes[each] = traffic.size_bytes
    for each, times in times_ms.items():
        print(
            f"{each:,} instances: painted in {statistics.median(times):.0f} ms "
            f"(the first time in {times[0]:.0f} ms), {sizes[each] / 1000:.0f} kB (target: 1000)"
        )
    ratio = statistics.median(times_ms[count]) / statistics.median(times_ms[SMALL])
    first = times_ms[count][0] / times_ms[SMALL][0]
    print(f"time to paint: {ratio:.2f} x, the first time {first:.2f} x (target: 2 x)", flush=True)


@asynccontextmanager
async def replay_pages(sockets: list[str], intervals_s: dict[str, float]) -> AsyncIterator[None]:
    async def watch(url: str) -> None:
        async with session.ws_connect(url) as socket:
            async for _ in socket:
                pass

    async def poll(url: str, interval_s: float, phase: float) -> None:
        await asyncio.sleep(phase * interval_s)
        while True:
            async with session.get(url, raise_for_status=True) as response:
                await response.read()
            await asyncio.sleep(interval_s)

    async with (
        ClientSession(connector=TCPConnector(limit=0)) as session,
        asyncio.TaskGroup() as group,
    ):
        tasks = [group.create_task(watch(url)) for url in sockets * PAGES]
        for page in range(PAGES):
            tasks += [group.create_task(poll(*each, page / PAGES)) for each in intervals_s.items()]
        yield
        for task in tasks:
            task.cancel()


async def measure_start_rate(browser: Browser, cluster: ClusterFile, rounds: int) -> None:
    client = connect(cluster.master_addresses)
    fields = {"name": "short", "command": ["/bin/true"], "count": 1_000_000, "cpus": 0.1}
    await asyncio.to_thread(client.submit, fields)
    async with open_page(browser, cluster, "short") as (_, traffic):
        await asyncio.sleep(RECORDING_S)
        sockets = [each.url for each in traffic.sockets if not each.is_closed()]
    await browser.close()
    intervals_s = traffic.intervals_s()
    per_second = sum(1 / each for each in intervals_s.values())
    assert any("/timeline" in url for url in intervals_s), intervals_s
    print(
        f"a running job: {traffic.size_bytes / 1000:.0f} kB in {RECORDING_S:.0f} s, "
        f"{len(sockets)} WebSockets, {per_second:.1f} requests a second"
    )

    async def sample() -> tuple[int, float]:
        [job] = await asyncio.to_thread(client.states, ["short"])
        return job["done"], time.monotonic()

    async def measure() -> float:
        await asyncio.sleep(0.3)
        first, began_s = await sample()
        await asyncio.sleep(WINDOW_S)
        last, ended_s = await sample()
        return (last - first) / (ended_s - began_s)

    # Each window with pages lies between two without, since the rate drifts.
    without, with_pages = [await measure()], list[float]()
    for _ in range(rounds):
        async with replay_pages(sockets, intervals_s):
            with_pages.append(await measure())
        without.append(await measure())
    losses = [
        1 - 2 * rate / sum(ends) for rate, ends in zip(with_pages, pairwise(without), strict=True)
    ]
    print(
        f"start rate: {statistics.median(without):.0f}/s without pages, "
        f"{statistics.median(with_pages):.0f}/s with {PAGES}; "
        f"{statistics.median(losses):.1%} lower "
        f"(target: 5%; rounds: {', '.join(f'{each:.1%}' for each in losses)})"
    )


async def bench(directory: Path, count: int, rounds: int) -> None:
    cluster = await bring_up(directory / "cluster", masters=3, agents=0)
    try:
        await asyncio.to_thread(bring_down, cluster.directory)
        write_finished_jobs(directory / "backup", cluster.name, [SMALL, count])
        await asyncio.to_thread(restore_all, cluster, directory / "backup")
        cluster = await bring_up(cluster.directory, agents=2, resources="cpus:1;mem:4096")
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(
                executable_path=shutil.which("chromium"), args=["--no-sandbox"]
            )
            await measure_painting(browser, cluster, count, rounds)
            await measure_start_rate(browser, cluster, rounds)
    finally:
        await asyncio.to_thread(bring_down, cluster.directory)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=4)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="trimast-bench-") as directory:
        asyncio.run(bench(Path(directory), options.count, options.rounds))


if __name__ == "__main__":
    main()
