"""HTTP requests with certificates, passwords, and nothing."""

import asyncio
import json
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from tests.harness.certificates import NOW, Known, authority, identity_of
from tests.harness.other_user import run_as_nobody
from trimast.auth.access_log import NAME, AccessLog
from trimast.auth.client_context import context_trusting
from trimast.auth.identification import Identifier
from trimast.auth.local_users import LocalUsers
from trimast.auth.principal import Principal, current_principal
from trimast.model.access import Grant, Level, Verb
from trimast.model.identity import MASTER_HOST, IdentityKind
from trimast.net.errors import ErrorCode
from trimast.net.server.http_guard import (
    ASKED_FROM,
    CLIENT_CERTIFICATE,
    ON_BEHALF_OF,
    Credential,
    HttpAccess,
    Owner,
    Routes,
    identity_headers,
    restrict_to_local_users,
)
from trimast.net.server.http_server import HttpServer, new_application
from trimast.process.background_writer import flush_writers

ROUTES = Routes(
    [
        ("/health", "", None),
        ("/files/read", "", Verb.LOGS),
        ("/jobs", "POST", Verb.RUN),
        ("/jobs.*", "GET", Verb.VIEW),
    ]
)
Get = Callable[..., Awaitable[tuple[int, str]]]
Story = Callable[[Get, Known, HttpAccess], Awaitable[None]]


def viewer(directory: Path, known: Known, name: str) -> ssl.SSLContext:
    return identity_of(directory, known, IdentityKind.USER, name, Level.VIEWER).client_context()


