"""The HTTP API and the web UI behind a round-robin nginx, below a path."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from tests.harness.programs.browser import a_page, needs_browser
from tests.harness.programs.load_balancers import nginx_for_masters, nginx_version

pytestmark = [pytest.mark.long, pytest.mark.skipif(nginx_version() == (0,), reason="needs nginx")]


def ask(url: str, body: bytes | None = None) -> Any:
    with urlopen(url, body, timeout=20) as response:
        assert response.url == url, "the request was redirected"
        return json.load(response)


@pytest.fixture
def balancer(start_cluster: StartCluster, tmp_path: Path) -> Iterator[str]:
    with nginx_for_masters(start_cluster(), tmp_path / "nginx") as port:
        address = f"127.0.0.1:{port}/trimast"
        assert eventually(lambda: ask(f"http://{address}/health"), retry_on=(OSError,))
        yield address


def test_every_request_is_answered(balancer: str, tmp_path: Path) -> None:
    for _ in range(3):
        assert len(ask(f"http://{balancer}/v1/agents")["items"]) == 1
    sha256 = ask(f"http://{balancer}/v1/files?replicate=true", b"data")["sha256"]
    assert len(list(tmp_path.rglob(f"{sha256}*"))) >= 2


@needs_browser
def test_the_web_ui_works_below_a_path(balancer: str) -> None:
    with a_page(balancer) as page:
        page.locator(".card.leads").wait_for()
