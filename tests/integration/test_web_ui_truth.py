"""The web UI shows what the masters and the files say, in a real browser."""

import asyncio
import os
import re
import signal
import sys
from datetime import UTC, datetime

import pytest
from playwright.sync_api import expect

from tests.harness.programs.browser import a_page, needs_browser
from trimast.jobs.connections import connect
from trimast.local.failover import leader_of
from trimast.model.units import DAY_MS
from trimast.process.clock import wall_ms

pytestmark = [needs_browser, pytest.mark.long]
expect.set_options(timeout=30_000)

BAR = """
import sys, tqdm
for _ in tqdm.trange(300, mininterval=0, miniters=1, ncols=80):
    pass
"""
GROWING = "seq 100000; while sleep 0.1; do seq 1000; done"


def run(cluster, name, command, *, waits=True):
    client = connect(cluster.master_addresses)
    client.submit({"name": name, "command": command, "cpus": 0.1, "retries": 0})
    if waits:
        client.wait([name])
    return client


def go(page, view):
    page.goto(f"{page.url.partition('#')[0]}#/{view}")


def test_hung_masters_are_no_quorum(start_cluster):
    cluster = start_cluster(masters=3, agents=0)
    leader = asyncio.run(leader_of(cluster, 20))
    followers = [master.process.pid for master in cluster.masters if master.id != leader.id]
    with a_page(leader.http) as page:
        page.get_by_text("1 of 3 voters may fail").wait_for()
        try:
            for pid in followers:
                os.kill(pid, signal.SIGSTOP)
            page.get_by_text("no quorum").wait_for(timeout=15_000)
            expect(page.get_by_text("no connection")).to_have_count(2)
            expect(page.get_by_text("this browser is not")).to_have_count(0)
        finally:
            for pid in followers:
                os.kill(pid, signal.SIGCONT)
        page.get_by_text("1 of 3 voters may fail").wait_for()


def test_logs_are_shown_as_a_terminal_shows_them(shared_cluster, tmp_path):
    with a_page(shared_cluster.masters[0].http) as page:
        run(shared_cluster, "bar", [sys.executable, "-c", BAR])
        go(page, "job/bar?tab=logs")
        expect(page.locator(".output pre")).to_have_text(re.compile(r"^100%.* 300/300 "))

        text = "日本語のテキスト" * 9_000
        run(shared_cluster, "japanese", [sys.executable, "-c", f"print({text[:8]!r} * 9000)"])
        go(page, "attempt/japanese.0.0?at=0")
        parts = []
        while True:
            expect(page.locator(".parts .quiet")).to_have_text(
                re.compile(f"^{len(''.join(parts).encode()):,} to ")
            )
            parts.append(page.locator(".output pre").text_content())
            if not page.get_by_role("link", name="later").count():
                break
            page.get_by_role("link", name="later").click()
        assert "".join(parts) == f"{text}\n"

        mended = tmp_path / "mended"
        client = run(shared_cluster, "again", f"cat {mended} || exit 1")
        go(page, "job/again?tab=logs")
        page.get_by_text("No such file").wait_for()
        mended.write_text("second attempt")
        client.api.write("POST", "/v1/jobs/again/retry", {})
        page.get_by_text("second attempt").wait_for()


def test_a_live_log_stays_while_it_is_read(shared_cluster):
    client = run(shared_cluster, "growing", GROWING, waits=False)
    try:
        with a_page(shared_cluster.masters[0].http) as page:
            go(page, "attempt/growing.0.latest")
            position = page.locator(".parts .quiet")
            position.wait_for()
            page.locator(".output").evaluate("box => box.scrollTop = -500")
            page.get_by_text("paused until you scroll down").wait_for()
            held = position.inner_text()
            for _ in range(2):
                with page.expect_response(re.compile(r"/file\?")):
                    pass
            assert position.inner_text() == held
            page.locator(".output").evaluate("box => box.scrollTop = 0")
            expect(position).not_to_have_text(held)
    finally:
        client.cancel("growing")


def test_usage_takes_two_dates_and_results_have_no_false_digits(shared_cluster):
    write = """echo '{"sum": 2469135.782}' > $MESOS_SANDBOX/result.json"""
    run(shared_cluster, "digits", write)
    today = datetime.now(UTC).date()
    with a_page(shared_cluster.masters[0].http) as page:
        go(page, "job/digits?tab=results")
        expect(page.get_by_title("2469135.782")).to_have_text("2469136")
        go(page, "usage?by=job")
        page.get_by_role("cell", name="digits").wait_for()
        page.get_by_role("textbox", name="From").fill(f"{today:%Y-%m}-01")
        expect(page).to_have_url(re.compile(f"from={today:%Y-%m}-01&to={today}"))
        page.get_by_text(f"--from {today:%Y-%m}-01 --to {today} --by job").wait_for()


def test_a_planned_drain_can_be_cancelled(shared_cluster):
    api = connect(shared_cluster.master_addresses).api
    path = f"agents/{shared_cluster.agents[0].agent_id}"
    api.write("POST", f"/v1/{path}/drain", {"at_ms": wall_ms() + DAY_MS})
    with a_page(shared_cluster.masters[0].http) as page:
        go(page, path.replace("agents", "agent"))
        for _ in range(2):
            page.get_by_role("button", name="Cancel the drain").click()
        page.get_by_text("Cancel the drain: done.").wait_for()
    assert api.get(f"/v1/{path}")["agent"]["drain_at_ms"] is None
