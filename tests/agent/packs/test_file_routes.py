"""The files API responds as Mesos does, and never leaves a sandbox."""

import asyncio
import json
import os
import stat
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from tests.harness.agent.http_routes import showing
from tests.harness.agent.one_agent import AGENT, KEY
from tests.harness.agent.packs import create_reader
from tests.harness.other_user import own_name
from trimast.agent.packs.file_routes import FilesApi
from trimast.agent.packs.files import PathLookup
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord

BOX = "/frameworks/f/executors/t/latest"


@pytest.fixture
def box(tmp_path: Path) -> Path:
    boxes = Sandboxes(tmp_path / "slaves")
    path = boxes.create(AGENT, KEY, 7)
    (path / "stdout").write_bytes(b"0123456789")
    (path / "sub").mkdir()
    (tmp_path / "secret").write_bytes(b"secret")
    return path


class Response:
    def __init__(self, status: int, body: bytes, headers: Any) -> None:
        self.status = status
        self.body = body
        self.headers = headers

    @property
    def document(self) -> Any:
        return json.loads(self.body)


def get(box: Path, what: str, **query: str | int) -> Response:
    work_dir = box.parents[7]
    boxes = Sandboxes(work_dir / "slaves")
    boxes._register(SandboxRecord(KEY, int(box.name), box, ""))
    api = FilesApi(PathLookup(create_reader(boxes), work_dir))
    text = "&".join(f"{name}={quote(str(value), safe='')}" for name, value in query.items())

    async def main() -> Response:
        async with showing(api.mount) as get, get(f"{what}?{text}") as response:
            return Response(response.status, await response.read(), response.headers)

    return asyncio.run(main())


def test_a_listing_can_be_limited(box: Path) -> None:
    response = get(box, "/files/browse", path=BOX, limit=1)
    assert [entry["path"] for entry in response.document] == [f"{BOX}/stdout"]
    assert response.headers["Trimast-Entries-Left-Off"] == "1"
    assert get(box, "/files/browse", path=BOX, limit="x").status == 400


def test_a_file_has_no_entries(box: Path) -> None:
    assert get(box, "/files/browse", path=f"{BOX}/stdout").document == []


def test_the_files_of_a_launch_are_chosen_by_its_fence(box: Path) -> None:
    fence = int(box.name)
    assert get(box, "/files/read", path=f"{BOX}/stdout", fence=fence).status == 200
    assert get(box, "/files/read", path=f"{BOX}/stdout", fence=fence + 1).status == 404
    assert get(box, "/files/read", path=f"{BOX}/stdout", fence="x").status == 400


@pytest.mark.parametrize("what", ["/files/browse", "/files/browse.json", "/slave(1)/files/browse"])
def test_a_directory_is_listed(box: Path, what: str) -> None:
    (box / "link").symlink_to("/etc")
    response = get(box, what, path=BOX)
    entries = {entry["path"]: entry for entry in response.document}
    assert list(entries) == [f"{BOX}/link", f"{BOX}/stdout", f"{BOX}/sub"]
    stdout = entries[f"{BOX}/stdout"]
    assert set(stdout) == {"path", "nlink", "size", "mtime", "mode", "uid", "gid"}
    assert (stdout["size"], stdout["nlink"], stdout["mode"]) == (10, 1, "-rw-r--r--")
    assert stdout["uid"] == own_name()
    assert entries[f"{BOX}/link"]["mode"] == "lrwxrwxrwx"


@pytest.mark.parametrize(
    ("query", "offset", "data"),
    [
        ({}, 10, ""),
        ({"offset": -1}, 10, ""),
        ({"offset": 0}, 0, "0123456789"),
        ({"offset": 3, "length": 2}, 3, "34"),
        ({"offset": 3, "length": -1}, 3, "3456789"),
        ({"offset": 10}, 10, ""),
        ({"offset": 99, "length": 5}, 10, ""),
        ({"offset": 8, "length": 10**17}, 8, "89"),
    ],
)
def test_a_part_of_a_file_is_read(box: Path, query: dict[str, int], offset: int, data: str) -> None:
    response = get(box, "/files/read", path=f"{BOX}/stdout", **query)
    assert response.document == {"offset": offset, "data": data}


