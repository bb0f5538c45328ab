"""Views of the web page in a real browser: one task and its files, a framework, an agent."""

import asyncio
import os
import re
import signal
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest
from msgspec.structs import asdict
from playwright.sync_api import Page, Route, expect

from tests.bench.scale.masters import Masters, start_masters
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.programs.browser import a_page, needs_browser, open_view
from trimast.framework import (
    Offer,
    Scheduler,
    SchedulerDriver,
    StatusUpdate,
    TaskState,
    command_task,
)
from trimast.jobs import submit
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import bring_down
from trimast.local.processes import send
from trimast.model.agent import MachineUsage

LOG_BYTES = 256 * 1024**2
PIECE_CHARS_MAX = 64 * 1024
MEMORY_MIB_MAX = 40
"""Memory limit for master and agent, much less than the size of the log."""

WRITES = (
    "mkdir data; echo one > 'data/a b.txt'; truncate -s {size} big.log; echo the end >> big.log"
)

SEARCHED = 10_000
ROWS_MAX = 100

pytestmark = needs_browser


def run_one(cluster: ClusterFile, command: str) -> None:
    submit(
        ["sh", "-c", f"{command}; echo ready; sleep 600"],
        name="one",
        clean=True,
        masters=",".join(cluster.master_addresses),
    )


def open_task(page: Page) -> None:
    open_view(page, "Tasks")
    page.get_by_role("link", name="one.0.0").click()
    page.locator("pre", has_text="ready").wait_for()


def press(page: Page, order: str) -> None:
    """Press twice: the second time confirms."""
    page.get_by_role("button", name=order, exact=True).click()
    page.get_by_role("button", name="Go back").wait_for()
    page.get_by_role("button", name=order, exact=True).click()


