"""An attempt gets exactly the directory that an earlier one has left, or does not start."""

import asyncio
import errno
import os
import shutil
import stat
import threading
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.disk_rig import Leader, create_collector
from tests.harness.agent.job_tasks import KEY
from tests.harness.agent.one_agent import AGENT, welcomed_agent
from tests.harness.agent.packs import create_builder, seal
from tests.harness.certificates import NOW, Known, identity_of
from tests.harness.conditions import until
from trimast.agent.auth.guard import AGENT_ROUTES
from trimast.agent.checkpoints import archive, uploads
from trimast.agent.checkpoints.archive import CheckpointLost, check_unchanged
from trimast.agent.checkpoints.builder import CheckpointBuilder, RunningCopy
from trimast.agent.checkpoints.downloads import CheckpointDownloader
from trimast.agent.checkpoints.listing import list_directory
from trimast.agent.checkpoints.snapshot import DirectoryWatch, Snapshot
from trimast.agent.core.tasks.task import FullDisk
from trimast.agent.disk import collector as collector_module
from trimast.agent.disk.collector import Collector
from trimast.agent.packs.output_routes import OutputRoutes
from trimast.agent.packs.reader import Reader
from trimast.agent.packs.sealer import Sealer
from trimast.agent.packs.transfer import TransferRoutes
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.fetcher.settings import NoSpace, Unavailable
from trimast.agent.sandbox.fetcher.start_wait import NO_WAIT
from trimast.agent.sandbox.fetcher.transfer import StopFlag
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.peer_routes import PeerRoute
from trimast.auth.identification import Identifier
from trimast.model.access import Handover
from trimast.model.identity import IdentityKind
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import (
    CheckpointHolder,
    CheckpointId,
    CheckpointNeed,
    CheckpointPlan,
    CheckpointSource,
    checkpoint_prefix,
)
from trimast.model.jobs.results import InputRead, ResultPlan
from trimast.net.server.http_guard import HttpAccess
from trimast.net.server.http_server import HttpServer, new_application
from trimast.output.protocol import FileQuery

PLAN = CheckpointPlan("sub/ckpt", CheckpointId(JobName("j"), 5, 0, 0, 7))
UNREACHABLE = CheckpointHolder("gone", "127.0.0.1:1")


