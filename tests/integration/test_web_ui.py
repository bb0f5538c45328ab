"""The web page in a real browser, while the leader that served it is killed."""

import asyncio
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect, sync_playwright

from tests.harness.clients.command import trimast
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.cluster.launches import Launches
from tests.harness.cluster.local_cluster import StartCluster, stop_cluster
from tests.harness.programs.browser import CHROMIUM, a_page, needs_browser, open_view
from trimast.framework import SchedulerDriver
from trimast.jobs import submit
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import bring_up, default_directory, kill_member

MARKUP = "<img src=x onerror=alert(1)>"
TASKS = 50

pytestmark = needs_browser


def run_tasks(cluster: ClusterFile, count: int) -> None:
    masters = ",".join(cluster.master_addresses)
    submit(["sleep", "600"], name="long", count=count, cpus=0.01, memory=8, masters=masters)


@pytest.mark.long
def test_the_page_shows_the_new_leader_when_the_one_that_served_it_is_killed(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=3, agents=2)
    run_tasks(cluster, TASKS)
    leader = asyncio.run(leader_of(cluster, 20))
    with a_page(leader.http) as page:
        page.get_by_text(f"{TASKS} running").first.wait_for()
        page.get_by_text(f"{leader.id} leads").wait_for()
        page.evaluate("window.isSamePage = true")
        kill_member(cluster, leader.id)
        verdict = page.locator(".verdict", has_text=f"{leader.id} failed")
        verdict.wait_for()
        text = verdict.inner_text()
        assert f"{TASKS} tasks ran on: 0 lost, 0 duplicated, 0 restarted." in text
        new_leader = text.partition("failed. ")[2].partition(" leads")[0]
        assert new_leader in {master.id for master in cluster.masters} - {leader.id}
        page.get_by_role("status").get_by_text(f"{new_leader} leads").wait_for()
        assert page.evaluate("window.isSamePage")
        summary = page.locator(".panel").first
        summary.get_by_text(f"{leader.id} → {new_leader}").wait_for()
        summary.get_by_text("one more failure loses quorum").wait_for()

        page.get_by_role("button", name="Replay").click()
        page.get_by_role("button", name="Stop").click()
        page.get_by_role("button", name="Transfer leadership").click()
        page.get_by_role("button", name="Transfer leadership").click()
        page.locator(".verdict", has_text=f"{new_leader} transferred leadership").wait_for()
        open_view(page, "Jobs")
        page.get_by_role("link", name="long").click()
        page.get_by_role("button", name="Cancel job").click()
        page.get_by_role("button", name="Cancel job").click()
        page.get_by_text("cancelled: in the web UI").wait_for()


@pytest.mark.long
def test_the_page_works_on_the_ports_of_users_whichever_master_leads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a plain `trimast up`. Other tests use random ports."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    directory = default_directory()
    cluster = asyncio.run(bring_up(directory))
    try:
        for leader in cluster.masters:
            asyncio.run(make_leader(cluster, leader.id))
            with a_page(leader.http) as page:
                for shown in cluster.masters:
                    page.goto(f"http://{shown.http}/")
                    page.get_by_role("status").get_by_text(f"{leader.id} leads").wait_for()
    finally:
        stop_cluster(directory)


def test_the_page_of_a_follower_shows_what_the_leader_knows(quorum: ClusterFile) -> None:
    leader = asyncio.run(leader_of(quorum, 20))
    follower = next(master for master in quorum.masters if master.id != leader.id)
    with a_page(follower.http) as page:
        summary = page.locator(".panel").first
        summary.get_by_text(leader.id, exact=True).wait_for()
        summary.get_by_text("1 of 3 voters may fail").wait_for()
        page.locator(".legend", has_text="offered").wait_for()
        open_view(page, "Agents")
        page.get_by_role("cell", name=re.compile(r"^\d+%$")).first.wait_for()


@pytest.mark.long
def test_the_first_screen_shows_a_spare_and_its_failure(tmp_path: Path) -> None:
    with closing(JoinedCluster(tmp_path, in_process=True)) as cluster:
        token, _ = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", token)
        link = cluster.run("web", "--link").strip()
        with sync_playwright() as playwright:
            options = ["--no-sandbox", "--ignore-certificate-errors"]
            browser = playwright.chromium.launch(executable_path=CHROMIUM, args=options)
            page = browser.new_page()
            page.goto(link)
            summary = page.locator(".panel").first
            for text in ("m1", "m2", "one more failure loses quorum"):
                summary.get_by_text(text, exact=True).wait_for()
            expect(summary).to_be_in_viewport(ratio=1)
            cluster.kill(cluster.machines[1])
            summary.get_by_text("m2 (unreachable)").wait_for()


async def make_leader(cluster: ClusterFile, master_id: str) -> None:
    if (await leader_of(cluster, 20)).id != master_id:
        done = await trimast("transfer-leader", "--dir", str(cluster.directory), "--to", master_id)
        assert done.code == 0, done.err


async def launch(cluster: ClusterFile, task_id: str) -> None:
    launches = Launches()
    async with asyncio.timeout(60), SchedulerDriver(launches, MARKUP, cluster.master_addresses):
        await launches.run(task_id, f"echo '{MARKUP}'")
        await launches.end()


def test_names_and_output_of_tasks_are_shown_as_text(shared_cluster: ClusterFile) -> None:
    asyncio.run(launch(shared_cluster, MARKUP))
    with a_page(shared_cluster.masters[0].http) as page:
        page.get_by_text(MARKUP).first.wait_for()
        open_view(page, "Tasks")
        page.get_by_role("searchbox").fill("onerror")
        page.get_by_role("link", name=MARKUP).click()
        page.locator("pre", has_text=MARKUP).wait_for()
        for view in ("agents", "frameworks", "roles", "events"):
            open_view(page, view)
            page.locator("table, .events, .empty").first.wait_for()
        assert page.locator("img").count() == 0


@contextmanager
def a_framework(cluster: ClusterFile) -> Iterator[None]:
    """A framework with one running task, during the block."""
    program = ("-m", "trimast.examples.keep_running", "--master", cluster.masters[0].grpc)
    with subprocess.Popen([sys.executable, *program, "--copies", "1", "sleep", "600"]) as running:
        try:
            yield
        finally:
            running.kill()


@pytest.mark.long
def test_every_view_is_accessible(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    run_tasks(cluster, 3)
    views = ["cluster", "jobs", "job/long", "agents", "tasks", "frameworks", "roles", "events"]
    views += ["usage", f"agent/{cluster.agents[0].agent_id}"]
    with a_framework(cluster), a_page(cluster.masters[0].http) as page:
        page.get_by_text("4 running").first.wait_for()
        open_view(page, "Frameworks")
        page.get_by_role("link", name="keep-running").click()
        page.get_by_text("suppressed offers").wait_for()
        views.append(page.url.partition("#/")[2])
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme="dark" if scheme == "dark" else "light")
            for view in [*views, "task/long.0.0?framework=jobs"]:
                page.goto(f"http://{cluster.masters[0].http}/#/{view}")
                page.locator(".panel").first.wait_for()
                violations = Axe().run(page).response["violations"]
                assert [(view, scheme, each["help"]) for each in violations] == []
