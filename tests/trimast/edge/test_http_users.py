import asyncio

import pytest
from aiohttp import web

from tests.other_user import run_as_nobody
from trimast.edge.http_server import HttpServer, new_application
from trimast.edge.http_users import restrict_to_local_users
from trimast.edge.local_users import LocalUsers

ASK: str = """
import sys, urllib.error, urllib.request
try:
    answer = urllib.request.urlopen(sys.argv[1], timeout=10)
except urllib.error.HTTPError as error:
    answer = error
print(answer.status, answer.read().decode())
"""
REFUSAL = '403 {"error": "this cluster belongs to root; ask for --allow-users, or run as root"}\n'


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/state", REFUSAL),
        ("/metrics/snapshot", REFUSAL),
        ("/health/../state", REFUSAL),
        ("/executor", "200 served\n"),
        ("/health", "200 served\n"),
        ("/master/health", "200 served\n"),
        ("/slave(1)/metrics", "200 served\n"),
        ("/version.json", "200 served\n"),
    ],
)
def test_other_users_can_reach_only_the_open_paths(path: str, expected: str) -> None:
    async def main() -> str:
        app = new_application()

        async def serve(_request: web.Request) -> web.Response:
            return web.Response(text="served")

        app.router.add_get("/{path:.*}", serve)
        restrict_to_local_users(app, LocalUsers(), open_paths=["/executor"])
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            url = f"http://{server.address}{path}"
            answer = await asyncio.to_thread(run_as_nobody, "-c", ASK, url)
        finally:
            await server.stop()
        return answer.stdout

    assert asyncio.run(main()) == expected
