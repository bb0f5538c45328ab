"""Takes the pictures of the README from a real failover: `make pictures`."""

import asyncio
import io
import shutil
import tempfile
from pathlib import Path
from typing import Final

from PIL import Image
from playwright.async_api import Browser, Locator, Page, async_playwright

from trimast.jobs.connections import connect
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import bring_down, bring_up, kill_member

DIRECTORY: Final = Path(__file__).parent.parent / "docs" / "pictures"
WIDTH: Final = 900
FRAMES_MAX: Final = 150
FRAME_S: Final = 0.1
LAST_FRAME_MS: Final = 3_000
JOB: Final = "simulate"
TASKS: Final = 214


async def take_pictures() -> None:
    directory = Path(tempfile.mkdtemp(prefix="trimast-pictures-"))
    try:
        cluster = await bring_up(
            directory, masters=3, agents=3, resources="cpus:8;mem:8192;disk:1024"
        )
        await _fail_over(cluster)
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(
                executable_path=shutil.which("chromium"), args=["--no-sandbox"]
            )
            for colours in ("light", "dark"):
                await _take(browser, cluster, colours)
            await browser.close()
    finally:
        await asyncio.to_thread(bring_down, directory)
        shutil.rmtree(directory, ignore_errors=True)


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


async def _take(browser: Browser, cluster: ClusterFile, colours: str) -> None:
    context = await browser.new_context(viewport={"width": WIDTH, "height": 900})
    page = await context.new_page()
    await page.emulate_media(color_scheme="dark" if colours == "dark" else "light")
    await page.goto(f"http://{await _living_master(cluster)}/")
    strip = page.locator(".failover")
    await strip.wait_for()
    await strip.screenshot(path=DIRECTORY / f"failover-{colours}.png")
    frames = await _replay(page, strip)
    frames[0].save(
        DIRECTORY / f"failover-{colours}.gif",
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