@pytest.mark.long
def test_a_task_shows_its_files_and_usage_and_can_be_paused(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    run_one(cluster, WRITES.format(size=10))
    with a_page(cluster.masters[0].http) as page:
        open_task(page)
        if os.geteuid() == 0:  # Without cgroups there are no figures.
            page.get_by_role("heading", name="Usage").wait_for()
        press(page, "Pause")
        page.locator(".badge", has_text="paused").first.wait_for()
        press(page, "Resume")
        page.locator(".badge", has_text="paused").first.wait_for(state="detached")
        page.get_by_role("link", name="data/").click()
        page.get_by_role("link", name="a b.txt", exact=True).click()
        page.locator("pre", has_text="one").wait_for()
        link = page.get_by_role("link", name="Download a b.txt").get_attribute("href")
    assert urlopen(f"http:{link}").read() == b"one\n"


@pytest.mark.long
def test_the_files_of_a_finished_job_are_found_on_its_page(shared_cluster: ClusterFile) -> None:
    job = submit(
        "echo orbit; echo 1 > orbit.npy", clean=True, masters=shared_cluster.master_addresses
    )
    job.wait()
    with a_page(shared_cluster.masters[0].http) as page:
        open_view(page, "Jobs")
        page.get_by_role("link", name=job.name).click()
        page.get_by_role("link", name="instances", exact=True).click()
        page.get_by_role("link", name=f"{job.name}.0").click()
        page.locator("pre", has_text="orbit").wait_for()
        page.get_by_role("link", name="orbit.npy", exact=True).wait_for()


@pytest.mark.long
def test_each_run_of_a_task_has_its_own_page(shared_cluster: ClusterFile) -> None:
    scheduler = Repeater()
    masters = ",".join(shared_cluster.master_addresses)

    async def run() -> None:
        await SchedulerDriver(scheduler, "repeater", masters).run()

    asyncio.run(asyncio.wait_for(run(), 60))
    view = f"task/again?framework={scheduler.framework_id}"
    with a_page(shared_cluster.masters[0].http) as page:
        page.goto(f"http://{shared_cluster.masters[0].http}/#/{view}")
        page.locator("pre", has_text="second").wait_for()
        page.get_by_text(", the newest. Others with this id: ").wait_for()
        page.locator(".sum").get_by_role("link").click()
        page.locator("pre", has_text="first").wait_for()
        assert page.locator("pre", has_text="second").count() == 0


@pytest.mark.long
def test_rotated_output_is_not_taken_for_the_whole(shared_cluster: ClusterFile) -> None:
    masters = shared_cluster.master_addresses
    job = submit("echo older > stdout.rotated.1; echo newer", clean=True, masters=masters)
    job.wait()
    with a_page(shared_cluster.masters[0].http) as page:
        page.goto(f"http://{shared_cluster.masters[0].http}/#/task/{job.name}.0")
        page.locator("pre", has_text="older newer").wait_for()


@pytest.mark.long
def test_a_huge_log_is_read_in_parts(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    run_one(cluster, WRITES.format(size=LOG_BYTES))
    processes = Masters(cluster)
    with a_page(cluster.masters[0].http) as page:
        open_task(page)
        before_mib = processes.memory_mib()
        processes.forget_peak_memory()
        page.get_by_role("link", name="big.log", exact=True).first.click()
        page.locator("pre", has_text="the end").wait_for()
        assert len(page.locator("pre").inner_text()) <= PIECE_CHARS_MAX
        page.get_by_role("link", name="earlier").click()
        page.get_by_role("link", name="later").wait_for()
        link = page.get_by_role("link", name="download all 256 MiB").get_attribute("href")
    with urlopen(f"http:{link}") as response:
        read_bytes = sum(map(len, iter(lambda: response.read(1024 * 1024), b"")))
    peak_mib = processes.peak_memory_mib()
    assert read_bytes == LOG_BYTES + len("the end\n")
    assert set(before_mib) == {"m1", "a1"}
    growth_mib = {name: peak_mib[name] - before_mib[name] for name in before_mib}
    assert max(growth_mib.values()) < MEMORY_MIB_MAX, growth_mib


@pytest.mark.long
def test_the_owner_of_a_local_cluster_can_kill_its_leader(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=1)
    leader = asyncio.run(leader_of(cluster, 20))
    with a_page(leader.http) as page:
        page.get_by_role("button", name="Kill the leader").click()
        command = page.locator("code", has_text="kill-leader").inner_text()
        assert command == f"trimast kill-leader --dir {cluster.directory}"
        page.get_by_role("button", name="Kill the leader").click()
        page.locator(".verdict", has_text=f"{leader.id} failed").wait_for()
        page.locator("code", has_text=f"trimast revive --dir {cluster.directory}").wait_for()


@pytest.mark.long
def test_an_agent_that_is_gone_is_removed_on_its_page(start_cluster: StartCluster) -> None:
    impatient = "[master]\nagent_ping_ms = 500\nagent_timeout_ms = 3000\n"
    cluster = start_cluster(masters=1, agents=1, settings=impatient)
    [agent] = cluster.agents
    assert agent.process is not None
    send(agent.process, signal.SIGUSR1)
    with a_page(cluster.masters[0].http) as page:
        page.goto(f"http://{cluster.masters[0].http}/#/agent/{agent.agent_id}")
        press(page, "Remove")
        page.get_by_text("No agents have registered yet").wait_for()


@pytest.mark.long
def test_eight_tabs_are_updated_at_the_same_time(start_cluster: StartCluster) -> None:
    """Browsers allow six ordinary connections to a host, so this needs WebSockets."""
    cluster = start_cluster(masters=3, agents=1)
    with a_page(cluster.masters[0].http) as page:
        tabs = [page, *(page.context.new_page() for _ in range(7))]
        for tab in tabs[1:]:
            tab.goto(f"http://{cluster.masters[0].http}/#/tasks")
        with ThreadPoolExecutor(1) as other_thread:  # Playwright has an event loop in this one.
            other_thread.submit(run_one, cluster, "true").result()
        page.get_by_text("1 running").first.wait_for()
        for tab in tabs[1:]:
            tab.get_by_role("link", name="one.0.0").wait_for()
            tab.get_by_text(re.compile("m[123] leads")).wait_for()


@pytest.mark.long
def test_ten_thousand_tasks_are_searched_as_the_user_types(tmp_path: Path) -> None:
    masters = asyncio.run(
        start_masters(tmp_path, masters=1, tasks=SEARCHED, tasks_an_agent=100, frameworks=9)
    )
    try:
        with a_page(masters.cluster.masters[0].http) as page:
            page.goto(f"http://{masters.cluster.masters[0].http}/#/tasks")
            page.get_by_role("link", name="task-0009999").wait_for()
            for end in range(len("task-0000"), len("task-0000123") + 1):
                letters = "task-0000123"[:end]
                # The master searches, so the browser receives and renders only one page of rows.
                with page.expect_response(re.compile(rf"/v1/tasks\?.*name={letters}")) as search:
                    page.locator("input[type=search]").first.fill(letters)
                assert len(search.value.json()["items"]) <= ROWS_MAX
                newest = letters.ljust(len("task-0000123"), "9")
                expect(page.locator("tbody a").first).to_have_text(newest, timeout=30_000)
    finally:
        bring_down(masters.cluster.directory)


def test_roles_show_their_rules_and_those_of_the_cluster(shared_cluster: ClusterFile) -> None:
    def add_rules(route: Route) -> None:
        plain = dict.fromkeys(("limit", "guarantee", "consumed", "offered", "set_by"), "")
        role = plain | {"weight": 1, "frameworks": 0, "waiting_jobs": 0}
        items = [
            role | {"name": "/", "job_max": "time:3d"},
            role | {"name": "bio", "user_limit": "gpus:2"},
        ]
        response = route.fetch()
        route.fulfill(response=response, json=response.json() | {"items": items})

    with a_page(shared_cluster.masters[0].http) as page:
        page.route("**/v1/roles*", add_rules)
        open_view(page, "Roles")
        page.get_by_text("whole cluster: job max time:3d").wait_for()
        expect(page.locator("tbody tr")).to_have_text([re.compile("bio.*user limit gpus:2")])
        page.unroute_all(behavior="ignoreErrors")


def test_agents_show_what_their_machines_use(shared_cluster: ClusterFile) -> None:
    overloaded = MachineUsage(
        cpus=4,
        cpus_used=3.5,
        cpu_wait_ratio=0.87,
        memory_bytes=8 << 30,
        memory_used_bytes=512 << 20,
        disk_bytes=100 << 30,
        disk_used_bytes=25 << 30,
        gpus_used=None,
    )

    def report_overload(route: Route) -> None:
        response = route.fetch()
        listing = response.json()
        [agent, *_] = listing["items"]
        listing["items"] = [
            agent | {"usage": asdict(overloaded)},
            agent | {"id": "unmeasured", "usage": None},
        ]
        route.fulfill(response=response, json=listing)

    columns = {"Busy cores": "3.5 of 4", "Used memory": "512 MiB of 8 GiB", "CPU wait": "87%"}
    with a_page(shared_cluster.masters[0].http) as page:
        page.route(lambda url: urlsplit(url).path == "/v1/agents", report_overload)
        open_view(page, "Agents")
        page.get_by_role("cell", name="87%").wait_for()
        for title, text in columns.items():
            expect(page.locator(f'td[data-label="{title}"]')).to_have_text([text, "unknown"])
        page.unroute_all(behavior="ignoreErrors")


@pytest.mark.long
def test_an_election_does_not_look_like_good_news(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=0)
    with a_page(cluster.masters[0].http) as page:
        open_view(page, "Events")
        badge = page.locator(".event.heading .badge", has_text="leading").first
        assert badge.get_attribute("class") == "badge busy"


class Repeater(Scheduler):
    """Runs two tasks with the same id, one after the other."""

    def __init__(self) -> None:
        self.framework_id = ""
        self._words = ["first", "second"]
        self._is_launched = False

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.framework_id = offer.framework_id
            if self._is_launched or not self._words:
                driver.decline(offer)
                continue
            task = command_task("again", ["echo", self._words[0]], cpus=0.1, mem_mib=32)
            driver.launch(offer, [task])
            self._is_launched = True

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        if update.state.is_terminal:
            self._is_launched = False
        if update.state is TaskState.FINISHED:
            del self._words[0]
        if not self._words:
            driver.stop()
