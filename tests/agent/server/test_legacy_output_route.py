"""Clients of release 1.0 get parts of the output of known tasks, and nothing else."""

import asyncio
import os
import stat
import threading
from pathlib import Path

import pytest
from aiohttp import web

from tests.harness.agent.http_routes import showing
from tests.harness.agent.one_agent import AGENT, KEY
from trimast.agent.sandbox.output_routes import OutputRoutes
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.compat.output_route import (
    OUTPUT_BYTES_MAX,
    SIZE_HEADER,
    add_legacy_output_route,
)
from trimast.model.ids import TaskKey


@pytest.fixture
def boxes(tmp_path: Path) -> Sandboxes:
    boxes = Sandboxes(tmp_path / "slaves")
    path = boxes.create(AGENT, KEY, 7)
    (path / "stdout").write_bytes(b"0123456789")
    (path / "secret").write_bytes(b"secret")
    (tmp_path / "slaves" / "secret").write_bytes(b"secret")
    return boxes


def get(boxes: Sandboxes, path: str) -> tuple[int, bytes, str | None]:
    def mount(app: web.Application) -> None:
        OutputRoutes(boxes, threading.Lock()).mount(app)
        add_legacy_output_route(app, boxes, threading.Lock())

    async def main() -> tuple[int, bytes, str | None]:
        async with (
            showing(mount) as get,
            get(path) as response,
        ):
            return response.status, await response.read(), response.headers.get(SIZE_HEADER)

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("query", "data"),
    [
        ("", b"0123456789"),
        ("?offset=3", b"3456789"),
        ("?offset=3&length=2", b"34"),
        ("?offset=8&length=100", b"89"),
        ("?offset=10", b""),
        ("?offset=9223372036853727231", b""),
        ("?length=0", b""),
    ],
)
def test_the_requested_part_is_returned(boxes: Sandboxes, query: str, data: bytes) -> None:
    assert get(boxes, f"/sandbox/f/t/stdout{query}") == (200, data, "10")


def test_rotated_files_are_available(boxes: Sandboxes) -> None:
    box = boxes.find(KEY)
    assert box is not None
    (box / "stdout.rotated.1").write_bytes(b"older")
    assert get(boxes, "/sandbox/f/t/stdout.rotated.1?offset=1") == (200, b"lder", "5")
    assert get(boxes, "/sandbox/f/t/stdout.rotated.2")[0] == 404


def test_each_launch_of_a_task_has_its_own_output(boxes: Sandboxes) -> None:
    (boxes.create(AGENT, KEY, 9) / "stdout").write_bytes(b"again")
    assert get(boxes, "/sandbox/f/t/stdout")[1] == b"again"
    assert get(boxes, "/sandbox/f/t/stdout?fence=7")[1] == b"0123456789"
    assert get(boxes, "/sandbox/f/t/stdout?fence=8")[0] == 404
    assert get(boxes, "/sandbox/f/t")[1] == b'{"fences": [9, 7]}'
    assert get(boxes, "/sandbox/f/u")[1] == b'{"fences": []}'


@pytest.mark.parametrize(
    ("query", "name"),
    [
        ("offset=-1", "offset"),
        ("offset=9223372036854775808", "offset"),
        ("offset=99999999999999999999999", "offset"),
        ("offset=x", "offset"),
        ("offset=", "offset"),
        ("offset=1.5", "offset"),
        ("offset=%D9%A3", "offset"),
        ("length=-1", "length"),
        ("fence=x", "fence"),
        (f"length={OUTPUT_BYTES_MAX + 1}", "length"),
        ("length=1e3", "length"),
    ],
)
def test_an_invalid_parameter_is_named(boxes: Sandboxes, query: str, name: str) -> None:
    status, body, _ = get(boxes, f"/sandbox/f/t/stdout?{query}")
    assert status == 400
    assert f"{name} must be a whole number".encode() in body


@pytest.mark.parametrize(
    "path",
    [
        "/sandbox/f/t/secret",
        "/sandbox/f/t/stdout/",
        "/sandbox/f/t/../secret",
        "/sandbox/f/t/..%2fsecret",
        "/sandbox/f/..%2f..%2fsecret/stdout",
        "/sandbox/f/t/stderr",
        "/sandbox/f/u/stdout",
        "/sandbox/g/t/stdout",
        "/sandbox/%2e%2e/t/stdout",
        "/sandbox/f/t%00/stdout",
        "/sandbox//t/stdout",
        "/sandbox/f/t/stdout%00",
    ],
)
def test_other_files_are_not_served(boxes: Sandboxes, path: str) -> None:
    status, body, _ = get(boxes, path)
    assert status == 404
    assert b"secret" not in body.replace(b"f/t/secret", b"")


@pytest.mark.parametrize("what", ["link", "fifo", "directory"])
def test_links_of_a_task_are_not_followed(boxes: Sandboxes, what: str) -> None:
    box = boxes.find(KEY)
    assert box is not None
    (box / "stdout").unlink()
    if what == "link":
        (box / "stdout").symlink_to("/etc/passwd")
    elif what == "fifo":
        os.mkfifo(box / "stdout")
    else:
        (box / "stdout").mkdir()
    status, body, _ = get(boxes, "/sandbox/f/t/stdout")
    assert (status, b"root" in body) == (404, False)


def test_devices_are_not_read(boxes: Sandboxes) -> None:
    box = boxes.find(KEY)
    assert box is not None
    (box / "stdout").unlink()
    try:
        os.mknod(box / "stdout", stat.S_IFCHR | 0o600, os.makedev(1, 5))
    except PermissionError:
        pytest.skip("only root can make a device")
    status, body, _ = get(boxes, "/sandbox/f/t/stdout")
    assert (status, b"\0" in body) == (404, False)


def test_a_huge_sparse_file_is_read_in_parts(boxes: Sandboxes) -> None:
    box = boxes.find(KEY)
    assert box is not None
    os.truncate(box / "stdout", 2**40)
    status, body, size = get(boxes, "/sandbox/f/t/stdout?offset=1000000000000")
    assert (status, len(body), size) == (200, OUTPUT_BYTES_MAX, str(2**40))


def test_tasks_of_an_executor_have_its_output(tmp_path: Path) -> None:
    def host_of(key: TaskKey, _fence: int | None) -> tuple[TaskKey, int] | None:
        return (KEY, 7) if key.task_id == "served" else None

    boxes = Sandboxes(tmp_path / "slaves", host_of=host_of)
    (boxes.create(AGENT, KEY, 7) / "stderr").write_bytes(b"not found")
    assert get(boxes, "/sandbox/f/served/stderr?fence=12")[:2] == (200, b"not found")
    assert get(boxes, "/sandbox/f/other/stderr")[0] == 404
