"""The pages of jobs, services, cron jobs and attempts in a real browser."""

import asyncio
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Locator, Page, Route, expect

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.programs.browser import a_page, needs_browser
from trimast import jobs
from trimast.jobs.connections import connect
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive

TWO_CAUSES = (
    "case {} in 0|2) echo no file in-{}.csv >&2; exit 1;; 3) echo diverged >&2; exit 2;; esac; "
    "echo result {}"
)
UPDATE = {"min_healthy_time": "1h", "surge": "never"}
SERVICE = {"service": True, "count": 2, "ports": 1, "update": UPDATE}

pytestmark = needs_browser
expect.set_options(timeout=20_000)


@contextmanager
def a_job(cluster: ClusterFile, name: str, command: str, **fields: Any) -> Iterator[None]:
    client = connect(cluster.master_addresses)
    client.submit({"name": name, "command": command, "cpus": 0.1, "memory": 32, **fields})
    try:
        yield
    finally:
        client.cancel(name)
        client.wait([name])


def go(page: Page, view: str) -> None:
    page.goto(f"{page.url.partition('#')[0]}#/{view}")


def figure(page: Page, name: str) -> Locator:
    term = page.get_by_role("term").get_by_text(name, exact=True)
    return page.locator(".figures > div", has=term).locator("strong")


@pytest.mark.long
def test_failures_are_explained_listed_and_retried_by_cause(
    shared_cluster: ClusterFile, tmp_path: Path
) -> None:
    command = f"test -e {tmp_path}/repaired && exit; {TWO_CAUSES}"
    with (
        a_job(shared_cluster, "causes", command, count=5),
        a_page(shared_cluster.masters[0].http) as page,
    ):
        connect(shared_cluster.master_addresses).wait(["causes"])
        go(page, "job/causes")
        groups = page.locator(".failure-groups > li")
        expect(groups).to_contain_text(["exit 1 no file in-0.csv", "exit 2 diverged"])
        page.get_by_role("link", name="stderr of causes.3").click()
        expect(page.locator("pre")).to_have_text("diverged")
        page.go_back()
        page.get_by_role("link", name="List all 2").click()
        expect(page.locator("tbody td:first-child")).to_have_text(["causes.0", "causes.2"])
        page.go_back()
        (tmp_path / "repaired").touch()
        page.get_by_role("button", name="Retry 2").click()
        expect(figure(page, "Failed")).to_have_text("1")
        for view, message in {
            "job/unknown": "There is no job unknown",
            "attempt/causes.9.0": "causes has no instance 9",
            "attempt/causes.1.7": "There is no record of this attempt",
            "attempt/causes": "JOB.NUMBER.ATTEMPT",
        }.items():
            go(page, view)
            expect(page.locator("main")).to_contain_text(message)


