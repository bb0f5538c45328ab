import asyncio
import hashlib
import os
import socket
import ssl
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.harness.agent.fetcher_rig import Rig, fetching
from tests.harness.agent.hostile_archives import a_file, tar
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.auth.authority import Authority
from trimast.jobs.bundle import select_files
from trimast.jobs.request import parse_job
from trimast.jobs.upload_archives import divide, prepare_archive
from trimast.model.command import Uri
from trimast.model.identity import MEMBER_HOST, Identity, IdentityKind


def tell(root: Path, story: Callable[[Rig], Awaitable[None]], **rules: Any) -> None:
    async def main() -> None:
        async with asyncio.timeout(30), fetching(root, **rules) as rig:
            await story(rig)

    asyncio.run(main())


async def why(rig: Rig, *uris: Uri) -> str:
    with pytest.raises(FetchFailed) as failed:
        await rig.fetch(*uris)
    return str(failed.value)


def test_uris_are_fetched_with_their_options(tmp_path: Path) -> None:
    data = os.urandom(2_500_000)
    (tmp_path / "local").write_bytes(b"local")

    async def story(rig: Rig) -> None:
        server = rig.server
        server.pages = {"/a?b=c": data, "/run": b"#!", "/x.tar": tar(a_file("in/it", b"it"))}
        server.moved = {"/old": "/new", "/new": f"http://{server.address}/a?b=c"}
        digest = hashlib.sha256(data).hexdigest()
        await rig.fetch(
            server.uri(f"/old#sha256={digest}"),
            server.uri("/run", executable=True, output_file="bin/run"),
            server.uri("/x.tar"),
            server.uri("/x.tar", extract=False, output_file="whole"),
            Uri(f"file://{tmp_path}/local"),
        )
        assert (rig.box / "old").read_bytes() == data
        assert (rig.box / "bin/run").stat().st_mode & 0o777 == 0o755
        assert (rig.box / "in/it").read_bytes() == b"it"
        assert (rig.box / "whole").read_bytes() == (rig.box / "x.tar").read_bytes()
        assert (rig.box / "local").stat().st_mode & 0o777 == 0o644
        assert rig.count("fetches_total", result="fetched") == 1
        assert rig.count("fetches_under_way") == 0

    tell(tmp_path, story, file_roots=(tmp_path,))


def test_the_error_says_why_a_uri_cannot_be_fetched(tmp_path: Path) -> None:
    (tmp_path / "secret").write_bytes(b"secret")
    (tmp_path / "root").mkdir()
    (tmp_path / "root/link").symlink_to(tmp_path / "secret")
    (tmp_path / "root-2").mkdir()
    (tmp_path / "root-2/x").write_text("x")
    os.mkfifo(tmp_path / "root/fifo")

    async def story(rig: Rig) -> None:
        server = rig.server
        server.pages = {"/big": bytes(3_000_001), "/chunked": bytes(3_000_001), "/x": b"x"}
        server.pages["/bad.tar"] = b"no tar"
        server.moved = {
            "/meta": "http://169.254.169.254/latest",
            "/file": "file:///etc/passwd",
            "/loop": "/loop",
        }
        for uri, reason in (
            (server.uri("/missing"), "returned HTTP 404 Not Found"),
            (server.uri("/big"), "larger than the limit of 3000000 bytes"),
            (server.uri("/chunked"), "larger than the limit of 3000000 bytes"),
            (server.uri("/meta"), "169.254.169.254 is a link-local address"),
            (server.uri("/file"), "redirected to 'file:///etc/passwd', which is not http"),
            (server.uri("/loop"), "redirected more than 10 times"),
            (server.uri(f"/x#sha256={'0' * 64}"), f"instead of {'0' * 64}"),
            (server.uri("/bad.tar"), "cannot be unpacked as tar"),
            (Uri("http://127.0.0.1:1/x"), "Cannot connect to host"),
            (Uri("http://no-such-host.invalid/x"), "no-such-host.invalid"),
            (Uri("http://[fe80::1]/x"), "link-local"),
            (Uri(f"{tmp_path}/secret"), f"--fetcher-file-roots: {tmp_path}/root"),
            (Uri(f"{tmp_path}/root/../secret"), "symlinks are not followed"),
            (Uri(f"file://{tmp_path}/root/%2e%2e/secret"), "symlinks are not followed"),
            (Uri(f"{tmp_path}/root/link"), "symlinks are not followed"),
            (Uri(f"{tmp_path}/root/fifo"), "not a regular file"),
            (Uri(f"{tmp_path}/root-2/x"), "--fetcher-file-roots"),
            (Uri(f"{tmp_path}/root", output_file="x"), "not a regular file"),
        ):
            text = await why(rig, uri)
            assert reason in text
            assert text.startswith("cannot fetch '")
        assert rig.count("fetches_total", result="failed") == 18

    tell(tmp_path, story, file_roots=(tmp_path / "root",))


