"""Joining a cluster: the secret goes only to masters with the authority of the token."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from cryptography import x509

from tests.harness.certificates import Known, authority, identity_of, issued
from trimast.auth.authority import key_to_pem, new_key
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import KEY_FILE, masters_in, write_identity, write_masters
from trimast.auth.own_identity import OwnIdentity
from trimast.auth.paths import AUTHORITY_PATH, JOIN_PATH, RENEW_PATH
from trimast.model.identity import IdentityKind
from trimast.model.join_token import DIGEST_BYTES, JoinToken
from trimast.net.client.enrollment import (
    CannotEnroll,
    Enrolled,
    LeaderUnknown,
    UnknownAuthority,
    join,
    load_or_create_key,
    renew,
)
from trimast.net.client.renewal import renew_certificate
from trimast.net.errors import FORWARD_HEADER
from trimast.net.server.http_server import HttpServer, json_error, new_application


class Masters:
    """One master, which keeps what it is asked."""

    def __init__(self, directory: Path) -> None:
        certificate = issued(IdentityKind.MASTER, "m1")
        write_identity(
            directory,
            authorities_pem=authority("blue").certificate_pem,
            certificate_pem=certificate.certificate_pem,
            key_pem=certificate.key_pem,
        )
        self.asked: list[dict[str, Any]] = []
        self.respond: Callable[[], web.Response] = lambda: json_error(403, "the token is used up")
        self.leader = ""
        self.offered_pem = authority("blue").certificate_pem
        app = new_application()
        app.router.add_get(AUTHORITY_PATH, self._authority)
        app.router.add_post(JOIN_PATH, self._join)
        app.router.add_post(RENEW_PATH, self._join)
        tls = OwnIdentity(directory).server_context()
        self.server = HttpServer(app, host="127.0.0.1", port=0, tls=tls)

    async def _authority(self, _request: web.Request) -> web.Response:
        return web.Response(body=self.offered_pem)

    async def _join(self, request: web.Request) -> web.Response:
        if self.leader and request.headers.get(FORWARD_HEADER) == "no":
            return web.Response(status=307, headers={"Location": f"https://{self.leader}/"})
        self.asked.append(await request.json())
        return self.respond()


def join_with(masters: Masters, cluster: str) -> Enrolled:
    """Start the masters and enroll with a token.

    Args:
        cluster: whose authority the token names.
    """

    async def main() -> Enrolled:
        await masters.server.start()
        certificate = x509.load_pem_x509_certificate(authority(cluster).certificate_pem)
        digest = key_digest(certificate.public_key())[:DIGEST_BYTES]
        nowhere = "127.0.0.1:1"
        token = JoinToken(IdentityKind.AGENT, digest, b"s" * 16, (nowhere, masters.server.address))
        try:
            return await join(token, new_key())
        finally:
            await masters.server.stop()

    return asyncio.run(main())


def test_another_authority_does_not_get_the_secret(tmp_path: Path) -> None:
    masters = Masters(tmp_path)
    with pytest.raises(CannotEnroll, match="another authority than the token names"):
        join_with(masters, "red")
    assert masters.asked == []


def test_a_refusal_is_passed_on_with_its_reason(tmp_path: Path) -> None:
    masters = Masters(tmp_path)
    with pytest.raises(CannotEnroll, match="the token is used up"):
        join_with(masters, "blue")
    [asked] = masters.asked
    assert asked["secret"] == (b"s" * 16).hex()
    assert "PRIVATE" not in str(asked)


def test_a_response_has_all_that_a_machine_needs(tmp_path: Path) -> None:
    masters = Masters(tmp_path)
    addresses = {"m1": {"grpc": "10.0.0.1:5052", "http": "10.0.0.1:5050"}}
    document = {"certificate": "c", "authorities": "a", "masters": addresses}
    masters.respond = lambda: web.json_response(document)
    assert join_with(masters, "blue") == Enrolled(b"a", b"c", addresses, b"", b"")


def test_the_key_of_the_first_try_is_kept(tmp_path: Path) -> None:
    directory = tmp_path / "identity"
    first = key_to_pem(load_or_create_key(directory))
    assert key_to_pem(load_or_create_key(directory)) == first
    assert (directory / KEY_FILE).stat().st_mode & 0o77 == 0
    (directory / KEY_FILE).write_text("not a key")
    assert key_to_pem(load_or_create_key(directory)) != first


def test_a_follower_forwards_if_the_leader_is_out_of_reach(tmp_path: Path) -> None:
    masters = Masters(tmp_path)
    masters.leader = "127.0.0.1:1"
    document = {"certificate": "c", "authorities": "a", "masters": {}}
    masters.respond = lambda: web.json_response(document)
    assert join_with(masters, "blue").certificate_pem == b"c"


def test_a_token_with_the_address_of_this_machine_is_explained(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Loopback stands in for the NAT address that all guests of a hypervisor share.
    monkeypatch.setattr("trimast.net.client.enrollment.is_loopback", lambda _host: False)
    token = JoinToken(IdentityKind.AGENT, b"", b"", ("127.0.0.1:1",))
    with pytest.raises(CannotEnroll, match=r"has that address itself.*init --address") as failure:
        asyncio.run(join(token, new_key()))
    assert "SSLContext" not in str(failure.value)


@pytest.mark.parametrize(
    ("kind", "expected_id"), [(IdentityKind.USER, "responding"), (IdentityKind.AGENT, "known")]
)
def test_only_users_learn_the_masters_from_a_renewal(
    tmp_path: Path, kind: IdentityKind, expected_id: str
) -> None:
    masters = Masters(tmp_path / "master")
    credentials = identity_of(tmp_path, Known(), kind, "renewed")
    document = {
        "certificate": issued(kind, "renewed").certificate_pem.decode(),
        "authorities": credentials.authorities_pem.decode(),
        "masters": {"responding": {"grpc": "10.0.0.1:5052", "http": "10.0.0.1:5050"}},
    }
    masters.respond = lambda: web.json_response(document)

    async def main() -> None:
        await masters.server.start()
        try:
            write_masters(credentials.directory, {"known": {"http": masters.server.address}})
            await renew_certificate(credentials)
        finally:
            await masters.server.stop()

    asyncio.run(main())
    assert list(masters_in(credentials.directory)) == [expected_id]


@pytest.mark.parametrize(
    ("offered", "error"),
    [
        pytest.param(["red"], LeaderUnknown, id="expired"),
        pytest.param(["red", "green"], LeaderUnknown, id="expired-during-a-rotation"),
        pytest.param(["green"], LeaderUnknown, id="old-snapshot"),
        pytest.param([], LeaderUnknown, id="no-snapshot"),
        pytest.param(["blue"], UnknownAuthority, id="another-cluster"),
    ],
)
def test_a_client_keeps_its_identity_until_a_replacement_is_committed(
    tmp_path: Path, offered: list[str], error: type[CannotEnroll]
) -> None:
    masters = Masters(tmp_path)
    masters.offered_pem = b"".join(authority(name).certificate_pem for name in offered)

    async def main() -> None:
        await masters.server.start()
        try:
            await renew(new_key(), authority("red").certificate_pem, [masters.server.address])
        finally:
            await masters.server.stop()

    with pytest.raises(error):
        asyncio.run(main())
    assert masters.asked == []
