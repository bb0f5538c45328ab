"""No reader takes a result for lost while the cache of a mount may hide it."""

import asyncio
import logging
import os
import subprocess
import threading
from pathlib import Path

import pytest

from tests.harness.agent.packs import download_input
from tests.harness.clients.job_output import JOB, finish_stored, get, run
from tests.harness.clients.served_cluster import ServedCluster
from tests.harness.conditions import eventually
from tests.harness.programs.store_servers import rclone_mount
from trimast.agent.results.store_probe import StoreProbe
from trimast.agent.results.transfer import Transfer
from trimast.agent.sandbox.fetcher.job_inputs import download_object
from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.agent.sandbox.fetcher.transfer import CheckedWriter, StopFlag
from trimast.jobs import ResultsMissing
from trimast.jobs.locations import locate
from trimast.jobs.outputs import reader_for
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.output.tail import Tail
from trimast.process.mounts import Mount
from trimast.stores.errors import StoreError

VARIABLE = "TRIMAST_STORE_CACHE_TIME"
PREFIX = "ann/job.5.1700000000000"


def pretend_mount(monkeypatch: pytest.MonkeyPatch, kind: str, *options: str) -> None:
    mounts = [Mount(1, "/", kind, list(options))]
    monkeypatch.setattr("trimast.process.mounts.read_mounts", lambda: mounts)


@pytest.fixture
def stored(served: ServedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of a job with two instances, which appears to be on an rclone mount."""
    pretend_mount(monkeypatch, "fuse.rclone")
    (tmp_path / "store").mkdir()
    served.core.submit(count=2, results=f"file://{tmp_path}/store")
    finish_stored(served, "job.0.0")
    finish_stored(served, "job.1.0")
    return tmp_path / "store" / served.core.job().store_prefix


def hide_until_a_reader_waits(monkeypatch: pytest.MonkeyPatch, path: Path) -> None:
    hidden = path.rename(path.with_name(".hidden"))
    monkeypatch.setattr(logging.getLogger("trimast"), "warning", lambda *_: hidden.replace(path))


def download(wanted: JobInput, sandbox: Path) -> bool:
    download_input(wanted, sandbox)
    return True


@pytest.mark.parametrize("path", ["", "0", "0/0.manifest.json", "0/0/stdout"])
def test_a_command_waits_for_a_hidden_result(
    served: ServedCluster, stored: Path, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    hide_until_a_reader_waits(monkeypatch, stored / path)
    assert run("logs", "job").stdout == "job.0.0\njob.1.0\n"
    hide_until_a_reader_waits(monkeypatch, stored / path)
    assert "has lost no results" in run("retry", "job", "--lost").stderr
    hide_until_a_reader_waits(monkeypatch, stored / path)
    found = locate(served.client, "job", 0)
    assert Tail(reader_for(found.job, found.locations[0]), "stdout").read() == b"job.0.0\n"


def test_a_reader_waits_for_a_file_whose_size_was_cached_during_its_upload(
    stored: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide_until_a_reader_waits(monkeypatch, stored / "1/0/a")
    (stored / "1/0/a").write_text("job")
    assert JOB.files("a") == {0: b"job.0.0", 1: b"job.1.0"}


def test_an_instance_waits_for_a_hidden_input(
    served: ServedCluster, stored: Path, tmp_path: Path
) -> None:
    served.core.submit(name="sum", input_from=["job"])
    [wanted] = served.core.started[-1].inputs
    hidden = (stored / "1").rename(tmp_path / "hidden")
    with pytest.raises(Unavailable, match="not visible here yet"):
        download(wanted, tmp_path)
    with (tmp_path / "copy").open("wb") as copy:
        writer = CheckedWriter(copy.fileno(), bytes_max=100, checksum=None)
        with pytest.raises(Unavailable, match="not visible here yet"):
            download_object(wanted.store, f"{wanted.prefix}/1/0/a", writer, StopFlag())
    hidden.rename(stored / "1")
    download(wanted, tmp_path)
    assert (tmp_path / "inputs/job/1/a").read_text() == "job.1.0"


def test_every_reader_reports_a_loss_that_outlasts_the_cache(
    served: ServedCluster, stored: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    route = "/v1/jobs/job/instances/1/file"
    served.core.submit(name="sum", input_from=["job"])
    [wanted] = served.core.started[-1].inputs
    (stored / "1/0.manifest.json").unlink()
    assert "not visible here yet" in str(get(served, route))
    monkeypatch.setenv(VARIABLE, "soon")
    assert f"{VARIABLE}: 'soon' is not a valid duration" in run("logs", "job").stderr
    monkeypatch.setenv(VARIABLE, "300ms")
    with pytest.raises(ResultsMissing, match=r"instance 1: .* is missing.*\n.*retry --lost"):
        JOB.outputs()
    assert "retry --lost" in str(get(served, route))
    with pytest.raises(FetchFailed, match=r"is missing .* retry --lost"):
        download(wanted, tmp_path)
    assert "has lost instance 1" in run("retry", "job", "--lost").stderr


@pytest.mark.parametrize(
    ("kind", "option", "limit"),
    [("fuse.rclone", "rw", "6m"), ("nfs4", "rw", "70s"), ("nfs", "acdirmax=600", "610s")],
)
def test_an_instance_waits_for_a_new_store_for_as_long_as_its_mount_caches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, option: str, limit: str
) -> None:
    async def probe() -> None:
        plan = ResultPlan((), f"file://{tmp_path}/new", f"{PREFIX}/0/0")
        await StoreProbe((), find_login=lambda _user: "").check(plan, os.geteuid())

    pretend_mount(monkeypatch, kind, option)
    with pytest.raises(StoreError, match=f"for up to {limit}") as raised:
        asyncio.run(probe())
    assert not raised.value.is_permanent


def test_a_longer_cache_time_is_taken_from_the_arguments_of_rclone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretend_mount(monkeypatch, "fuse.rclone", f"user_id={os.geteuid()}")
    program = tmp_path / "rclone"
    program.symlink_to("/bin/sh")
    command = [str(program), "-c", "echo; read line", "mount", "/", "--dir-cache-time", "1h"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        with pytest.raises(Unavailable, match="for up to 61m"):
            download(JobInput("job", f"file://{tmp_path}", PREFIX, attempts=(0,)), tmp_path)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "options", [(), ("--vfs-cache-mode=writes", "--dir-cache-time=10s")], ids=["default", "writes"]
)
def test_an_input_arrives_through_separate_rclone_mounts(
    tmp_path: Path, options: tuple[str, ...]
) -> None:
    remote = tmp_path / "remote"
    (remote / "ann/earlier.1.1700000000000").mkdir(parents=True)
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()
    (sandbox / "stdout").write_text("42")
    (sandbox / "stderr").touch()
    with (
        rclone_mount(remote, tmp_path / "writer", *options) as writer,
        rclone_mount(remote, tmp_path / "reader", *options) as reader,
    ):
        assert not (reader / PREFIX).exists()  # The reader caches this listing.
        plan = ResultPlan((), f"file://{writer}", f"{PREFIX}/0/0")
        Transfer(plan, sandbox, (), threading.Lock()).run()
        wanted = JobInput("job", f"file://{reader}", PREFIX, attempts=(0,))
        with pytest.raises(Unavailable, match="not visible here yet"):
            download(wanted, tmp_path)
        assert eventually(
            lambda: download(wanted, tmp_path), 400, every_s=1, retry_on=(Unavailable,)
        )
    assert (tmp_path / "inputs/job/0/stdout").read_text() == "42"
