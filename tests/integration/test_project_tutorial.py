"""The tutorial for Python projects works as it is written, with a real index and a real Jupyter."""

import asyncio
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import aiohttp
import pytest

from tests.harness.cluster.remote_cluster import Laptop, start_remote_cluster
from tests.harness.sources import ROOT
from tests.harness.wheel import build_wheel

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run tasks as others"),
]

PAGE: Final = (ROOT / "docs" / "tutorials" / "python-project.md").read_text()
FILES: Final = re.findall(r"`(\S+)`:\n\n```\w+\n(.*?)\n```", PAGE, re.DOTALL)
SESSION: Final = re.findall(r"(?m)^\$ (.*)\n((?:[^$`].*\n)*)", PAGE.replace("\\\n", ""))
JUPYTER_TOKEN: Final = "marker"


async def run_cell(address: str, code: str) -> str:
    """Return what a cell prints in a new kernel, over the WebSocket that a browser would use."""
    login = {"Authorization": f"token {JUPYTER_TOKEN}"}
    async with asyncio.timeout(300), aiohttp.ClientSession(f"http://{address}") as session:
        await wait_for_login_page(session)
        async with session.get("/api/kernels") as response:
            assert response.status == 403
        async with session.post("/api/kernels", headers=login, raise_for_status=True) as response:
            kernel_id = (await response.json())["id"]
        path = f"/api/kernels/{kernel_id}/channels"
        async with session.ws_connect(path, headers=login) as kernel:
            return await execute(kernel, code)


async def wait_for_login_page(session: aiohttp.ClientSession) -> None:
    while True:
        try:
            async with session.get("/lab", raise_for_status=True):
                return
        except aiohttp.ClientConnectionError:
            await asyncio.sleep(0.5)


async def execute(kernel: aiohttp.ClientWebSocketResponse, code: str) -> str:
    header = {"msg_id": "1", "msg_type": "execute_request", "session": "test", "version": "5.3"}
    request = {"channel": "shell", "header": header, "parent_header": {}, "metadata": {}}
    await kernel.send_json({**request, "content": {"code": code, "silent": False}})
    while True:
        message = await kernel.receive_json()
        assert message["msg_type"] != "error", message["content"]
        if message["msg_type"] == "stream" and message["content"]["name"] == "stdout":
            return str(message["content"]["text"]).strip()


def use_notebook(laptop: Laptop, forward_command: str) -> None:
    code = "".join(re.findall(r">>> (.*\n)", PAGE))
    [shown] = re.findall(r">>> .*\n(.*)\n```", PAGE)
    # A developer's own Jupyter may have the port of the tutorial.
    with laptop.begin(f"exec {forward_command.replace('8888', '0')} 2>&1") as forwarding:
        assert forwarding.stdout is not None
        line = forwarding.stdout.readline()
        address = re.search(r"lab-\w+ is at (\S+);", line)
        assert address is not None, line
        assert asyncio.run(run_cell(address[1], code)) == shown


def follow_tutorial(laptop: Laptop, token: str) -> None:
    for name, text in FILES:
        laptop.write(name, text)
    for command, shown in SESSION:
        if "job forward" in command:
            use_notebook(laptop, command)
        elif "secret set" in command:
            laptop.run(f"echo {JUPYTER_TOKEN} | {command}")
        elif shown:
            assert laptop.run(command) == shown
        else:
            laptop.run(command.replace("USER_TOKEN", token))


def test_two_projects_travel_from_laptops_to_notebooks_on_agents(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    assert len(FILES) == 5
    assert any("job forward" in command for command, _ in SESSION)
    users = ("ann", "bob")
    with start_remote_cluster() as remote, ThreadPoolExecutor() as pool:
        laptops = [Laptop(remote.cluster.directory / user) for user in users]
        wheel = build_wheel(tmp_path_factory)
        for laptop in laptops:
            shutil.copyfile(wheel, laptop.home / wheel.name)
        tokens = [remote.cluster.token("user", user, "--level", "developer") for user in users]
        list(pool.map(follow_tutorial, laptops, tokens))
