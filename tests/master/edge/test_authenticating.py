"""HTTP clients without valid credentials are refused."""

import asyncio
import base64

import pytest
import structlog
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from prometheus_client import CollectorRegistry

from master.edge.authenticating import Authentication, authenticate, request_principal
from master.edge.credentials import Credentials
from trimast.edge.access.failed_attempts import BURST_MAX, EVERY_S
from trimast.edge.access.principal import Principal

KNOWN = Credentials({"alice": "s3cret"})


def basic(text: str) -> str:
    return "Basic " + base64.b64encode(text.encode()).decode()


def answered(path: str, header: str | None, method: str = "GET") -> tuple[int, str | None]:
    """Status, and the requested realm or the authenticated principal."""
    registry = CollectorRegistry()
    authentication = Authentication(KNOWN, registry)
    headers = {} if header is None else {"Authorization": header}
    request = make_mocked_request(method, path, headers)

    async def handler(_request: web.Request) -> web.Response:
        return web.Response(text=request_principal() or "")

    async def ask() -> web.StreamResponse:
        response = await authentication.middleware(request, handler)
        assert request_principal() is None
        return response

    response = asyncio.run(ask())
    if response.status == 401:
        return 401, response.headers["WWW-Authenticate"]
    assert isinstance(response, web.Response)
    return response.status, response.text


@pytest.mark.parametrize(
    "header",
    [
        None,
        "",
        "Basic",
        "Basic !!!",
        "Bearer abc",
        basic("alice"),
        basic(":s3cret"),
        basic("alice:wrong"),
        basic("bob:s3cret"),
        "Basic " + base64.b64encode(b"\xff:\xff").decode(),
    ],
)
def test_unknown_clients_receive_401(header: str | None) -> None:
    assert answered("/state", header) == (401, 'Basic realm="mesos-master-readonly"')


def test_passwords_cannot_be_guessed_quickly() -> None:
    now_s = 0.0
    authentication = Authentication(KNOWN, CollectorRegistry(), lambda: now_s)

    def principal(password: str) -> Principal | None:
        headers = {"Authorization": basic(f"alice:{password}")}
        return authentication.principal(make_mocked_request("GET", "/state", headers))

    for number in range(BURST_MAX):
        assert principal(f"guess {number}") is None
    with pytest.raises(web.HTTPTooManyRequests, match="try again in 1 s"):
        principal("s3cret")
    now_s += EVERY_S
    assert principal("s3cret") is not None


@pytest.mark.parametrize(
    ("method", "path", "realm"),
    [
        ("GET", "/metrics", "readonly"),
        ("POST", "/api/v1", "readwrite"),
        ("POST", "/master/teardown", "readwrite"),
        ("POST", "/api/v1/scheduler", "scheduler"),
        ("POST", "/master/api/v1/scheduler/", "scheduler"),
        ("GET", "/healthy", "readonly"),
        ("GET", "/", "readonly"),
    ],
)
def test_realms_are_named_as_in_mesos(method: str, path: str, realm: str) -> None:
    assert answered(path, None, method) == (401, f'Basic realm="mesos-master-{realm}"')


@pytest.mark.parametrize("scheme", ["Basic", "basic"])
def test_authenticated_clients_are_served(scheme: str) -> None:
    header = basic("alice:s3cret").replace("Basic", scheme)
    assert answered("/state", header) == (200, "alice")


@pytest.mark.parametrize("path", ["/health", "/ready", "/master/version", "/redirect", "/version/"])
def test_probes_and_leader_lookup_need_no_credentials(path: str) -> None:
    assert answered(path, None) == (200, "")


@pytest.mark.parametrize(
    ("host", "credentials", "open_ports"),
    [
        ("127.0.0.1", None, None),
        ("127.0.0.1", KNOWN, None),
        ("10.0.0.1", None, "HTTP and gRPC"),
        ("0.0.0.0", KNOWN, "gRPC"),
    ],
)
def test_reachable_ports_without_authentication_are_logged(
    host: str, credentials: Credentials | None, open_ports: str | None
) -> None:
    app = web.Application()
    with structlog.testing.capture_logs() as lines:
        authenticate(app, host, credentials, CollectorRegistry())
    warned = [line["ports"] for line in lines if line["event"] == "not_authenticated"]
    assert warned == ([] if open_ports is None else [open_ports])
    assert len(app.middlewares) == (0 if credentials is None else 1)