class Attempts:
    """The sandboxes of two attempts, and the checkpoints of their agents."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.sandboxes = Sandboxes(root / "sandboxes", owner_of=lambda *_: "ann")
        self.sandbox = self.sandboxes.create(AGENT, KEY, 7)
        self.left = self.sandbox / PLAN.directory
        self.left.mkdir(parents=True)
        (self.left / "state").write_text("step 5")
        self.restored = root / "next" / PLAN.directory
        self.restored.mkdir(parents=True)
        (self.restored / "from the project").touch()
        self.storage = create_builder(root / "first")
        self.other_storage = create_builder(root / "second")
        self.reader = Reader(self.sandboxes, self.storage.store, threading.Lock())

    def take(self) -> CheckpointSource:
        held = self.storage.take(self.sandbox, PLAN, StopFlag(), bytes_max=10**7)
        return CheckpointSource(held.id, held.digest, held.size_bytes)

    def store(self) -> CheckpointSource | None:
        source = self.take()
        (self.root / "store").mkdir(exist_ok=True)
        plan = ResultPlan((), f"file://{self.root}/store", "ann/j.5.0/0/0")
        uploader = uploads.CheckpointUploader(
            self.storage.store, (), lambda _user: "", lambda: False
        )
        if not asyncio.run(
            uploader.upload(self.storage.store.list_checkpoints()[0], plan, self.sandbox)
        ):
            return None
        return replace(source, store=plan.store, prefix=checkpoint_prefix(plan.prefix))

    def restore(self, source: CheckpointSource, storage: CheckpointBuilder) -> None:
        plan = replace(PLAN, resume=source)
        asyncio.run(CheckpointDownloader(storage).restore(plan, self.root / "next", None, NO_WAIT))

    async def copy_with_tls(self, source: CheckpointSource, permitted: int | None = 0) -> None:
        async def authorize(read: InputRead) -> str | None:
            return "ann" if read.checkpoint_of == permitted else None

        known = Known()
        identifier = Identifier("blue", known, lambda: NOW)
        app = new_application()
        app.middlewares.append(HttpAccess(identifier, AGENT_ROUTES).middleware)
        transfers = TransferRoutes(self.reader, Sealer(self.reader.store, self.reader.rotation))
        PeerRoute(identifier, authorize, OutputRoutes(self.reader), transfers).mount(app)
        tls = identity_of(self.root, known, IdentityKind.AGENT, "source").server_context()
        reader = identity_of(self.root, known, IdentityKind.AGENT, "reader")
        server = HttpServer(app, host="127.0.0.1", port=0, tls=tls)
        await server.start()
        source = replace(source, holders=(*source.holders, CheckpointHolder("S1", server.address)))
        try:
            await CheckpointDownloader(self.other_storage, reader).copy(source, "ann", NO_WAIT)
        finally:
            await server.stop()


@pytest.fixture
def attempts(tmp_path: Path) -> Attempts:
    return Attempts(tmp_path)


def fill(directory: Path, random: Random, depth: int = 0) -> None:
    for name in random.sample(
        ["a", "stdout", ".tmp", "x y", "\udcff", "\n", "*", "é"], 7 - 3 * depth
    ):
        path = directory / name
        kind = random.choice(["file", "file", "directory", "link"])
        if kind == "link":
            path.symlink_to(random.choice(["a", "../a", "/data/set"]))
            continue
        if kind == "file":
            path.write_bytes(random.randbytes(random.choice([0, 1, 5000, 70_000, 1_100_000])))
            path.chmod(random.choice([0o400, 0o644, 0o775]))
        else:
            path.mkdir(random.choice([0o700, 0o755]))
            if depth < 2 and random.random() < 0.6:
                fill(path, random, depth + 1)
        os.utime(path, ns=(0, random.randrange(10**18)))


def describe(path: Path) -> object:
    if path.is_symlink():
        return path.readlink()
    contents = list_contents(path) if path.is_dir() else path.read_bytes()
    return path.stat().st_mode, path.stat().st_mtime_ns, contents


def list_contents(directory: Path) -> dict[str, object]:
    return {path.name: describe(path) for path in directory.iterdir()}


@pytest.mark.parametrize("seed", range(4))
def test_a_directory_arrives_unchanged_on_every_route(attempts: Attempts, seed: int) -> None:
    fill(attempts.left, Random(seed))
    expected = list_contents(attempts.left)
    source = attempts.take()
    stored = attempts.store()
    assert stored is not None
    asyncio.run(attempts.copy_with_tls(replace(source, holders=(UNREACHABLE,))))
    for wanted, agent in ((source, "first"), (source, "first"), (source, "second"), (stored, "x")):
        restarted = create_builder(attempts.root / agent)
        attempts.restore(wanted, restarted)
        assert list_contents(attempts.restored) == expected
        (attempts.restored / "state").write_text("step 6")


def test_no_damage_goes_unnoticed(attempts: Attempts) -> None:
    (attempts.left / "empty").mkdir()
    source = attempts.store()
    assert source is not None
    [path] = attempts.root.glob(f"store/**/{archive.OBJECT_NAME}")
    intact = path.read_bytes()
    for at in range(len(intact)):
        changed = intact[:at] + bytes([intact[at] ^ 1 << at % 8]) + intact[at + 1 :]
        for damaged in (intact[:at], changed):
            path.write_bytes(damaged)
            with pytest.raises(CheckpointLost, match="checksum"):
                attempts.restore(source, attempts.other_storage)
    path.unlink()
    with pytest.raises(CheckpointLost, match="missing"):
        attempts.restore(source, attempts.other_storage)
    with pytest.raises(Unavailable, match="on gone"):
        attempts.restore(replace(source, holders=(UNREACHABLE,)), attempts.other_storage)


def test_a_holder_with_a_truncated_file_stops_offering_it(attempts: Attempts) -> None:
    (attempts.left / "weights").write_bytes(bytes(100_000))
    source = attempts.take()
    os.truncate(attempts.left / "weights", 5)
    with pytest.raises(CheckpointLost):
        asyncio.run(attempts.copy_with_tls(source))
    assert not any(attempts.root.glob("second/*/*"))


@pytest.mark.parametrize("name", ["0", "record.v1"])
def test_a_damaged_earlier_copy_is_replaced(attempts: Attempts, name: str) -> None:
    source = attempts.take()
    attempts.other_storage.add_copy(
        source,
        "ann",
        attempts.storage.store.read_checkpoint(attempts.storage.store.list_checkpoints()[0]),
    )
    asyncio.run(CheckpointDownloader(attempts.other_storage).copy(source, "ann", NO_WAIT))
    [path] = attempts.root.glob(f"second/.checkpoints/*/{name}")
    path.write_bytes(bytes(path.stat().st_size))
    attempts.other_storage = create_builder(attempts.root / "second")
    asyncio.run(attempts.copy_with_tls(source))
    attempts.restore(source, attempts.other_storage)
    assert list_contents(attempts.restored) == list_contents(attempts.left)


def test_a_deletion_that_fails_on_a_full_disk_can_be_repeated(attempts: Attempts) -> None:
    def refuse(*_: Any) -> None:
        raise OSError(errno.ENOSPC, "full")

    attempts.take()
    [held] = attempts.storage.store.list_checkpoints()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "rename", refuse)
        with pytest.raises(OSError, match="full"):
            attempts.storage.store.delete_checkpoint(held)
    attempts.storage.store.delete_checkpoint(held)
    assert not any(attempts.root.glob("first/*/*"))


@pytest.mark.parametrize("permitted", [None, 1])
def test_a_permit_opens_only_its_own_instance(attempts: Attempts, permitted: int | None) -> None:
    with pytest.raises(Unavailable, match="403"):
        asyncio.run(attempts.copy_with_tls(attempts.take(), permitted))


def test_a_copy_leaves_the_reserve_free(attempts: Attempts) -> None:
    attempts.other_storage = create_builder(attempts.root / "second", room=Size())
    with pytest.raises(NoSpace):
        asyncio.run(attempts.copy_with_tls(attempts.take()))


def test_an_absolute_link_leads_into_the_new_sandbox(attempts: Attempts) -> None:
    (attempts.left / "latest").symlink_to(attempts.left / "state")
    attempts.restore(attempts.take(), attempts.storage)
    assert (attempts.restored / "latest").samefile(attempts.restored / "state")


def test_the_unknown_user_of_an_image_can_write(attempts: Attempts) -> None:
    (attempts.root / "next").chmod(0o777)
    attempts.restore(attempts.take(), attempts.storage)
    assert attempts.restored.stat().st_mode & stat.S_IWOTH
    assert (attempts.restored / "state").stat().st_mode & stat.S_IWOTH


def test_a_file_that_cannot_be_linked_is_copied(
    attempts: Attempts, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: Any, **_options: Any) -> None:
        raise PermissionError

    monkeypatch.setattr(os, "link", refuse)
    (attempts.left / "weights").write_bytes(bytes(1_100_000))
    attempts.restore(attempts.take(), attempts.storage)
    assert list_contents(attempts.restored) == list_contents(attempts.left)


def test_what_cannot_be_restored_is_not_taken(
    attempts: Attempts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("trimast.agent.checkpoints.listing.ENTRIES_MAX", 0)
    with pytest.raises(OSError, match="more than 0 files"):
        attempts.take()
    monkeypatch.undo()
    os.truncate(attempts.left / "state", 10**8)
    with pytest.raises(OSError, match="disk limit"):
        attempts.take()
    attempts.left.symlink_to(attempts.left.rename(attempts.root / "outside"))
    with pytest.raises(OSError, match="must be a directory"):
        attempts.take()
    attempts.left.unlink()
    attempts.restore(attempts.take(), attempts.storage)
    assert list_contents(attempts.restored) == {}


def test_a_checkpoint_is_not_lost_if_its_store_returns_just_after_the_read(
    attempts: Attempts, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = attempts.store()
    assert source is not None
    mounted = attempts.root / "store" / "ann"
    away = mounted.rename(attempts.root / "away")

    def mount_store(error: Exception, *_: str) -> Exception:
        away.rename(mounted)
        return error

    monkeypatch.setattr("trimast.agent.checkpoints.downloads.allow_for_cache", mount_store)
    with pytest.raises(Unavailable, match="mount it"):
        attempts.restore(source, attempts.other_storage)
    attempts.restore(source, attempts.other_storage)
    assert (attempts.restored / "state").read_text() == "step 5"


def test_a_hung_store_does_not_keep_the_next_attempt_waiting(
    attempts: Attempts, monkeypatch: pytest.MonkeyPatch
) -> None:
    released = threading.Event()
    monkeypatch.setattr(uploads, "STALL_S", 0)
    monkeypatch.setattr(uploads, "check_listed", lambda *_: released.wait())
    assert attempts.store() is None
    released.set()


@pytest.mark.parametrize("need", [*CheckpointNeed, "of a later release", None])
def test_only_the_leader_ends_a_checkpoint(attempts: Attempts, need: str | None) -> None:
    async def collect() -> None:
        await asyncio.gather(*(await collector.collect_checkpoints()).values())

    (attempts.sandbox / "stdout").write_text("log")
    attempts.take()
    seal(attempts.reader, attempts.sandbox)
    collector = make_collector(attempts, attempts.sandboxes, need)
    asyncio.run(collect())
    is_kept = need not in (CheckpointNeed.OBSOLETE, CheckpointNeed.SUPERSEDED)
    assert any(attempts.root.glob("first/.checkpoints/*")) is is_kept
    assert ("ann" in list_payers(collector)) is is_kept
    [run] = attempts.reader.list_launches(KEY)
    paths = [fields["path"] for fields, _ in attempts.reader.read(run, FileQuery("*"))]
    assert "stdout" in paths
    assert ("sub/ckpt/state" in paths) is (need != CheckpointNeed.SUPERSEDED)


def test_a_slow_deletion_keeps_no_checkpoint_of_another_user(
    attempts: Attempts, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        collecting = asyncio.create_task(collector.keep_collecting_checkpoints())
        try:
            await until(lambda: list_payers(collector) == {"ann"})
        finally:
            may_finish.set()
        await until(lambda: not list_payers(collector))
        collecting.cancel()

    def rewrite_slowly(_store, attempt):
        if attempt == PLAN.id:
            may_finish.wait()

    may_finish = threading.Event()
    monkeypatch.setattr(collector_module, "CHECKPOINT_INTERVAL_S", 0.01)
    monkeypatch.setattr(collector_module, "keep_only_streams", rewrite_slowly)
    attempts.take()
    sandbox = Sandboxes(attempts.root / "other", owner_of=lambda *_: "bob").create(AGENT, KEY, 8)
    shutil.copytree(attempts.left, sandbox / PLAN.directory)
    plan = replace(PLAN, id=replace(PLAN.id, number=1, fence=8))
    attempts.storage.take(sandbox, plan, StopFlag(), bytes_max=10**7)
    collector = make_collector(attempts, attempts.sandboxes, CheckpointNeed.SUPERSEDED)
    assert list_payers(collector) == {"ann", "bob"}
    asyncio.run(story())


def make_collector(attempts: Attempts, sandboxes: Sandboxes, need: str | None = None) -> Collector:
    return create_collector(welcomed_agent().state, attempts.storage.store, sandboxes, Leader(need))


def list_payers(collector: Collector) -> set[str]:
    """Return the users in whose accounts there are checkpoints."""
    groups = collector.list_groups(0)
    return {group.owner for group in groups if isinstance(group.key, CheckpointId)}


@pytest.mark.parametrize(("job_index", "payer"), [(5, "bob"), (8, "ann")])
def test_a_handover_moves_only_the_checkpoints_of_its_job_to_the_new_account(
    attempts: Attempts, job_index: int, payer: str
) -> None:
    attempts.take()
    handover = Handover(PLAN.id.job, job_index, 9, "bob")
    sandboxes = Sandboxes(attempts.root / "empty", find_handover={"j": handover}.get)
    assert list_payers(make_collector(attempts, sandboxes)) == {payer}


def test_a_checkpoint_with_a_file_from_the_time_of_a_full_disk_is_refused(tmp_path: Path) -> None:
    (tmp_path / "state").mkdir()
    (tmp_path / "state/part").touch()
    os.utime(tmp_path / "state/part", (100, 100))
    for before_or_after in (FullDisk(50, 99), FullDisk(102, 200)):
        check_unchanged(list_directory(tmp_path, "state"), before_or_after)
    with pytest.raises(OSError, match="disk was full"):
        check_unchanged(list_directory(tmp_path, "state"), FullDisk(99, 101))


def take_snapshot(attempts: Attempts, round_ms: int) -> CheckpointSource:
    watch = DirectoryWatch(attempts.sandbox, PLAN.directory)
    with closing(Snapshot(watch, StopFlag())) as snapshot:
        snapshot.pin()
        snapshot.confirm()
        copy_id = replace(PLAN.id, fence=round_ms)
        copy = RunningCopy(copy_id, PLAN, "ann", StopFlag())
        held = attempts.storage.take_snapshot(copy, snapshot)
    return CheckpointSource(held.id, held.digest, held.size_bytes)


@pytest.mark.parametrize("has_exited", [False, True])
@pytest.mark.parametrize("is_damaged", [False, True])
def test_only_changed_files_travel_unless_the_earlier_copy_is_damaged(
    attempts: Attempts, monkeypatch: pytest.MonkeyPatch, has_exited: bool, is_damaged: bool
) -> None:
    (attempts.left / "base").write_bytes(b"b" * 1_000_000)
    (attempts.left / "weights").write_bytes(b"1" * 100_000)
    asyncio.run(attempts.copy_with_tls(take_snapshot(attempts, 1_000)))
    if is_damaged:
        max(attempts.root.glob("second/.checkpoints/*/[0-9]*"), key=os.path.getsize).write_bytes(
            bytes(10**6)
        )
    with (attempts.left / "weights").open("r+b") as weights:
        weights.write(b"2" * 100_000)
    source = attempts.take() if has_exited else take_snapshot(attempts, 2_000)
    sent: list[bytes] = []
    read = attempts.storage.store.read_checkpoint

    def read_and_count(*arguments):
        for chunk in read(*arguments):
            sent.append(chunk)
            yield chunk

    monkeypatch.setattr(attempts.storage.store, "read_checkpoint", read_and_count)
    asyncio.run(attempts.copy_with_tls(source))

    assert (sum(map(len, sent)) < 101_000) != is_damaged
    attempts.restore(source, attempts.other_storage)
    assert (attempts.restored / "base").read_bytes() == b"b" * 1_000_000
    assert (attempts.restored / "weights").read_bytes() == b"2" * 100_000


def test_a_copy_survives_a_rewrite_in_place_and_shares_its_unchanged_files(
    attempts: Attempts,
) -> None:
    (attempts.left / "weights").write_bytes(b"1" * 100_000)
    take_snapshot(attempts, 1_000)
    source = take_snapshot(attempts, 2_000)
    with (attempts.left / "weights").open("r+b") as weights:
        weights.write(b"2")
    attempts.restore(source, attempts.storage)
    assert (attempts.restored / "weights").read_bytes() == b"1" * 100_000
    assert (
        max(attempts.root.glob("first/.checkpoints/*/[0-9]*"), key=os.path.getsize).stat().st_nlink
        == 2
    )
