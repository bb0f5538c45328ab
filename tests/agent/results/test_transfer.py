"""An agent stores exactly the results, and only where the job may write."""

import asyncio
import errno
import os
import shutil
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from tests.harness.agent.one_agent import AGENT, KEY
from trimast.agent.core.effects import UploadResults
from trimast.agent.core.events import UploadEnded
from trimast.agent.results import directory, uploader
from trimast.agent.results.transfer import (
    SMALL_BYTES_MAX,
    SMALL_ENTRIES_MAX,
    Transfer,
    find_missing,
    store_batch,
)
from trimast.agent.results.uploader import THREADS_PER_QUEUE, Uploader
from trimast.agent.sandbox.fetcher.job_inputs import locate_object
from trimast.model.jobs.results import ResultPlan, normalize_store, owner_directory
from trimast.stores.confined_store import ConfinedReader
from trimast.stores.errors import StoreError
from trimast.stores.result_store import Bucket, open_store, read_manifest, read_verified

JOB = "j.5.1700000000000"
PREFIX = f"ann/{JOB}/0/0"


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    (tmp_path / "store").mkdir()
    (tmp_path / "sandbox" / "out").mkdir(parents=True)
    for name, text in {"stdout": "42", "stderr": "", "out/a": "a", "scratch": "x"}.items():
        (tmp_path / "sandbox" / name).write_text(text)
    return tmp_path / "sandbox"


def plan_for(sandbox: Path, **changes: Any) -> ResultPlan:
    return replace(ResultPlan(("out",), f"file://{sandbox.parent}/store", PREFIX), **changes)


def upload(sandbox: Path, stores: tuple[str, ...] = (), **changes: Any) -> None:
    Transfer(plan_for(sandbox, **changes), sandbox, stores, threading.Lock()).run()


def test_the_results_are_stored_in_private_without_following_links(sandbox: Path) -> None:
    (sandbox / "out/a").chmod(0o755)
    (sandbox / "out/link").symlink_to("/etc/passwd")
    upload(sandbox)
    upload(sandbox)
    store = open_store(plan_for(sandbox).store)
    files = read_manifest(store, PREFIX).files
    assert {e.path: (b"".join(read_verified(store, PREFIX, e)), e.mode, e.link) for e in files} == {
        "stdout": (b"42", 0o644, ""),
        "stderr": (b"", 0o644, ""),
        "out/a": (b"a", 0o755, ""),
        "out/link": (b"", 0o644, "/etc/passwd"),
    }
    assert (sandbox.parent / "store/ann").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("is_whole", [False, True])
def test_everything_in_a_directory_is_synced(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch, is_whole: bool
) -> None:
    store, synced = sandbox.parent / "store", set[Path]()
    monkeypatch.setattr(directory, "can_sync_whole", lambda _device: is_whole)
    monkeypatch.setattr(directory, "sync_whole", lambda _file: synced.update(store.rglob("*")))
    monkeypatch.setattr(os, "fsync", lambda file: synced.add(Path(f"/dev/fd/{file}").readlink()))
    upload(sandbox)
    assert synced == {store, *store.rglob("*")}


@pytest.mark.parametrize("link", ["ann", f"ann/{JOB}", PREFIX])
def test_a_link_in_the_store_does_not_lead_the_agent_out_of_it(sandbox: Path, link: str) -> None:
    (outside := sandbox.parent / "outside").mkdir()
    (sandbox.parent / "store" / link).parent.mkdir(parents=True, exist_ok=True)
    (sandbox.parent / "store" / link).symlink_to(outside)
    with pytest.raises(StoreError):
        upload(sandbox)
    assert not os.listdir(outside)
    (outside / "secret").touch()
    with pytest.raises(StoreError):
        list(ConfinedReader(f"{sandbox.parent}/store").read(f"{link}/secret"))


