"""Web pages of other sites cannot use a browser to reach masters or agents."""

import urllib.error
import urllib.request

import pytest

from trimast.local.cluster_file import ClusterFile

OLD_INTERFACE = "http://old.example:5050"
FROM_A_SCRIPT = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"}


@pytest.fixture
def addresses(small_cluster: ClusterFile) -> tuple[str, str]:
    """The HTTP addresses of a master and an agent that allow OLD_INTERFACE and proxy.example."""
    return small_cluster.masters[0].http, small_cluster.agents[0].http


def send_request(url: str, headers: dict[str, str], data: bytes | None = None) -> tuple[int, bytes]:
    request = urllib.request.Request(f"http://{url}", data, headers)
    try:
        with urllib.request.urlopen(request, timeout=10) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


@pytest.mark.parametrize("path", ["/state", "/files/read?path=/x", "/flags", "/health", "/metrics"])
def test_requests_of_foreign_scripts_and_rebound_names_are_refused(
    addresses: tuple[str, str], path: str
) -> None:
    for address in addresses:
        assert send_request(address + path, FROM_A_SCRIPT)[0] == 403
        assert send_request(address + path, {"Origin": "http://evil.example"})[0] == 403
        rebound = {"Host": "evil.example:5050"}
        assert send_request(address + path, rebound)[0] == 403
        assert send_request(address + path, {**rebound, "Sec-Fetch-Site": "same-origin"})[0] == 403


def test_requests_of_foreign_forms_are_refused(addresses: tuple[str, str]) -> None:
    form = {"Content-Type": "text/plain", "Origin": "http://evil.example"}
    for address in addresses:
        assert send_request(f"{address}/api/v1", form, b'{"type":"GET_STATE"}')[0] == 403


def test_jsonp_is_only_for_the_origins_in_the_settings(
    addresses: tuple[str, str],
) -> None:
    for address in addresses:
        page = f"{address}/version?jsonp=f"
        status, text = send_request(page, {})
        assert (status, b"jsonp_origins" in text) == (403, True)
        assert send_request(page, {"Referer": "http://evil.example/"})[0] == 403
        status, text = send_request(page, {"Referer": f"{OLD_INTERFACE}/", **FROM_A_SCRIPT})
        assert (status, text[:3]) == (200, b"f({")


def test_all_other_clients_are_served(addresses: tuple[str, str]) -> None:
    for address in addresses:
        for path in ("/health", "/metrics", "/version", "/flags"):
            for headers in ({}, {"Host": "proxy.example"}, {"Host": "localhost:5050"}):
                assert send_request(address + path, headers)[0] == 200
