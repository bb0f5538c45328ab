import gc
import select
import socket
import ssl
import struct
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from trimast.net.client.short_http import ShortConnection

OK = b"HTTP/1.1 200 OK\r\n"
SIZED = OK + b"Content-Length: 2\r\n\r\nab"
CHUNKED = OK + b"Transfer-Encoding: Chunked\r\n\r\n1;x=y\r\na\r\n1\r\nb\r\n0\r\nSum: 1\r\n\r\n"


@contextmanager
def connected() -> Iterator[tuple[ShortConnection, socket.socket]]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with ShortConnection(address, None, "", 30) as client, listener.accept()[0] as server:
            yield client, server


def read_until_closed(response: bytes) -> bytes:
    with connected() as (client, server):
        server.sendall(response)
        server.shutdown(socket.SHUT_WR)
        return client.ask("GET", "/", timeout_s=30).body


def test_one_connection_reads_the_forms_that_proxies_send() -> None:
    bodies = {
        CHUNKED: b"ab",
        b"HTTP/1.1 100 Continue\r\n\r\n" + SIZED: b"ab",
        b"HTTP/1.1 204 No Content\r\n\r\n": b"",
        SIZED: b"ab",
    }
    with connected() as (client, server):
        for response, body in bodies.items():
            server.sendall(response)
            assert client.ask("GET", "/", timeout_s=30).body == body
            assert not client.is_closed()


@pytest.mark.parametrize("response", [SIZED, CHUNKED])
def test_a_response_that_is_truncated_anywhere_is_an_error(response: bytes) -> None:
    for length in range(len(response)):
        with pytest.raises(ConnectionError):
            read_until_closed(response[:length])


def test_only_an_error_may_be_delimited_by_the_end_of_the_connection() -> None:
    assert read_until_closed(b"HTTP/1.0 503 Unavailable\r\n\r\nno server") == b"no server"
    with pytest.raises(ValueError, match="may be truncated"):
        read_until_closed(OK + b"\r\nab")


def test_another_protocol_is_an_error() -> None:
    with pytest.raises(ValueError, match="not valid HTTP"):
        read_until_closed(b"220 ready\r\n\r\n")


def test_a_connection_that_the_server_is_about_to_close_is_not_reused() -> None:
    with connected() as (client, server):
        server.sendall(OK + b"Connection: Close\r\nContent-Length: 0\r\n\r\n")
        client.ask("GET", "/", timeout_s=30)
        assert client.is_closed()


def test_a_chunk_is_delivered_before_the_next_one_is_sent() -> None:
    with connected() as (client, server):
        client.send("GET", "/", timeout_s=30)
        server.sendall(OK + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
        client.receive_head()
        assert next(client.receive_body()) == b"a"


@pytest.mark.parametrize("read_bytes", range(1, 8))
def test_a_body_of_several_reads_leaves_the_connection_usable(
    monkeypatch: pytest.MonkeyPatch, read_bytes: int
) -> None:
    monkeypatch.setattr("trimast.net.client.short_http.READ_BYTES", read_bytes)
    with connected() as (client, server):
        for _ in range(2):
            server.sendall(OK + b"Content-Length: 10\r\n\r\n0123456789")
            assert client.ask("GET", "/", timeout_s=30).body == b"0123456789"
            assert not client.is_closed()


def test_a_server_that_dies_before_the_handshake_leaves_no_open_socket(
    monkeypatch: pytest.MonkeyPatch, recwarn: pytest.WarningsRecorder
) -> None:
    connect = socket.socket.connect

    def connect_and_reset(client: socket.socket, endpoint: tuple[str, int]) -> None:
        connect(client, endpoint)
        with listener.accept()[0] as server:
            server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        poller = select.poll()
        poller.register(client, select.POLLIN)
        poller.poll()

    monkeypatch.setattr(socket.socket, "connect", connect_and_reset)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with socket.create_server(("127.0.0.1", 0)) as listener, pytest.raises(ConnectionError):
        ShortConnection(f"127.0.0.1:{listener.getsockname()[1]}", context, "master", 30)
    gc.collect()
    assert not recwarn.list


def test_each_address_of_a_host_is_tried(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket() as closed, socket.create_server(("127.0.0.1", 0)) as listener:
        closed.bind(("127.0.0.1", 0))
        candidates = [
            (server.family, server.type, 0, "", server.getsockname())
            for server in (closed, listener)
        ]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_args, **_options: candidates)
        ShortConnection("master:5050", None, "", 30).close()
        candidates.pop()
        with pytest.raises(ConnectionRefusedError):
            ShortConnection("master:5050", None, "", 30)
