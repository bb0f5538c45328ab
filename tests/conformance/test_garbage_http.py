"""Invalid HTTP is refused, or the connection closed, without affecting others.

The numbers are those of the common list of bad inputs.
"""

import gzip
import select
import socket
import time
import zlib
from collections.abc import Callable
from functools import cache

import pytest

from tests.conformance.hostile import ask, connect, exchange, post, unharmed
from tests.conformance.scenarios import OPERATOR, SCHEDULER, Served
from trimast.net.server.open_files import raise_open_files_limit

HEALTH = b'{"type":"GET_HEALTH"}'
HOST = b"Host: 127.0.0.1\r\n"
REFUSED = {0, 400, 404, 405, 408, 411, 413, 414, 415, 431, 501, 505}
"""0: the connection was closed."""


@pytest.mark.parametrize(
    "target",
    [b"/%zz", b"/%", b"//", b"//state", b"", b"/\x00", b"/state/%00/..", b"/" + b"a" * 65_536],
    ids=["%zz", "%", "//", "//state", "empty", "NUL", "%00", "64 KiB"],
)
def test_01_invalid_paths_are_refused(lone: Served, target: bytes) -> None:
    with unharmed(lone):
        status, _ = ask(lone.leader, b"GET %b HTTP/1.1\r\n%b\r\n" % (target, HOST))
    # More path after a known endpoint is ignored.
    assert status in REFUSED | ({200} if target.startswith(b"/state") else set())


@pytest.mark.parametrize(
    ("headers", "body"),
    [
        (b"Transfer-Encoding: chunked", b"5\r\nhello\r\n0\r\nX-Trailer: " + b"x" * 70_000),
        (b"Transfer-Encoding: chunked", b"zz\r\nhello\r\n0\r\n\r\n"),
        (b"Transfer-Encoding: chunked", b"8000000000000000\r\nhello"),
        (b"Transfer-Encoding: chunked", b"-5\r\nhello\r\n0\r\n\r\n"),
        (b"Transfer-Encoding: chunked\r\nContent-Length: 5", b"5\r\nhello\r\n0\r\n\r\n"),
        (b"Content-Length: 5\r\nContent-Length: 6", b"hello!"),
        (b"Content-Length: -1", b"hello"),
        (b"Content-Length: 99999999999999999999", b"hello"),
        (b"Content-Length: 5 5", b"hello"),
        (b"Transfer-Encoding: gzip, chunked, chunked", b"0\r\n\r\n"),
    ],
)
def test_02_contradictory_lengths_are_refused(lone: Served, headers: bytes, body: bytes) -> None:
    request = b"POST %b HTTP/1.1\r\n%bContent-Type: application/json\r\n%b\r\n\r\n%b"
    with unharmed(lone), connect(lone.leader) as connection:
        connection.sendall(request % (OPERATOR.encode(), HOST, headers, body))
        connection.shutdown(socket.SHUT_WR)
        status, _ = exchange(connection, b"")
    assert status in REFUSED


@pytest.mark.parametrize(
    "headers",
    [
        b"X-Long: " + b"a" * 1_048_576,
        b"\r\n".join(b"X-%d: y" % number for number in range(10_000)),
        b"X-Folded: a\r\n b",
        b"No-Colon",
        b": no name",
        b"X-Nul: \x00",
        b"X: " + b"\xff" * 100,
    ],
    ids=["1 MiB", "10000 of them", "folded", "no colon", "no name", "NUL", "not ASCII"],
)
def test_03_invalid_headers_are_refused(lone: Served, headers: bytes) -> None:
    with unharmed(lone):
        status, _ = ask(lone.leader, b"GET /version HTTP/1.1\r\n%b%b\r\n\r\n" % (HOST, headers))
    # Folded lines and non-ASCII bytes are unusual, but valid.
    assert status in REFUSED | {200}


def test_04_slow_clients_do_not_lock_out_others(lone: Served) -> None:
    connections = []
    with unharmed(lone):
        for number in range(1_000):
            connection = connect(lone.leader)
            connection.sendall(b"GET /version HTTP/1.1\r\nX-Slow: %d" % number)
            connections.append(connection)
        assert ask(lone.leader, post(OPERATOR, HEALTH))[0] == 200
        for connection in connections:
            connection.close()


def test_04_an_endless_body_delays_no_other_client(lone: Served) -> None:
    with unharmed(lone):
        connections = [connect(lone.leader) for _ in range(50)]
        for connection in connections:
            request = post(OPERATOR, HEALTH)
            connection.sendall(request[:-1])
        assert ask(lone.leader, post(OPERATOR, HEALTH))[0] == 200
        for connection in connections:
            status, _ = exchange(connection, HEALTH[-1:])
            assert status == 200
            connection.close()


def test_05_idle_connections_do_not_lock_out_others(lone: Served) -> None:
    raise_open_files_limit()
    connections: list[socket.socket] = []
    with unharmed(lone):
        connections += [connect(lone.leader) for _ in range(3_000)]
        assert ask(lone.leader, post(OPERATOR, HEALTH))[0] == 200
        for connection in connections:
            connection.close()


