"""HTTP clients without valid credentials are refused."""

import asyncio
import base64
import os
from pathlib import Path

import pytest
import structlog
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from prometheus_client import CollectorRegistry

from trimast.auth.access_log import BURST_MAX, EVERY_S
from trimast.auth.policy_files import CredentialsRefused
from trimast.auth.principal import Principal
from trimast.master.auth.basic_auth import Authentication, request_principal, warn_if_open
from trimast.master.config import MasterConfig
from trimast.master.registry.state import RegistryState
from trimast.master.server.policy import CurrentPolicy
from trimast.model.passwords import Passwords, parse_passwords

KNOWN = parse_passwords("alice s3cret", b"salt")
RESCUE = parse_passwords("alice rescue", b"salt")


def read_passwords(path: Path) -> Passwords:
    config = MasterConfig(data_dir=path.parent, credentials=path)
    passwords = CurrentPolicy(config, RegistryState()).find_passwords()
    assert passwords is not None
    return passwords


def basic(text: str) -> str:
    return "Basic " + base64.b64encode(text.encode()).decode()


def send_request(path: str, header: str | None, method: str = "GET") -> tuple[int, str | None]:
    """Status, and the requested realm or the authenticated principal."""
    registry = CollectorRegistry()
    authentication = Authentication(lambda: KNOWN, registry, rescue_passwords=RESCUE)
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
    assert send_request("/state", header) == (401, 'Basic realm="mesos-master-readonly"')


def test_passwords_cannot_be_guessed_quickly() -> None:
    now_s = 0.0
    authentication = Authentication(lambda: KNOWN, CollectorRegistry(), lambda: now_s)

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
    assert send_request(path, None, method) == (401, f'Basic realm="mesos-master-{realm}"')


@pytest.mark.parametrize("scheme", ["Basic", "basic"])
def test_authenticated_clients_are_served(scheme: str) -> None:
    header = basic("alice:s3cret").replace("Basic", scheme)
    assert send_request("/state", header) == (200, "alice")


@pytest.mark.parametrize("path", ["/health", "/ready", "/master/version", "/redirect", "/version/"])
def test_probes_and_leader_lookup_need_no_credentials(path: str) -> None:
    assert send_request(path, None) == (200, "")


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
    host: str, credentials: Passwords | None, open_ports: str | None
) -> None:
    with structlog.testing.capture_logs() as lines:
        warn_if_open(host, has_passwords=credentials is not None)
    warned = [line["ports"] for line in lines if line["event"] == "not_authenticated"]
    assert warned == ([] if open_ports is None else [open_ports])


def test_a_password_in_the_masters_own_file_can_only_replace_the_passwords() -> None:
    header = basic("alice:rescue")
    assert send_request("/v1/config/credentials", header, "PUT") == (200, "alice")
    assert send_request("/v1/config/preempt", header, "PUT")[0] == 401
    assert send_request("/state", header)[0] == 401


def a_file(directory: Path, text: str | bytes, mode: int = 0o600) -> Path:
    path = directory / "credentials"
    path.write_bytes(text.encode() if isinstance(text, str) else text)
    path.chmod(mode)
    return path


def test_only_the_right_secret_is_accepted(tmp_path: Path) -> None:
    credentials = read_passwords(a_file(tmp_path, "alice s3cret\n\n  bob\thünter:2  \n"))
    assert len(credentials.hashes) == 2
    assert credentials.is_valid("alice", "s3cret")
    assert credentials.is_valid("bob", "hünter:2")
    for principal, secret in (
        ("alice", "s3cre"),
        ("alice", ""),
        ("alice", "hünter:2"),
        ("Alice", "s3cret"),
        ("", ""),
        ("nobody", "s3cret"),
        ("alice", "\udcff"),
    ):
        assert not credentials.is_valid(principal, secret)


def test_secrets_may_contain_rare_spaces_and_breaks(tmp_path: Path) -> None:
    secret = "a\x85b\u2028c\xa0d\fe"
    credentials = read_passwords(a_file(tmp_path, f"alice {secret}\r\nbob b\n"))
    assert credentials.is_valid("alice", secret)
    assert credentials.is_valid("bob", "b")


def test_secrets_are_stored_as_hashes(tmp_path: Path) -> None:
    credentials = read_passwords(a_file(tmp_path, "alice s3cret"))
    assert "s3cret" not in repr(credentials)
    assert read_passwords(tmp_path / "credentials").hashes != credentials.hashes


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o601, 0o666])
def test_files_readable_by_others_are_refused(tmp_path: Path, mode: int) -> None:
    with pytest.raises(CredentialsRefused, match="readable by other users: chmod 600"):
        read_passwords(a_file(tmp_path, "alice s3cret", mode))


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("alice", "line 1: expected"),
        ("alice s3cret\nbob two words", "line 2: expected"),
        ("al:ice s3cret", "without a colon"),
        ("alice s3cret\nalice other", "line 2: alice is listed twice"),
        ("", "has no credentials"),
        (b"alice \xff", "not UTF-8 text"),
    ],
)
def test_invalid_lines_are_refused_without_quoting_them(
    tmp_path: Path, text: str | bytes, why: str
) -> None:
    with pytest.raises(CredentialsRefused, match=why) as refused:
        read_passwords(a_file(tmp_path, text))
    for secret in ("s3cret", "two words", "other"):
        assert secret not in str(refused.value)


def test_directories_are_refused(tmp_path: Path) -> None:
    with pytest.raises(CredentialsRefused, match="No such file"):
        read_passwords(tmp_path / "missing")
    with pytest.raises(CredentialsRefused, match="is not a regular file"):
        read_passwords(tmp_path)
    os.mkfifo(tmp_path / "fifo", 0o600)
    with pytest.raises(CredentialsRefused, match="is not a regular file"):
        read_passwords(tmp_path / "fifo")