def test_at_most_64_kib_are_read(box: Path) -> None:
    os.truncate(box / "stdout", 2**40)
    response = get(box, "/files/read", path=f"{BOX}/stdout", offset=5, length=10**9)
    assert len(response.document["data"]) == 65_536


def test_binary_data_is_read_as_text(box: Path) -> None:
    (box / "stdout").write_bytes(b"a\xff\0b")
    response = get(box, "/files/read", path=f"{BOX}/stdout", offset=0)
    assert response.document["data"] == "a�\0b"


def test_responses_are_available_as_jsonp(box: Path) -> None:
    response = get(box, "/files/read", path=f"{BOX}/stdout", jsonp="angular.callbacks._0")
    assert response.body == b'angular.callbacks._0({"offset":10,"data":""});'
    assert response.headers["Content-Type"].startswith("text/javascript")
    assert get(box, "/files/read", path=f"{BOX}/stdout", jsonp="alert(1);x").status == 400


def test_a_whole_file_is_downloaded(box: Path) -> None:
    data = os.urandom(700_000)
    (box / "sub/ä\n").write_bytes(data)
    response = get(box, "/files/download", path=f"{BOX}/sub/ä\n")
    assert response.body == data
    assert response.headers["Content-Disposition"] == "attachment; filename*=UTF-8''%C3%A4%0A"
    assert response.headers["X-Content-Type-Options"] == "nosniff"


@pytest.mark.parametrize(
    ("what", "query", "status"),
    [
        ("/files/browse", {}, 400),
        ("/files/read", {"path": ""}, 400),
        ("/files/read", {"path": f"{BOX}/stdout", "offset": "x"}, 400),
        ("/files/read", {"path": f"{BOX}/stdout", "offset": -2}, 400),
        ("/files/read", {"path": f"{BOX}/stdout", "offset": 2**63}, 400),
        ("/files/read", {"path": f"{BOX}/stdout", "offset": 0, "length": "NaN"}, 400),
        ("/files/read", {"path": BOX}, 400),
        ("/files/download", {"path": f"{BOX}/sub"}, 400),
        ("/files/browse", {"path": f"{BOX}/stdout/"}, 404),
        ("/files/read", {"path": f"{BOX}/missing"}, 404),
        ("/files/read", {"path": f"{BOX}/{'x' * 300}"}, 404),
        ("/files/read", {"path": "/etc/passwd"}, 404),
        ("/files/read", {"path": f"{BOX}/../7/stdout"}, 403),
        ("/files/read", {"path": f"{BOX}/..%2f..%2fsecret"}, 404),
        ("/files/read", {"path": f"{BOX}/..\\secret"}, 404),
    ],
)
def test_invalid_requests_are_refused(
    box: Path, what: str, query: dict[str, str | int], status: int
) -> None:
    response = get(box, what, **query)
    assert response.status == status
    assert response.document["error"]


@pytest.mark.parametrize(
    ("make", "status"),
    [
        (lambda path: path.symlink_to("/etc/passwd"), 403),
        (lambda path: path.symlink_to("stdout"), 403),
        (lambda path: path.symlink_to("../../../../../../../../secret"), 403),
        (lambda path: os.mkfifo(path), 400),
        (lambda path: os.mknod(path, stat.S_IFCHR | 0o600, os.makedev(1, 5)), 400),
    ],
)
@pytest.mark.parametrize("what", ["/files/read", "/files/download"])
def test_special_files_are_refused(box: Path, make: Any, status: int, what: str) -> None:
    try:
        make(box / "trap")
    except PermissionError:
        pytest.skip("only root can make a device")
    response = get(box, what, path=f"{BOX}/trap", offset=0)
    assert response.status == status


def test_a_link_to_a_directory_is_refused(box: Path) -> None:
    (box / "out").symlink_to("/etc")
    assert get(box, "/files/browse", path=f"{BOX}/out").status in {403, 404}
    assert get(box, "/files/read", path=f"{BOX}/out/passwd").status in {403, 404}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_hard_link_to_another_users_file_is_refused(box: Path) -> None:
    os.link(box.parents[7] / "secret", box / "hard")
    assert get(box, "/files/read", path=f"{BOX}/hard", offset=0).status == 200
    os.chown(box, 1, 1)
    assert get(box, "/files/read", path=f"{BOX}/hard", offset=0).status == 403
