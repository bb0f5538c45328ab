"""The files of the web page: packaged, small, and guarded."""

import asyncio
import tomllib
from collections.abc import Mapping
from pathlib import Path

import pytest
from aiohttp.test_utils import TestClient, TestServer, make_mocked_request

from trimast.master.api.web import routes
from trimast.master.api.web.routes import CONTENT_TYPES, is_from_web_ui, web_ui_addresses
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.model.ids import MasterId
from trimast.net.server.http_server import new_application
from trimast.replication.membership import Configuration

DIRECTORY = Path(routes.__file__).parent / "page"
FILES = sorted(DIRECTORY.iterdir())
LINES_MAX = 200


def directory(**http: str) -> PeerDirectory:
    masters: Mapping[MasterId, MasterAddress] = {
        MasterId(name): MasterAddress("", "", address) for name, address in http.items()
    }
    return PeerDirectory(MasterId("m1"), masters, lambda: Configuration(0, {}))


def test_wheels_contain_the_page() -> None:
    project = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))
    patterns = project["tool"]["setuptools"]["package-data"]["*"]
    packaged = {path for pattern in patterns for path in DIRECTORY.parent.glob(pattern)}
    assert packaged == set(FILES)


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.name)
def test_scripts_are_small_and_make_no_markup_from_data(path: Path) -> None:
    assert path.suffix.removeprefix(".") in CONTENT_TYPES
    text = path.read_text(encoding="utf-8")
    assert len(text.splitlines()) <= LINES_MAX
    for unsafe in ("innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("):
        assert unsafe not in text
    assert path.suffix != ".js" or text.startswith("// "), "say in one line what it is for"


def test_the_page_of_one_master_may_watch_the_others() -> None:
    masters = directory(m1="10.0.0.1:5050", m2="127.0.0.1:5051")
    assert list(web_ui_addresses(masters)) == [
        "10.0.0.1:5050",
        "127.0.0.1:5051",
        "localhost:5051",
    ]

    def is_trusted(path: str, origin: str) -> bool:
        return is_from_web_ui(make_mocked_request("GET", path, {"Origin": origin}), masters)

    assert is_trusted("/watch", "http://10.0.0.1:5050")
    assert is_trusted("/v1/jobs", "http://10.0.0.1:5050")
    assert not is_trusted("/api/v1", "http://10.0.0.1:5050")
    assert not is_trusted("/watch", "http://10.0.0.1:8080")
    assert not is_trusted("/watch", "http://evil.example:5050")
    assert not is_trusted("/watch", "null")


def test_only_the_page_of_a_master_may_read_responses_of_another() -> None:
    async def preflight(origin: str) -> tuple[int, str | None]:
        app = new_application()
        routes.WebUi(directory(m1="10.0.0.1:5050")).mount(app)
        async with TestClient(TestServer(app)) as client:
            response = await client.options("/v1/agents/a1", headers={"Origin": origin})
            return response.status, response.headers.get("Access-Control-Allow-Origin")

    assert asyncio.run(preflight("http://10.0.0.1:5050")) == (204, "http://10.0.0.1:5050")
    assert asyncio.run(preflight("http://other.example:5050")) == (404, None)
