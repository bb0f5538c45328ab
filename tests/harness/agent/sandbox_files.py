"""Creates files in sandboxes, and reads them through the agent's route."""

import asyncio
import os
from pathlib import Path

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from tests.harness.agent.packs import create_reader
from tests.harness.callers import authenticate_as
from trimast.agent.packs.output_routes import OutputRoutes
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import ANYBODY, Principal


def make_deep(root: Path, depth: int) -> None:
    here = os.open(root, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir("d", dir_fd=here)
        below = os.open("d", os.O_RDONLY, dir_fd=here)
        os.close(here)
        here = below
    os.close(here)


def get_file(
    boxes: Sandboxes,
    path: str,
    *,
    caller: Principal = ANYBODY,
) -> tuple[int, bytes]:
    async def ask() -> tuple[int, bytes]:
        app = web.Application()
        authenticate_as(app, caller)
        OutputRoutes(create_reader(boxes)).mount(app)
        async with TestClient(TestServer(app)) as client, client.get(path) as response:
            return response.status, await response.read()

    return asyncio.run(ask())