def test_only_an_operator_lets_a_job_write_where_its_task_could_not(sandbox: Path) -> None:
    with pytest.raises(StoreError, match="that an operator has named"):
        upload(sandbox, has_image=True)
    with pytest.raises(StoreError, match="only the stores in its --result-stores"):
        upload(sandbox, (f"file://{sandbox.parent}/sto",))
    upload(sandbox, (f"file://{sandbox.parent}",), has_image=True)
    upload(sandbox, ("s3://other",), has_image=True, is_default_store=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change owners")
def test_a_directory_that_everybody_can_write_to_is_no_store(sandbox: Path) -> None:
    os.chown(sandbox, 900_000, 900_000)
    with tempfile.TemporaryDirectory() as public:
        Path(public).chmod(0o1777)
        with pytest.raises(StoreError, match="that an operator has named"):
            upload(sandbox, store=f"file://{public}")


def test_a_link_below_a_named_directory_is_no_store(sandbox: Path) -> None:
    named = sandbox.parent / "store"
    (named / "link").symlink_to(sandbox / "out")
    with pytest.raises(StoreError):
        upload(sandbox, (f"file://{named}",), store=f"file://{named}/link")
    assert os.listdir(sandbox / "out") == ["a"]


def test_each_result_is_as_private_as_the_directory_of_its_user(sandbox: Path) -> None:
    upload(sandbox)
    modes = {path.stat().st_mode & 0o777 for path in (sandbox.parent / "store").rglob("*")}
    assert modes == {0o600, 0o700}


def test_a_link_is_an_output_only_if_it_leads_to_a_result() -> None:
    links = {"a": "", "d/b": "", "to-a": "./a", "to-d": "d", "away": "/a"}
    assert find_missing(["to-a", "to-d", "away", "d", "*b", "c*"], links.items) == ("away", "c*")


@pytest.mark.parametrize(
    "source",
    [
        f"s3://b/bob/{JOB}/0/0/stdout",
        f"s3://b/ann/{JOB}/../../bob/x",
        f"az://b/bob\\{JOB}/x",
        f"gs://b/ann/{JOB}/bob/{JOB}/x",
        f"/store/bob//./{JOB}/x",
        f"file:///store/bob/{JOB.replace('.', '%2E')}/x",
        f"/store/ann/{JOB}/../../../etc/passwd",
        "s3://unlisted/x",
    ],
)
def test_a_job_cannot_fetch_the_results_of_others(source: str) -> None:
    with pytest.raises(StoreError):
        locate_object(source, "ann", ("s3://b", "az://b", "gs://b"))


def test_a_job_can_fetch_its_owners_results_and_plain_objects() -> None:
    assert locate_object("s3://b/data/x", "ann", ()) == ("s3://b", "data/x")
    assert locate_object(f"file:///s/{PREFIX}/x", "ann", ()) == ("file:///s", f"{PREFIX}/x")
    assert locate_object("/etc/passwd", "ann", ()) is None


@pytest.mark.parametrize(
    "url", ["results", "file://a/b", "file:///", "s3://k:secret@b", "s3://b/..", f"s3://b/a/{JOB}"]
)
def test_an_invalid_store_is_refused_without_showing_a_password(url: str) -> None:
    with pytest.raises(ValueError, match="store") as refused:
        normalize_store(url)
    assert "secret" not in str(refused.value)


def test_users_have_different_directories_in_the_store() -> None:
    names = ["", "_", ".", "..", "a/b", "a=2f=b", "a.b"]
    directories = set(map(owner_directory, names))
    assert len(directories) == len(names)
    assert not any("/" in each or each.startswith(".") for each in directories)


def test_a_bucket_names_the_missing_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "obstore.store", None)
    with pytest.raises(StoreError, match=r"pip install 'trimast\[results\]'"):
        Bucket("s3://bucket").list_keys()


@pytest.fixture
def hang() -> Iterator[threading.Event]:
    yield (event := threading.Event())
    event.set()


def test_uploads_are_retried_and_a_hanging_store_delays_no_other(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch, hang: threading.Event
) -> None:
    tries: list[str] = []

    def run(transfer: Transfer) -> None:
        tries.append(store := transfer._plan.store)
        if store == "hanging":
            hang.wait()
        if store == "denied" or (store == "flaky" and tries.count(store) < 5):
            raise StoreError(store, is_permanent=store == "denied")

    async def story() -> list[str]:
        ended = asyncio.Queue[UploadEnded]()
        uploads = Uploader(
            ended.put_nowait,
            on_delay=lambda _event: None,
            stores=(),
            timeout_ms=3_600_000,
            rotation=threading.Lock(),
            registry=registry,
            backoff_first_ms=0,
        )
        for fence, store in enumerate(["hanging"] * 9 + ["flaky", "denied"]):
            uploads.start(UploadResults(AGENT, KEY, fence, plan_for(sandbox, store=store)), sandbox)
        errors = sorted([(await ended.get()).error for _ in range(2)])
        uploads._timeout_s = 0
        return errors + [(await ended.get()).error[:20] for _ in range(9)]

    registry = CollectorRegistry()
    monkeypatch.setattr(Transfer, "run", run)
    monkeypatch.setattr(uploader, "CHECK_INTERVAL_S", 0.001)
    assert asyncio.run(story()) == ["", "denied", *["it has not responded"] * 9]
    assert tries.count("hanging") <= THREADS_PER_QUEUE
    assert registry.get_sample_value("trimast_agent_uploads_total", {"result": "failed"}) == 10
    assert registry.get_sample_value("trimast_agent_upload_retries_total") == 6


def upload_at_once(sandboxes: list[Path], events: list[object]) -> None:
    """Upload each sandbox as the instance with its index, and append the outcomes."""

    async def story() -> None:
        ended = asyncio.Queue[UploadEnded]()

        def submit(event: UploadEnded) -> None:
            events.append(event)
            ended.put_nowait(event)

        uploads = Uploader(
            submit,
            on_delay=lambda _event: None,
            stores=(),
            timeout_ms=3_600_000,
            rotation=threading.Lock(),
            registry=CollectorRegistry(),
            backoff_first_ms=0,
        )
        for number, each in enumerate(sandboxes):
            plan = plan_for(each, prefix=f"ann/{JOB}/{number}/0")
            uploads.start(UploadResults(AGENT, KEY, number, plan), each)
        for _ in sandboxes:
            await ended.get()

    asyncio.run(story())