def test_by_default_tasks_cannot_fetch_from_the_agents_machine(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        assert "--fetcher-file-roots: none" in await why(rig, Uri("/etc/shadow"))
        text = await why(rig, Uri("http://[::1]:5050/x"), rig.server.uri("/x"))
        assert "--fetcher-allow-loopback" in text
        assert "--fetcher-allow-loopback" in await why(rig, rig.server.uri("/x"))
        assert rig.server.asked == []

    tell(tmp_path, story, allow_loopback=False)


def test_a_stalled_server_times_out(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        assert "sent nothing for 50 ms" in await why(rig, rig.server.uri("/slow"))

    tell(tmp_path, story, stall_ms=50)


def test_all_uris_together_have_a_time_limit(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        assert "longer than 50 ms" in await why(rig, rig.server.uri("/slow"))

    tell(tmp_path, story, timeout_ms=50)


def test_an_incomplete_download_fails(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhalf")
            writer.close()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        assert "payload is not completed" in await why(rig, Uri(f"http://127.0.0.1:{port}/x"))
        server.close()

    tell(tmp_path, story)


def test_a_cancelled_fetch_stops_at_once(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        fetch = asyncio.create_task(rig.fetch(rig.server.uri("/slow")))
        await rig.server.is_waiting.wait()
        fetch.cancel()
        with pytest.raises(asyncio.CancelledError):
            await fetch
        assert rig.count("fetches_total", result="given_up") == 1

    tell(tmp_path, story)


def test_the_number_of_parallel_fetches_is_limited(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        rig.server.pages = {"/x": b"x"}
        slow = asyncio.create_task(rig.fetch(rig.server.uri("/slow")))
        await rig.server.is_waiting.wait()
        after = asyncio.create_task(rig.fetch(rig.server.uri("/x")))
        await asyncio.sleep(0)
        assert rig.count("fetches_under_way") == 2
        assert rig.server.asked == ["/slow"]
        rig.server.gate.set()
        await asyncio.gather(slow, after)
        assert rig.server.asked == ["/slow", "/x"]

    tell(tmp_path, story, parallel_max=1)


def test_a_task_gets_its_own_copy_of_a_cached_file(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        rig.server.pages = {"/x": b"x", "/a.tar": tar(a_file("in", b"in"))}
        for name in ("one", "two"):
            await rig.fetch(rig.server.uri("/x", cache=True, output_file=name))
            (rig.box / name).write_text("changed")
        await rig.fetch(rig.server.uri("/x", cache=True), rig.server.uri("/a.tar", cache=True))
        assert (rig.box / "x").read_text() == "x"
        assert (rig.box / "in").read_text() == "in"
        assert not (rig.box / "a.tar").exists()
        assert rig.server.asked == ["/x", "/a.tar"]

    tell(tmp_path, story)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_all_fetched_files_belong_to_the_tasks_user(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        rig.server.pages = {"/x": b"x", "/a.tar": tar(a_file("d/in", b"in"))}
        uris = (rig.server.uri("/x", output_file="s/x"), rig.server.uri("/a.tar"))
        await rig.fetcher.fetch(uris, rig.box, (1, 2))
        owners = {(p.stat().st_uid, p.stat().st_gid) for p in rig.box.rglob("*")}
        assert owners == {(1, 2)}

    tell(tmp_path, story)


def test_files_of_jobs_come_from_the_masters(tmp_path: Path) -> None:
    async def story(rig: Rig) -> None:
        archive = tar(a_file("run.py", b"run"))
        sha256 = hashlib.sha256(archive).hexdigest()
        uri = Uri(f"trimast:#sha256={sha256}", output_file="files.tar", cache=True)
        with pytest.raises(FetchFailed, match="no master has it; submit the job again"):
            await rig.fetch(uri)
        rig.content[sha256] = archive
        await rig.fetch(uri)
        assert (rig.box / "run.py").read_text() == "run"
        with pytest.raises(FetchFailed, match="no master has it"):  # Nor does the cache serve it.
            await rig.fetch(uri.uploaded_by("mallory"))
        rig.server.pages["/a.tar"] = archive
        with pytest.raises(FetchFailed, match="is in both `files` and `uris`"):
            await rig.fetch(rig.server.uri("/a.tar"), uri)

    tell(tmp_path, story)


def test_uploaded_files_keep_their_modes_and_times(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.jobs.upload_archives.ARCHIVE_BYTES", 1)
    source = tmp_path / "source"
    source.mkdir()
    for number, mode in enumerate((0o444, 0o775, 0o600)):
        (source / str(number)).touch()
        (source / str(number)).chmod(mode)
        os.utime(source / str(number), (0, 1000 + number / 4))
    os.utime(source, (0, 77))

    def describe(directory: Path) -> list[tuple[int, float]]:
        paths = [directory, *sorted(directory.iterdir())]
        return [(path.stat().st_mode, path.stat().st_mtime) for path in paths]

    async def story(rig: Rig) -> None:
        for entries in divide(select_files(parse_job({"files": str(source)}), None).entries):
            upload = prepare_archive(entries, lambda _: None, may_recall=False).upload
            rig.content[upload.sha256] = b"".join(upload.read())
            await rig.fetch(Uri(upload.uri, output_file="a.tar", cache=True))
        assert describe(rig.box / "source") == describe(source)

    tell(tmp_path, story)


@pytest.mark.parametrize("is_known", [True, False])
def test_servers_are_verified_with_the_authorities_of_the_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_known: bool
) -> None:
    tls = a_server_context(tmp_path)
    if is_known:
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority"))
    local = partial(socket.getaddrinfo, "127.0.0.1")
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *more, **how: local(*more, **how))

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nit")
        writer.close()

    async def story(rig: Rig) -> None:
        async with await asyncio.start_server(respond, "127.0.0.1", 0, ssl=tls) as server:
            uri = Uri(f"https://{MEMBER_HOST}:{server.sockets[0].getsockname()[1]}/file")
            if is_known:
                await rig.fetch(uri)
                assert (rig.box / "file").read_bytes() == b"it"
            else:
                assert "certificate verify failed" in await why(rig, uri)

    tell(tmp_path, story)


def a_server_context(directory: Path) -> ssl.SSLContext:
    """Its authority is in the file `authority`."""
    now = datetime.now(UTC)
    authority = Authority.create("c", now=now, days=1)
    issued = authority.issue(Identity("c", IdentityKind.AGENT, "a"), now=now, days=1)
    (directory / "authority").write_bytes(authority.certificate_pem)
    (directory / "both").write_bytes(issued.certificate_pem + issued.key_pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "both")
    return context