def test_the_results_of_a_sweep_are_sorted_and_plotted(
    shared_cluster: ClusterFile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The sweep runs in a subdirectory that has an old result, and `outputs` names another file."""
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub/result.json").write_text('{"loss": 0}')
    monkeypatch.chdir(tmp_path / "sub")
    write = """printf '{"loss": %s, "constructor": "<b>"}' $((12 - seed)) > result.json"""
    command = f"touch model; test $seed = 2 || {write}"
    fields = {"grid": {"seed": [1, 2, 3]}, "outputs": ["model"], "requirements": "none"}
    with (
        a_job(shared_cluster, "swept", command, project=str(tmp_path), **fields),
        a_page(shared_cluster.masters[0].http) as page,
    ):
        connect(shared_cluster.master_addresses).wait(["swept"])
        go(page, "job/swept?tab=results")
        expect(page.locator(".problems")).to_contain_text("succeeded without a result.json (1)")
        expect(page.locator("td[data-label=constructor]")).to_have_text(["<b>", "", "<b>"])
        for order in (["9", "11", ""], ["11", "9", ""]):
            page.get_by_role("button", name="loss").click()
            expect(page.locator("td[data-label=loss]")).to_have_text(order)
        expect(page.get_by_role("img", name="loss by seed").locator("canvas")).to_be_visible()


def test_a_service_shows_its_health_addresses_and_update(shared_cluster: ClusterFile) -> None:
    with (
        a_job(shared_cluster, "site", "sleep 600", **SERVICE),
        a_page(shared_cluster.masters[0].http) as page,
    ):
        go(page, "job/site")
        expect(page.get_by_role("cell", name=re.compile(r"^127\.0\.0\.1:\d+$"))).to_have_count(2)
        with a_job(shared_cluster, "site", "sleep 601", **SERVICE):
            page.get_by_text("Rolling update to version 2: 1 of 2 instances replaced").wait_for()
            assert "done" not in page.locator("main").inner_text().lower()


@pytest.mark.long
def test_a_map_that_was_cancelled_for_a_call_shows_why(shared_cluster: ClusterFile) -> None:
    masters = shared_cluster.master_addresses
    with pytest.raises(ValueError, match="non-negative"):
        jobs.map(time.sleep, [0, -1, 600], name="naps", chunk=3, cpus=0.1, masters=masters)
    connect(masters).wait(["naps"])
    with a_page(shared_cluster.masters[0].http) as page:
        go(page, "jobs")
        expect(page.get_by_role("row", name="naps")).to_contain_text("1 of 3 calls done, 1 failed")
        page.get_by_role("link", name="naps").click()
        expect(figure(page, "Calls failed")).to_have_text("1")
        expect(page.locator("pre")).to_contain_text("[1] ValueError")


@pytest.mark.long
def test_the_timeline_zooms_and_opens_attempts(shared_cluster: ClusterFile) -> None:
    with (
        a_job(shared_cluster, "zoomed", "echo here; sleep 2"),
        a_page(shared_cluster.masters[0].http) as page,
    ):
        connect(shared_cluster.master_addresses).wait(["zoomed"])
        go(page, "job/zoomed")
        chart, area = page.locator("timeline-chart"), page.locator("timeline-chart .u-over")

        def range_after(key: str) -> list[int]:
            before = page.url
            chart.press(key)
            expect(page).not_to_have_url(before)
            return list(map(int, re.findall(r"(?:from|to)=(\d+)", page.url)))

        area.wait_for()
        begin, end = range_after("+")
        later = range_after("ArrowRight")
        assert later[0] > begin
        assert later[1] - later[0] == end - begin
        assert range_after("0") == []
        area.drag_to(area, source_position={"x": 500, "y": 30}, target_position={"x": 700, "y": 30})
        expect(page).to_have_url(re.compile("from="))
        page.reload()
        area.hover(position={"x": 300, "y": 30})
        expect(page.locator(".tooltip")).to_contain_text("zoomed.0.0: done")
        area.click(position={"x": 300, "y": 30})
        expect(page.locator("pre")).to_have_text("here")


@pytest.mark.long
def test_the_page_of_a_job_outlives_the_leader_on_each_master(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=1)
    for master in cluster.masters:
        name, gate = f"on-{master.id}", tmp_path / master.id
        command = f"until test -e {gate}; do sleep 0.1; done; {TWO_CAUSES}"
        with a_job(cluster, name, command, count=5), a_page(master.http) as page:
            go(page, f"job/{name}")
            expect(figure(page, "Running")).to_have_text("5")
            with_leader = cluster_in(cluster.directory)
            # Playwright occupies this thread's event loop.
            with ThreadPoolExecutor(1) as thread:
                leader = thread.submit(asyncio.run, leader_of(with_leader, 20)).result()
            kill_member(with_leader, leader.id)
            expect(page.locator(".timeline details")).to_contain_text("failover to")
            gate.touch()
            expect(figure(page, "Failed")).to_have_text("3")
            page.get_by_role("link", name=f"stderr of {name}.3").click()
            expect(page.locator("pre")).to_have_text("diverged")
        asyncio.run(revive(cluster.directory))


@pytest.mark.long
def test_the_record_of_an_attempt_outlasts_its_agent(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    with a_job(cluster, "past", TWO_CAUSES, count=2), a_page(cluster.masters[0].http) as page:
        connect(cluster.master_addresses).wait(["past"])
        kill_member(cluster, cluster.agents[0].id)
        go(page, "attempt/past.0.latest")
        expect(page.locator(".cause")).to_have_text("exit 1 no file in-0.csv")
        expect(page.locator("main")).not_to_contain_text("Loading")


@pytest.mark.long
@pytest.mark.timeout(180)
def test_the_pages_of_jobs_are_accessible_and_fit_a_phone(shared_cluster: ClusterFile) -> None:
    views = {
        "job/batch": "duration-histogram canvas",
        "job/batch?tab=instances": "tbody",
        "job/batch?tab=logs": "pre",
        "job/batch?tab=definition": "pre",
        "job/api": "tbody",
        "job/nightly": "text=No run has started yet",
        "job/huge": ".explanation",
        "job/mapped": "text=of 2,000 calls",
        "attempt/batch.0.0": "pre",
    }
    with (
        a_job(shared_cluster, "batch", TWO_CAUSES, count=5),
        a_job(shared_cluster, "api", "sleep 600", **SERVICE),
        a_job(shared_cluster, "nightly", "true", cron="0 0 29 2 *"),
        a_job(shared_cluster, "huge", "true", cpus=999),
        a_job(shared_cluster, "mapped", "sleep 600", calls=2_000),
        a_page(shared_cluster.masters[0].http) as page,
    ):
        connect(shared_cluster.master_addresses).wait(["batch"])
        for view, content in views.items():
            go(page, view)
            page.locator(content).first.wait_for()
            for width, is_dark in product((1400, 390), (False, True)):
                page.set_viewport_size({"width": width, "height": 900})
                page.emulate_media(color_scheme="dark" if is_dark else "light")
                violations = Axe().run(page).response["violations"]
                found = [(each["help"], each["nodes"][0]["html"]) for each in violations]
                assert found == [], (view, width)
                assert page.evaluate("document.documentElement.scrollWidth") <= width, view


@pytest.mark.long
def test_a_service_is_rolled_back_and_scaled_from_its_page(shared_cluster: ClusterFile) -> None:
    fields = {"service": True, "update": {"min_healthy_time": "2s"}}
    client = connect(shared_cluster.master_addresses)
    with (
        a_job(shared_cluster, "shop", "sleep 601", **fields),
        a_page(shared_cluster.masters[0].http) as page,
    ):

        def version(number: int) -> Locator:
            return page.get_by_role("row", name=f"version {number} ")

        def confirm(title: str) -> None:
            page.get_by_role("button", name=title).click()
            page.get_by_role("group", name=title).get_by_role("button", name=title).click()

        go(page, "job/shop")
        list(client.follow_rollout("shop"))
        update = {"name": "shop", "cpus": 0.1, "memory": 32, **fields}
        client.submit({**update, "command": "false"})
        expect(version(2)).to_contain_text("exit 1")
        expect(version(1)).to_contain_text("current")
        client.submit({**update, "command": "sleep 603"})
        expect(version(3)).to_contain_text("current")
        expect(version(3)).not_to_contain_text("exit 1")

        confirm("Roll back to version 1")
        expect(version(4)).to_contain_text("sleep 601")
        expect(version(4)).to_contain_text("current")
        page.get_by_label("New count").fill("2")
        confirm("Scale to 2")
        expect(figure(page, "Healthy")).to_have_text("2")


@pytest.mark.long
def test_the_definition_shows_what_the_job_ran(shared_cluster: ClusterFile) -> None:
    provenance = {"commit": "abc123", "is_dirty": True, "packages": ["six==1.12.0"]}
    with (
        a_job(shared_cluster, "traced", "true", provenance=provenance),
        a_page(shared_cluster.masters[0].http) as page,
    ):
        go(page, "job/traced?tab=definition")
        expect(page.get_by_text("abc123 (dirty)")).to_be_visible()
        page.get_by_text("1 package").click()
        expect(page.get_by_text("six==1.12.0")).to_be_visible()


@pytest.mark.long
def test_the_lists_say_who_uses_what_and_fit_a_laptop(shared_cluster: ClusterFile) -> None:
    command = f"sleep 1; echo out of luck >&2; exit 3 # {'x' * 300}"
    with (
        a_job(shared_cluster, "unlucky", command, role="vision/imaging"),
        a_page(shared_cluster.masters[0].http) as page,
    ):
        connect(shared_cluster.master_addresses).wait(["unlucky"])
        page.set_viewport_size({"width": 1400, "height": 800})

        def add_gpus(route: Route) -> None:
            listing = route.fetch().json()
            for agent in listing["items"]:
                agent["resources"] += ";gpus:4"
                agent.update(roles="biology,biology/*,vision", needs="gpus", drain_at_ms=2 * 10**12)
            route.fulfill(json=listing)

        page.route(re.compile(r"/v1/agents\?"), add_gpus)

        def add_owners(route: Route) -> None:
            listing = route.fetch().json()
            for task in listing["items"]:
                task["owner"] += "vision-student"
            route.fulfill(json=listing)

        page.route(re.compile(r"/v1/tasks\?"), add_owners)
        views = {
            "agents": ["Requested GPUs", "0 of 4", "biology/*", "work with gpus", "2033"],
            "jobs": ["vision/imaging", "memory: 32 MiB", "sleep 1;", ": out of luck"],
            "tasks": ["Owner", "vision-student"],
            "usage": ["CPU hours"],
        }
        for view, texts in views.items():
            go(page, view)
            table = page.get_by_role("region", name=view, exact=True)
            for text in texts:
                expect(table).to_contain_text(text)
            assert table.evaluate("table => table.scrollWidth <= table.clientWidth")
        page.locator("usage-chart canvas").wait_for()
        page.unroute_all(behavior="ignoreErrors")
