"""`trimast backup` writes a complete file, or none and a reason."""

import hashlib
import json
from pathlib import Path

import pytest
from aiohttp import web
from google.protobuf.json_format import MessageToDict

from tests.harness.clients.command import invoke, trimast
from tests.harness.clients.fake_master import FakeMaster, run
from trimast.protos.trimast.v1 import cluster_pb2

HEAD = cluster_pb2.BackupHead(
    cluster_id="prod", master_id="m1", leading=True, index=9, agents=2, frameworks=1, tasks=3
)
DATA = [b"some", b"more"]


def replies(data: list[bytes], *, end: bool = True) -> list[cluster_pb2.BackupReply]:
    whole = b"".join(DATA)
    last = cluster_pb2.BackupEnd(size_bytes=len(whole), sha256=hashlib.sha256(whole).digest())
    return [
        cluster_pb2.BackupReply(head=HEAD),
        *(cluster_pb2.BackupReply(data=each) for each in data),
        *([cluster_pb2.BackupReply(end=last)] if end else []),
    ]


def serve(master: FakeMaster, parts: list[cluster_pb2.BackupReply]) -> None:
    lines = "".join(f"{json.dumps(MessageToDict(part))}\n" for part in parts)
    for path in ("/v1/backups", "/v1/backups/local"):
        master.api.responses[f"POST {path}"] = web.Response(body=lines.encode())


def names_in(directory: Path) -> list[str]:
    return [path.name for path in directory.iterdir()]


def test_the_file_has_the_data_that_the_leader_sent(tmp_path: Path) -> None:
    async def story() -> None:
        async with FakeMaster() as master:
            serve(master, replies(DATA))
            out = tmp_path / "b"
            done = await invoke("backup", "--out", str(out), "--master", master.http)
        assert done.code == 0, done.err
        assert "prod after entry 9 (current), by m1: 2 agents, 1 frameworks, 3 tasks" in done.err
        assert out.read_bytes() == b"somemore"
        assert out.stat().st_mode & 0o777 == 0o600

    run(story())
    assert names_in(tmp_path) == ["b"]


def test_a_damaged_or_incomplete_backup_is_deleted(tmp_path: Path) -> None:
    async def story() -> None:
        out = tmp_path / "b"
        async with FakeMaster() as master:
            for wrong, why in (
                (replies([b"some", b"m0re"]), "corrupted in transit"),
                (replies([b"some"]), "corrupted in transit"),
                (replies(DATA, end=False), "stopped before the backup was complete"),
                ([cluster_pb2.BackupReply()], "newer than this client"),
            ):
                serve(master, wrong)
                done = await invoke("backup", "--out", str(out), "--master", master.http)
                assert done.code == 1
                assert why in done.err
                assert names_in(tmp_path) == []

    run(story())


def test_a_write_error_names_the_file_that_the_user_gave(tmp_path: Path) -> None:
    async def story() -> None:
        out = tmp_path / "missing" / "b"
        async with FakeMaster() as master:
            serve(master, replies(DATA))
            done = await invoke("backup", "--out", str(out), "--master", master.http)
        assert done.code == 1
        assert f"{out}: No such file or directory" in done.err

    run(story())


def test_a_file_is_replaced_only_with_force(tmp_path: Path) -> None:
    async def story() -> None:
        out = tmp_path / "b"
        out.write_text("precious")
        async with FakeMaster() as master:
            serve(master, replies(DATA))
            refused = await invoke("backup", "--out", str(out), "--master", master.http)
            assert (refused.code, out.read_text()) == (2, "precious")
            flags = ("--force", "--any", "--master", master.http)
            assert (await invoke("backup", "--out", str(out), *flags)).code == 0
        assert out.read_bytes() == b"somemore"

    run(story())


def test_wrong_usage_and_missing_masters_have_their_own_exit_codes(tmp_path: Path) -> None:
    async def story() -> None:
        assert (await invoke("backup")).code == 2
        nowhere = ("--master", "127.0.0.1:1", "--timeout", "0.2")
        out = ("--out", str(tmp_path / "b"))
        assert (await invoke("backup", *out, *nowhere)).code == 3
        assert (await invoke("backup", *out, "--any", *nowhere)).code == 3
        both = await invoke("backup", *out, "--check", str(tmp_path))
        assert both.code == 2

    run(story())


@pytest.mark.long
def test_commands_for_data_directories_are_passed_on(tmp_path: Path) -> None:
    async def story() -> None:
        for command in ("inspect", "restore", "recover"):
            assert (await trimast(command, "--help")).out.startswith(f"Usage: trimast {command}")
        missing = await trimast("backup", "--check", str(tmp_path / "none"))
        assert missing.code == 1
        assert "No such file" in missing.err
        absent = str(tmp_path / "none")
        offline = await trimast("backup", "--data-dir", absent, "--out", absent)
        assert offline.code == 1
        assert "does not exist" in offline.err

    run(story())
