"""Takes the pictures of the README from a real job and a real failover: `make pictures`."""

import asyncio
import io
import shutil
import tempfile
from contextlib import chdir
from pathlib import Path
from typing import Final

from PIL import Image
from playwright.async_api import Browser, Locator, Page, async_playwright

from trimast.jobs.connections import connect
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import bring_down, bring_up, cluster_in, kill_member, revive

DIRECTORY: Final = Path(__file__).parent.parent / "docs" / "pictures"
WIDTH: Final = 900
FRAMES_MAX: Final = 150
FRAME_S: Final = 0.1
LAST_FRAME_MS: Final = 3_000
JOB: Final = "simulate"
TASKS: Final = 214
SIMULATE: Final = """\
#!/bin/sh
seed=$2
sleep 1.$(( seed * 37 % 47 + seed * 11 % 43 + 10 ))
echo "{\\"energy\\": $(( seed * seed % 211 ))}" > result.json
"""


async def take_pictures() -> None:
    directory = Path(tempfile.mkdtemp(prefix="trimast-pictures-"))
    try:
        cluster = await bring_up(
            directory, masters=3, agents=3, resources="cpus:8;mem:16384;disk:1024"
        )
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(
                executable_path=shutil.which("chromium"), args=["--no-sandbox"]
            )
            await _run_sweep(cluster)
            await _take_job(browser, cluster)
            await revive(directory)
            await _fail_over(cluster_in(directory))
            await _take_failover(browser, cluster)
            await browser.close()
    finally:
        await asyncio.to_thread(bring_down, directory)
        shutil.rmtree(directory, ignore_errors=True)


async def _run_sweep(cluster: ClusterFile) -> None:
    """Run a job to its end, and kill the leader halfway."""
    client = connect(cluster.master_addresses)
    program = cluster.directory / "simulate"
    program.write_text(SIMULATE)
    program.chmod(0o755)
    fields = {"name": "sweep", "command": "./simulate --seed {}", "files": [program.name]}
    with chdir(cluster.directory):
        await asyncio.to_thread(client.submit, {**fields, "count": 400, "cpus": 1})

    async def wait_for(done: int) -> None:
        while (await asyncio.to_thread(client.show, "sweep"))["job"]["done"] < done:  # noqa: ASYNC110
            await asyncio.sleep(0.2)

    await wait_for(200)
    kill_member(cluster, (await leader_of(cluster, 10)).id)
    await wait_for(400)


async def _take_job(browser: Browser, cluster: ClusterFile) -> None:
    page = await browser.new_page(viewport={"width": 1240, "height": 1100})
    await page.goto(f"http://{await _living_master(cluster)}/#/job/sweep")
    await page.locator("timeline-chart canvas").wait_for()
    # A hidden page requests nothing, so both pictures show the same moment.
    await page.evaluate("void Object.defineProperty(document, 'hidden', { value: true })")
    for colours in ("light", "dark"):
        await page.emulate_media(color_scheme="dark" if colours == "dark" else "light")
        last = await page.locator(".panel", has=page.locator("timeline-chart")).bounding_box()
        assert last is not None
        await page.screenshot(
            path=DIRECTORY / f"job-{colours}.png",
            clip={"x": 0, "y": 0, "width": 1240, "height": last["y"] + last["height"] + 12},
            full_page=True,
        )
    await page.close()


async def _fail_over(cluster: ClusterFile) -> None:
    """Kill the leader while all instances of a job are running."""
    client = connect(cluster.master_addresses)
    small = {"command": "sleep 600", "cpus": 0.01, "memory": 1}
    await asyncio.to_thread(client.submit, {**small, "name": JOB, "count": TASKS})
    while (await asyncio.to_thread(client.show, JOB))["job"]["running"] < TASKS:  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    await asyncio.sleep(2)
    kill_member(cluster, (await leader_of(cluster, 10)).id)
    await asyncio.to_thread(client.show, JOB)
    await asyncio.sleep(3)


async def _take_failover(browser: Browser, cluster: ClusterFile) -> None:
    context = await browser.new_context(viewport={"width": WIDTH, "height": 900})
    page = await context.new_page()
    await page.emulate_media(color_scheme="light")
    await page.goto(f"http://{await _living_master(cluster)}/")
    strip = page.locator(".failover")
    await strip.wait_for()
    await strip.screenshot(path=DIRECTORY / "failover-light.png")
    frames = await _replay(page, strip)
    frames[0].save(
        DIRECTORY / "failover-light.gif",
        save_all=True,
        append_images=frames[1:],
        duration=[int(FRAME_S * 1000)] * (len(frames) - 1) + [LAST_FRAME_MS],
        loop=0,
        optimize=True,
    )


async def _replay(page: Page, strip: Locator) -> list[Image.Image]:
    """One frame every `FRAME_S` until the replay is over."""
    await page.get_by_role("button", name="Replay").click()
    frames: list[Image.Image] = []
    loop = asyncio.get_running_loop()
    next_s = loop.time()
    while len(frames) < FRAMES_MAX:
        is_over = await page.get_by_role("button", name="Stop").count() == 0
        image = Image.open(io.BytesIO(await strip.screenshot()))
        frames.append(image.convert("P", palette=Image.Palette.ADAPTIVE, colors=32))
        if is_over:
            break
        next_s += FRAME_S
        await asyncio.sleep(max(0.0, next_s - loop.time()))
    return frames


async def _living_master(cluster: ClusterFile) -> str:
    leader = await leader_of(cluster, 10)
    member = cluster.member(leader.id)
    assert member is not None
    return member.http


if __name__ == "__main__":
    DIRECTORY.mkdir(exist_ok=True)
    asyncio.run(take_pictures())