def copy_of(sandbox: Path, name: str) -> Path:
    return shutil.copytree(sandbox, sandbox.parent / name)


def test_small_uploads_share_one_sync_and_do_not_wait_for_large_ones(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, events = sandbox.parent / "store", list[object]()
    large, crowded, empty = (copy_of(sandbox, name) for name in ("large", "crowded", "empty"))
    (large / "out/a").write_bytes(bytes(SMALL_BYTES_MAX))
    for number in range(SMALL_ENTRIES_MAX):
        (crowded / f"scratch{number}").touch()
    shutil.rmtree(empty / "out")

    def sync(_file: int) -> None:
        events.append({int(each.parent.name) for each in store.glob("*/*/*/*.manifest.json")})

    monkeypatch.setattr(directory, "can_sync_whole", lambda _device: True)
    monkeypatch.setattr(directory, "sync_whole", sync)
    upload_at_once([large, sandbox, crowded, empty], events)
    assert events[:3] == [{1, 3}, UploadEnded(KEY, 1, "", ()), UploadEnded(KEY, 3, "", ("out",))]
    assert UploadEnded(KEY, 0, "", ()) in events
    assert UploadEnded(KEY, 2, "", ()) in events
    reader, prefix = open_store(f"file://{store}"), f"ann/{JOB}/1/0"
    files = read_manifest(reader, prefix).files
    contents = {each.path: b"".join(read_verified(reader, prefix, each)) for each in files}
    assert contents == {"stdout": b"42", "stderr": b"", "out/a": b"a"}


def test_no_upload_of_a_batch_succeeds_if_the_sync_fails(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_file: int) -> None:
        raise OSError(errno.EROFS, "Read-only")

    monkeypatch.setattr(directory, "can_sync_whole", lambda _device: True)
    monkeypatch.setattr(directory, "sync_whole", fail)
    upload_at_once([sandbox] * 2, events := list[object]())
    error = "read-only; mount it for writing"
    assert set(events) == {UploadEnded(KEY, number, error, ()) for number in range(2)}


def test_each_attempt_in_a_batch_has_only_its_own_rights(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(directory, "can_sync_whole", lambda _device: True)
    monkeypatch.setattr(directory, "sync_whole", lambda _file: None)
    plan, lock = plan_for(sandbox), threading.Lock()
    allowed = Transfer(plan, sandbox, (), lock)
    in_container = Transfer(replace(plan, has_image=True), sandbox, (), lock)
    unlisted = Transfer(plan, sandbox, ("s3://other",), lock)
    assert store_batch([allowed, in_container, unlisted]) == {allowed}


@pytest.mark.parametrize("is_batched", [False, True])
def test_an_empty_directory_is_an_output(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch, is_batched: bool
) -> None:
    monkeypatch.setattr(directory, "can_sync_whole", lambda _device: True)
    monkeypatch.setattr(directory, "sync_whole", lambda _file: None)
    for path in ("plots", "runs/1", "unnamed", ".tmp/a.csv"):
        (sandbox / path).mkdir(parents=True)
    (sandbox / "latest").symlink_to("runs/1")
    (sandbox / "away").symlink_to("unnamed")
    missing = ("away", "plots/*", "*.csv")
    plan = plan_for(sandbox, outputs=("plots", "runs", "latest", *missing))
    transfer = Transfer(plan, sandbox, (), threading.Lock())
    if is_batched:
        assert store_batch([transfer])
    else:
        transfer.run()
    assert transfer.missing == missing


def test_a_file_system_that_confuses_two_names_fails_the_upload(tmp_path: Path) -> None:
    destination = directory.Destination(str(tmp_path), "", "ann", "")
    with closing(directory.DirectoryWriter(destination)) as writer:
        writer.write("ann/A", 1, [b"1"])
        os.link(tmp_path / "ann/A", tmp_path / "ann/a")  # As if it ignored case.
        with pytest.raises(StoreError, match="ann/a and a similar name for the same file"):
            writer.write("ann/a", 1, [b"2"])


def test_no_exception_of_a_library_keeps_a_slot(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_arguments: object) -> None:
        raise BaseException("marker")

    monkeypatch.setattr(Transfer, "run", fail)
    monkeypatch.setattr(Transfer, "write_if_small", fail)
    monkeypatch.setattr(uploader, "report_internal_error", lambda _key, _fence, error: str(error))
    count = uploader.THREADS_PER_USER + 1
    upload_at_once([sandbox] * count, events := list[object]())
    assert set(events) == {UploadEnded(KEY, number, "marker", ()) for number in range(count)}