@pytest.fixture(autouse=True)
def _short_stop_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stop servers without waiting for the requests that these tests leave unfinished."""
    monkeypatch.setattr("trimast.net.server.http_server.STOP_GRACE_S", 0.05)


def _owner_in_query(request: web.Request) -> Owner | None:
    if "owner" not in request.query:
        return None
    return Owner(request.query["owner"], is_missing="missing" in request.query)


def tell(
    tmp_path: Path,
    story: Story,
    owner_of: Callable[[web.Request], Owner | None] = _owner_in_query,
) -> None:
    async def page(request: web.Request) -> web.Response:
        if "wait" in request.query:
            await asyncio.Event().wait()
        if "forward" in request.query:
            return web.json_response(identity_headers(request))
        return web.Response(text=current_principal().name)

    async def main() -> None:
        known = Known()
        own = identity_of(tmp_path, known, IdentityKind.MASTER, "m1")
        access = HttpAccess(
            Identifier("blue", known, now=lambda: NOW),
            ROUTES,
            find_credential=_with_password,
            owner_of=owner_of,
        )
        app = new_application()
        AccessLog(tmp_path).mount(app)
        app.middlewares.append(access.middleware)
        app.router.add_route("*", "/{path:.*}", page)
        server = HttpServer(app, host="127.0.0.1", port=0, tls=own.server_context())
        await server.start()
        anybody = context_trusting(authority("blue").certificate_pem)

        async def get(
            path: str, context: ssl.SSLContext = anybody, method: str = "GET", **more: Any
        ) -> tuple[int, str]:
            url = f"https://{server.address}{path}"
            options = {"ssl": context, "server_hostname": MASTER_HOST, **more}
            async with (
                aiohttp.ClientSession() as session,
                session.request(method, url, **options) as response,
            ):
                return response.status, await response.text()

        try:
            await story(get, known, access)
        finally:
            await server.stop()

    asyncio.run(main())


def _with_password(request: web.Request) -> Credential | None:
    if request.headers.get("Authorization") != "right":
        return None
    return lambda: Principal(IdentityKind.USER, "marathon", Grant(Level.OPERATOR))


def test_clients_are_identified_and_their_permissions_checked(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, _access: HttpAccess) -> None:
        vera = viewer(tmp_path, known, "vera")
        assert await get("/health") == (200, "")
        assert await get("/jobs/x.json/", vera) == (200, "vera")
        status, text = await get("/jobs", vera, "POST")
        assert (status, "does not allow run" in text) == (403, True)
        assert (await get("/other", vera))[0] == 403
        assert (await get("/jobs"))[0] == 401
        assert await get("/jobs", headers={"Authorization": "right"}) == (200, "marathon")
        assert (await get("/jobs", headers={"Authorization": "wrong"}))[0] == 401

    tell(tmp_path, story)


def test_a_server_without_rules_sends_clients_to_another_master(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, _access: HttpAccess) -> None:
        vera = viewer(tmp_path, known, "vera")
        known.has_rules = False
        status, text = await get("/jobs", vera)
        assert (status, json.loads(text)["code"]) == (503, ErrorCode.NO_LEADER.value)
        assert await get("/health", vera) == (200, "")
        known.has_rules = True
        assert await get("/jobs", vera) == (200, "vera")

    tell(tmp_path, story)


def test_refusals_and_reading_the_output_of_others_are_noted(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, _access: HttpAccess) -> None:
        oscar = identity_of(tmp_path, known, IdentityKind.USER, "oscar", Level.OPERATOR)
        context = oscar.client_context()
        for owner in ("oscar", "dev"):
            assert (await get(f"/files/read?path=/a&owner={owner}", context))[0] == 200
        assert (await get("/jobs", viewer(tmp_path, known, "vera"), "POST"))[0] == 403
        assert (await get("/jobs"))[0] == 401, "strangers are not noted"

    tell(tmp_path, story)
    flush_writers()
    read, refused = map(json.loads, (tmp_path / NAME).read_text().splitlines())
    assert (read["by"], read["from"]) == ("oscar", "127.0.0.1")
    assert read["action"] == "read /files/read /a"
    assert (refused["by"], refused["action"]) == ("vera", "POST /jobs")
    assert "does not allow run" in refused["refused"]


def test_asking_too_early_for_the_own_output_is_no_refusal(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, _access: HttpAccess) -> None:
        dev = identity_of(tmp_path, known, IdentityKind.USER, "dev", Level.DEVELOPER)
        context = dev.client_context()
        assert (await get("/files/read?owner=&missing", context))[0] == 404
        flush_writers()
        assert not (tmp_path / NAME).exists()
        assert (await get("/files/read?owner=", context))[0] == 403
        assert (await get("/files/read?owner=&missing", viewer(tmp_path, known, "vera")))[0] == 403

    tell(tmp_path, story)
    flush_writers()
    refused = [json.loads(line)["by"] for line in (tmp_path / NAME).read_text().splitlines()]
    assert refused == ["dev", "vera"]


def test_a_master_forwards_requests_for_its_clients(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, _access: HttpAccess) -> None:
        behalf = {"headers": {ON_BEHALF_OF: "vera", ASKED_FROM: "10.0.0.7"}}
        vera = viewer(tmp_path, known, "vera")
        m2 = identity_of(tmp_path, known, IdentityKind.MASTER, "m2").client_context()
        assert await get("/jobs", m2, **behalf) == (200, "vera")
        assert (await get("/jobs", m2, "POST", **behalf))[0] == 403
        password = {"headers": {ON_BEHALF_OF: "marathon", "Authorization": "right"}}
        assert await get("/jobs", m2, **password) == (200, "marathon")
        other = {"headers": {ON_BEHALF_OF: "m1", ASKED_FROM: "10.0.0.7"}}
        assert await get("/jobs", vera, **other) == (200, "vera"), "clients cannot do that"
        assert (await get("/jobs", vera, "POST", **other))[0] == 403

    tell(tmp_path, story)
    flush_writers()
    refused = map(json.loads, (tmp_path / NAME).read_text().splitlines())
    assert [each["from"] for each in refused] == ["10.0.0.7", "127.0.0.1"]


def test_a_user_cannot_hide_the_certificate_from_the_leader(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, _access: HttpAccess) -> None:
        vera = viewer(tmp_path, known, "vera")
        claims = {ON_BEHALF_OF: "vera", "Authorization": "wrong"}
        _, forwarded = await get("/jobs?forward", vera, headers=claims)
        assert set(json.loads(forwarded)) == {ON_BEHALF_OF, ASKED_FROM, CLIENT_CERTIFICATE}

    tell(tmp_path, story)


def test_the_leader_gets_every_header_that_may_have_a_session(tmp_path: Path) -> None:
    async def story(get: Get, _known: Known, _access: HttpAccess) -> None:
        proofs = {"Authorization": "right", "Sec-WebSocket-Protocol": "trimast-session, secret"}
        _, forwarded = await get("/jobs?forward", headers=proofs)
        assert proofs.items() <= json.loads(forwarded).items()

    tell(tmp_path, story)


async def wait_for_connections(access: HttpAccess, count: int) -> None:
    async with asyncio.timeout(10):
        while len(access._connections) < count:  # noqa: ASYNC110 - TLS takes some iterations.
            await asyncio.sleep(0)


def test_a_forwarded_request_ends_when_its_user_is_revoked(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, access: HttpAccess) -> None:
        viewer(tmp_path, known, "vera")
        master = identity_of(tmp_path, known, IdentityKind.MASTER, "m2").client_context()
        waiting = asyncio.ensure_future(get("/jobs?wait", master, headers={ON_BEHALF_OF: "vera"}))
        await wait_for_connections(access, 1)
        del known.grants["vera"]
        access.close_outdated_connections()
        assert (await asyncio.wait_for(waiting, 10))[0] == 403

    tell(tmp_path, story)


@pytest.mark.parametrize("change", ["revoked", "other permissions"])
def test_connections_of_outdated_clients_are_closed(tmp_path: Path, change: str) -> None:
    async def story(get: Get, known: Known, access: HttpAccess) -> None:
        vera = viewer(tmp_path, known, "vera")
        alice = viewer(tmp_path, known, "alice")
        waiting = [asyncio.ensure_future(get("/jobs?wait", each)) for each in (vera, alice)]
        await wait_for_connections(access, 2)
        if change == "revoked":
            known.keys = {key: who for key, who in known.keys.items() if who[1] != "vera"}
        else:
            del known.grants["vera"]
        access.close_outdated_connections()
        status = 401 if change == "revoked" else 403
        assert (await waiting[0])[0] == status, "the client has tried again by itself"
        assert not waiting[1].done()
        waiting[1].cancel()

    tell(tmp_path, story)


def test_a_stream_ends_when_its_work_is_handed_over(tmp_path: Path) -> None:
    owners = {"web": "alice", "kept": "alice", "deleted": "alice"}

    async def story(get: Get, known: Known, access: HttpAccess) -> None:
        alice = identity_of(tmp_path, known, IdentityKind.USER, "alice", Level.DEVELOPER)
        context = alice.client_context()
        streams = {
            job: asyncio.ensure_future(get(f"/files/read?wait&job={job}", context))
            for job in owners
        }
        await wait_for_connections(access, len(streams))
        owners.update(web="bob", deleted="")
        access.close_outdated_connections()
        status, _text = await asyncio.wait_for(streams.pop("web"), 10)
        assert status == 403, "the client has tried again by itself"
        for stream in streams.values():
            assert not stream.done()
            stream.cancel()

    tell(tmp_path, story, lambda request: Owner(owners[request.query["job"]]))


def test_clients_that_do_not_complete_the_handshake_are_disconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """asyncio does not count their connections."""

    async def main() -> None:
        own = identity_of(tmp_path, Known(), IdentityKind.MASTER, "m1")
        app = new_application()
        server = HttpServer(
            app, host="127.0.0.1", port=0, connections_max=8, tls=own.server_context()
        )
        await server.start()
        try:
            held = [await asyncio.open_connection("127.0.0.1", server.port) for _ in range(5)]
            for _, writer in held:
                writer.write(b"\x16")
            for reader, _ in held[:3]:
                assert await reader.read() == b"", "two of eight may be silent"
            url, context = f"https://{server.address}/", own.client_context()
            async with (
                aiohttp.ClientSession() as client,
                client.get(url, ssl=context, server_hostname=MASTER_HOST) as response,
            ):
                assert response.status == 404
            with monkeypatch.context() as broken:
                broken.setattr(server, "_connections", lambda: 1 / 0)
                reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
                writer.write(b"\x16")
                with suppress(ConnectionResetError):  # An unexpected error closes one connection.
                    assert await reader.read() == b""
                writer.close()
            for _, writer in held:
                writer.close()
        finally:
            await server.stop()

    asyncio.run(main())


def test_a_route_without_a_permission_does_not_start() -> None:
    async def page(_request: web.Request) -> web.Response:
        return web.Response()

    app = web.Application()
    app.router.add_route("GET", "/jobs/{name}", page)
    asyncio.run(ROUTES.check(app))
    app.router.add_route("GET", "/new", page)
    with pytest.raises(KeyError, match="GET /new"):
        asyncio.run(ROUTES.check(app))


ASK: str = """
import sys, urllib.error, urllib.request
try:
    answer = urllib.request.urlopen(sys.argv[1], timeout=10)
except urllib.error.HTTPError as error:
    answer = error
print(answer.status, answer.read().decode())
"""
REFUSAL = (
    '403 {"error": "this cluster belongs to root; ask for --allow-users, or run as root", '
    '"code": "denied"}\n'
)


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
            response = await asyncio.to_thread(run_as_nobody, "-c", ASK, url)
        finally:
            await server.stop()
        return response.stdout

    assert asyncio.run(main()) == expected


def test_a_leader_recognizes_every_forwarded_caller(tmp_path: Path) -> None:
    async def story(get: Get, known: Known, _access: HttpAccess) -> None:
        follower = identity_of(tmp_path, known, IdentityKind.MASTER, "m2").client_context()
        vera = viewer(tmp_path, known, "vera")
        responses = {
            "vera": await get("/jobs?forward", vera, headers={"Authorization": "right"}),
            "marathon": await get("/jobs?forward", headers={"Authorization": "right"}),
            "m2": await get("/jobs?forward", follower),
        }
        for caller, (_, forwarded) in responses.items():
            headers = json.loads(forwarded)
            assert await get("/jobs", follower, headers=headers) == (200, caller)

    tell(tmp_path, story)
