"""A single file is read completely or not at all, from current and from older agents."""

import os
from pathlib import Path

import pytest
from aiohttp import web

from tests.harness.agent.served_sandbox import ServedSandbox, reader_of
from trimast.output.errors import ReadError
from trimast.output.protocol import WHOLE, FileRange, as_plain_file
from trimast.output.tail import Tail

HEAD = b'{"number": 0, "attempt": 0, "fence": 7, '
FILE = HEAD + b'"path": "a", "size": 2, "field_of_a_later_release": 1}\nhi'
END = HEAD + b'"error": ""}\n'


@pytest.fixture
def sandbox(tmp_path: Path) -> ServedSandbox:
    return ServedSandbox(tmp_path)


def test_files_ranges_and_streams_are_read(sandbox: ServedSandbox) -> None:
    large = bytes(range(256)) * 10_000
    sandbox.write("a[*]", large)
    sandbox.write("stdout", b"\xff456", begin=3)
    with reader_of(sandbox.app) as reader:
        assert reader.read_part("a[*]", WHOLE)[1] == large
        assert reader.read_part(as_plain_file("stdout"), FileRange(1, 2))[1] == b"45"
        assert reader.read_part("stdout", FileRange(5, 9))[1] == b"56"
        assert reader.list_directory("", limit=1).omitted == 1
        tail = Tail(reader, "stdout")
        assert tail.read() == b"\xff456"
        assert tail.missed_bytes == 3


def test_only_regular_files_in_the_sandbox_are_read(sandbox: ServedSandbox) -> None:
    (sandbox.path.parent / "outside").touch()
    (sandbox.path / "link").symlink_to("../outside")
    os.mkfifo(sandbox.path / "fifo")
    with reader_of(sandbox.app) as reader:
        for path, status in {"link": 403, "../outside": 403, "fifo": 400, "none": 404}.items():
            with pytest.raises(ReadError) as raised:
                reader.read_part(path, WHOLE)
            assert raised.value.status == status


def responding(body: bytes, peers: set[object]) -> web.Application:
    async def respond(request: web.Request) -> web.StreamResponse:
        peers.add(request.get_extra_info("peername"))
        response = web.StreamResponse()
        await response.prepare(request)
        for begin in range(0, len(body), 7):
            await response.write(body[begin : begin + 7])
        return response

    app = web.Application()
    app.router.add_get("/sandbox/f/t/files", respond)
    return app


def test_chunked_responses_share_a_connection() -> None:
    peers = set[object]()
    with reader_of(responding(FILE + END, peers)) as reader:
        for _ in range(2):
            assert reader.read_part("a", WHOLE)[1] == b"hi"
    assert len(peers) == 1


@pytest.mark.parametrize(
    "body", [b"", b"[]\n", FILE[:9], FILE[:-1], FILE, FILE + HEAD + b'"error": "bad"}\n']
)
def test_the_last_chunk_needs_a_good_end_mark(body: bytes) -> None:
    received = list[bytes]()
    with reader_of(responding(body, set())) as reader, pytest.raises(ReadError):
        reader.read_file("a", lambda _entry, chunks: received.extend(chunks))
    assert b"".join(received) != b"hi"