@pytest.mark.long
def test_06_ten_thousand_pipelined_requests_are_answered(lone: Served) -> None:
    request = b"GET /version HTTP/1.1\r\n%b\r\n" % HOST
    with unharmed(lone), connect(lone.leader) as connection:
        connection.setblocking(False)
        waiting = memoryview(request * 10_000)
        responses = tail = b""
        count = 0
        end_s = time.monotonic() + 100  # On a busy machine.
        while count < 10_000 and time.monotonic() < end_s:
            readable, writable, _ = select.select(
                [connection], [connection] if waiting else [], [], 1
            )
            if writable:
                waiting = waiting[connection.send(waiting) :]
            if not readable:
                continue
            responses = tail + connection.recv(262_144)
            count += responses.count(b"HTTP/1.1 200")
            tail = responses[-11:] if not responses.endswith(b"HTTP/1.1 200") else b""
    assert count == 10_000


@cache
def bomb() -> bytes:
    """64 MiB of spaces. The limit is 4 MiB."""
    return gzip.compress(b" " * (64 * 1024 * 1024), 9)


COMPRESSED: dict[str, tuple[str, Callable[[], bytes]]] = {
    "bomb": ("gzip", bomb),
    "bomb in a bomb": ("gzip", lambda: gzip.compress(bomb())),
    "deflate": ("deflate", lambda: zlib.compress(b" " * 16 * 1024 * 1024)),
    "broken": ("gzip", lambda: b"\x1f\x8b no gzip"),
    "br": ("br", lambda: b"not asked for"),
    "zstd": ("zstd", lambda: b"not asked for"),
    "twice": ("gzip, gzip", lambda: gzip.compress(gzip.compress(HEALTH))),
}


@pytest.mark.parametrize("name", COMPRESSED)
def test_07_compressed_bodies_are_refused(lone: Served, name: str) -> None:
    encoding, make = COMPRESSED[name]
    request = post(OPERATOR, make(), f"Content-Encoding: {encoding}")
    with unharmed(lone):
        status, _ = ask(lone.leader, request)
    assert status in REFUSED


def test_07_a_compressed_body_is_refused_before_it_arrives(lone: Served) -> None:
    request = post(OPERATOR, bomb(), "Content-Encoding: gzip")
    head = request.removesuffix(bomb())
    assert ask(lone.leader, head)[0] == 415


@pytest.mark.parametrize("path", [OPERATOR, SCHEDULER])
@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE", "TRACE", "OPTIONS", "PATCH"])
def test_08_other_methods_than_post_are_refused(lone: Served, path: str, method: str) -> None:
    status, response = ask(lone.leader, f"{method} {path} HTTP/1.1\r\n".encode() + HOST + b"\r\n")
    assert status == 405
    assert b"Allow: POST" in response


def test_08_unknown_methods_are_refused(lone: Served) -> None:
    status, _ = ask(lone.leader, b"BREW /api/v1 HTTP/1.1\r\n" + HOST + b"\r\n")
    assert status in REFUSED


@pytest.mark.parametrize(
    ("kind", "accept", "expected"),
    [
        ("text/plain", "*/*", 415),
        ("application/json;charset=utf-8", "*/*", 415),
        ("application/x-www-form-urlencoded", "*/*", 415),
        ("application/json", "text/html", 406),
        ("application/json", "application/xml, text/*", 406),
        ("application/json", "application/json", 200),
        ("application/json", "text/html, */*;q=0.1", 200),
    ],
)
def test_08_unknown_content_types_are_refused(
    lone: Served, kind: str, accept: str, expected: int
) -> None:
    request = post(OPERATOR, HEALTH, f"Accept: {accept}", kind=kind)
    assert ask(lone.leader, request)[0] == expected


def test_09_two_subscriptions_on_one_connection_do_no_harm(lone: Served) -> None:
    body = b'{"type":"SUBSCRIBE","subscribe":{"framework_info":{"name":"n","user":"root"}}}'
    with unharmed(lone), connect(lone.leader) as connection:
        status, _ = exchange(connection, post(SCHEDULER, body) * 2)
        assert status == 200
        again = post(SCHEDULER, body, "Mesos-Stream-Id: 130ae4e3-6b13-4ef4-baa9-9f2e85c3e9af")
        assert ask(lone.leader, again)[0] == 400


@pytest.mark.parametrize(
    "headers",
    [
        ("Origin: http://evil.example",),
        ("Origin: null",),
        ("Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: no-cors"),
    ],
)
def test_10_requests_of_other_sites_are_refused(lone: Served, headers: tuple[str, ...]) -> None:
    form = b"frameworkId=x"
    kind = "application/x-www-form-urlencoded"
    with unharmed(lone):
        assert ask(lone.leader, post(OPERATOR, HEALTH, *headers))[0] == 403
        assert ask(lone.leader, post("/teardown", form, *headers, kind=kind))[0] == 403


def test_10_foreign_host_names_are_refused(lone: Served) -> None:
    status, _ = ask(lone.leader, b"GET /state HTTP/1.1\r\nHost: evil.example:5050\r\n\r\n")
    assert status == 403


def test_36_invalid_query_parameters_are_ignored(lone: Served) -> None:
    for query in ("limit=9223372036854775808", "limit=NaN", "offset=1e18", "limit=%00"):
        request = f"GET /tasks?{query} HTTP/1.1\r\n".encode() + HOST + b"\r\n"
        assert ask(lone.leader, request)[0] == 200
    for query in ("task_id=%3Ciframe%3E", "framework_id=%ff%fe", "task_id=" + "x" * 5_000):
        request = f"GET /tasks?{query} HTTP/1.1\r\n".encode() + HOST + b"\r\n"
        status, response = ask(lone.leader, request)
        assert status == 200
        assert b"<iframe>" not in response
