"""Backups are consistent, limited in number, time out for slow clients, and follow a schedule."""

import asyncio
import dataclasses
import hashlib
import itertools
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import aiohttp
import pytest
from msgspec import structs
from structlog.testing import capture_logs

from tests.harness.conditions import until
from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import AGENT, AGENT_INFO
from tests.harness.master.fake_context import FakeContext
from tests.harness.master.http_port import http_port
from tests.harness.master.stored_cluster import THREE
from trimast.auth.access_log import AccessLog
from trimast.auth.recovery_key import new_recovery_key
from trimast.master.api.cluster.backup_routes import BackupRoutes
from trimast.master.config import MasterConfig
from trimast.master.leader.events import CommandRequested
from trimast.master.recovery import online_backups as backups
from trimast.master.recovery.archive import ArchiveWriter
from trimast.master.recovery.backup import open_backup
from trimast.master.recovery.online_backups import (
    BACKUPS_MAX,
    BackupScheduler,
    BackupSender,
    BackupSource,
    LogPosition,
)
from trimast.master.registry.access.auth import RotateAuthority
from trimast.master.registry.clock import ClockReading
from trimast.master.registry.cluster.backups import (
    RecordBackup,
    RecordBackupFailure,
    SetRecoveryKey,
)
from trimast.master.registry.command import Commit, Entry
from trimast.master.registry.records import RestoreRecord
from trimast.master.registry.state import RegistryState
from trimast.master.server import streamed_replies
from trimast.master.server.registry_log import RegistryLog
from trimast.master.server.streamed_replies import ReplyAborted
from trimast.model.access import AuthorityRecord
from trimast.model.ids import AgentId, MasterId
from trimast.model.policy import ClusterPolicy
from trimast.model.refusal import Refused
from trimast.process.mounts import Mount
from trimast.protos.trimast.v1 import cluster_pb2
from trimast.replication.recovery.backup_file import BackupFile

NOW_MS = 1_800_000_000_000
HOUR_MS = 3_600_000
Context = FakeContext[cluster_pb2.BackupReply]


class FakeLeadership:
    """Applies the commands that are submitted to it at once."""

    def __init__(self, registry: RegistryState) -> None:
        self.leader: object | None = object()
        self.at_ms = NOW_MS
        self.registry_log = RegistryLog()
        self._registry = registry

    def submit(self, event: CommandRequested) -> None:
        outcome = event.command.apply(self._registry, Commit(1, self.at_ms, ""))
        if not isinstance(outcome, Refused):
            for observe in self.registry_log.observers:
                observe(Entry(1, self.at_ms, event.command))


def a_source(registry: RegistryState, data_dir: Path = Path("/none")) -> BackupSource:
    config = MasterConfig(data_dir=data_dir, cluster="prod", disk_reserve_bytes=0)
    leadership = cast(Any, FakeLeadership(registry))
    return BackupSource(
        config=config,
        registry=registry,
        position=lambda: LogPosition(9, 2, THREE),
        seal_key=bytes,
        leadership=leadership,
        find_secrets_key=lambda: None,
        policy=lambda: ClusterPolicy(backups_kept=2),
        find_credentials=lambda _url: {},
        read_audit_log=lambda _index: (),
    )


def a_source_with_an_authority() -> BackupSource:
    source = structs.replace(a_source(RegistryState()), seal_key=lambda: bytes(32))
    source.registry.access.authorities = (AuthorityRecord(b"old", b"sealed"),)
    source.record(SetRecoveryKey(new_recovery_key().recipient))
    return source


def a_service(registry: RegistryLog) -> BackupSender:
    return BackupSender(a_source(registry.state))


def a_registry(agents: int) -> RegistryLog:
    from trimast.master.registry.records import AgentRecord, AgentState

    registry = RegistryLog()
    for number in range(agents):
        agent_id = AgentId(f"{AGENT}-{number}")
        record = AgentRecord(agent_id, AGENT_INFO, AgentState.ACTIVE, 1, 1)
        registry.state.agents[agent_id] = record
    return registry


async def sent(service: BackupSender, context: Context) -> None:
    await service.send(context, leading=True)


def test_a_backup_is_consistent(tmp_path: Path) -> None:
    async def story() -> None:
        registry = a_registry(5_000)
        context = Context()
        context.may_go_on.clear()
        sending = asyncio.create_task(sent(a_service(registry), context))
        await asyncio.sleep(0)
        registry.state.agents.clear()  # Later changes are not in the backup.
        context.may_go_on.set()
        await sending
        head, *parts, last = context.sent
        assert (head.head.index, head.head.agents, head.head.leading) == (9, 5_000, True)
        data = b"".join(each.data for each in parts)
        assert last.end.size_bytes == len(data)
        assert last.end.sha256 == hashlib.sha256(data).digest()
        assert max(len(each.data) for each in parts) <= backups.PART_BYTES_MAX
        path = tmp_path / "b"
        path.write_bytes(data)
        header = BackupFile(path).check().header
        assert (header.cluster_id, header.index, header.term) == ("prod", 9, 2)
        assert header.configuration == THREE
        assert header.contents["agents"] == {"active": 5_000}

    asyncio.run(story())


def test_concurrent_backups_are_limited() -> None:
    async def story() -> None:
        service = a_service(a_registry(1))
        contexts = [Context() for _ in range(BACKUPS_MAX)]
        for context in contexts:
            context.may_go_on.clear()
        sending = [asyncio.create_task(sent(service, context)) for context in contexts]
        await asyncio.sleep(0)
        refused = Context()
        with pytest.raises(ReplyAborted, match="2 backups are in progress already"):
            await sent(service, refused)
        for context in contexts:
            context.may_go_on.set()
        await asyncio.gather(*sending)
        await sent(service, Context())

    asyncio.run(story())


def test_slow_backup_clients_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streamed_replies, "READ_TIMEOUT_S", 0.01)

    async def story() -> None:
        service = a_service(a_registry(1))
        context = Context()
        context.may_go_on.clear()
        with pytest.raises(ReplyAborted, match="the client reads too slowly"):
            await sent(service, context)
        await sent(service, Context())

    asyncio.run(story())


@asynccontextmanager
async def backup_over_http(parts: Iterator[bytes]) -> AsyncIterator[aiohttp.ClientResponse]:
    routes = BackupRoutes((), cast(Any, None), a_service(a_registry(1)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ArchiveWriter, "parts", lambda _writer: parts)
        async with (
            http_port(routes) as address,
            aiohttp.ClientSession() as session,
            session.post(f"http://{address}/v1/backups/local") as response,
        ):
            assert response.status == 200
            yield response


def test_a_backup_of_any_master_is_in_its_access_log(tmp_path: Path) -> None:
    """The registry has the environments of all tasks, and this master may know no leader."""

    async def story() -> None:
        async with backup_over_http(iter([b"some"])) as response:
            await response.read()

    log = AccessLog(tmp_path)
    log.begin_call("10.0.0.7")
    asyncio.run(story())
    [line] = log.file.lines()
    assert json.loads(line)["action"].startswith("read the whole registry")


def failing_parts(error: Exception) -> Iterator[bytes]:
    yield b"some"
    raise error


def test_a_disk_error_takes_the_place_of_the_end_over_http() -> None:
    async def story() -> None:
        async with backup_over_http(failing_parts(OSError("bad disk"))) as response:
            lines = [json.loads(line) async for line in response.content]
        assert [list(line) for line in lines] == [["head"], ["data"], ["error", "code"]]
        assert "bad disk" in lines[-1]["error"]

    asyncio.run(story())


def test_an_internal_error_cuts_the_http_response() -> None:
    async def story() -> None:
        async with backup_over_http(failing_parts(RuntimeError("a bug"))) as response:
            with pytest.raises(aiohttp.ClientPayloadError, match="not completed"):
                await asyncio.wait_for(response.read(), 10)

    asyncio.run(story())


def test_a_slow_http_reader_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streamed_replies, "READ_TIMEOUT_S", 0.05)

    async def story() -> None:
        endless = itertools.repeat(bytes(backups.PART_BYTES_MAX))
        with capture_logs() as logs:
            async with backup_over_http(endless) as response:
                await until(lambda: "slow_reader_disconnected" in [line["event"] for line in logs])
                with pytest.raises(aiohttp.ClientPayloadError):
                    await response.read()

    asyncio.run(story())


def test_a_requested_backup_is_recorded_for_all_masters() -> None:
    registry = a_registry(1)
    asyncio.run(sent(a_service(registry), Context()))
    assert (registry.state.backups.made_at_ms, registry.state.backups.made_by) == (NOW_MS, "m1")


def tick(scheduler: BackupScheduler, source: BackupSource, after_ms: int) -> None:
    cast(Any, source.leadership).at_ms = NOW_MS + after_ms
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(backups, "wall_ms", lambda: NOW_MS + after_ms)
        asyncio.run(scheduler.back_up_if_due(NOW_MS + after_ms, after_ms))


def test_a_backup_is_due_when_the_master_with_the_last_one_is_removed(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    source.record(RecordBackup(MasterId("gone"), "", "/backups/prod.backup"))
    tick(BackupScheduler(source, tmp_path), source, 60_000)
    assert source.registry.backups.made_by == "m1"


def test_leaders_share_one_schedule_and_keep_the_newest_backups(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    (tmp_path / "prod-mine.backup").touch()
    (tmp_path / "prod-20200101T000000Z.9.disk-m1.backup.partial").touch()
    for minutes in range(0, 150, 30):
        tick(BackupScheduler(source, tmp_path), source, minutes * 60_000)  # Each is a new leader.
    assert sorted(path.name for path in tmp_path.iterdir()) == [
        "prod-20270115T090000Z.9.disk-m1.backup",
        "prod-20270115T100000Z.9.disk-m1.backup",
        "prod-mine.backup",
    ]
    assert source.registry.backups.made_at_ms == NOW_MS + 2 * HOUR_MS


@pytest.mark.parametrize(("step_ms", "count"), [(72 * HOUR_MS, 2), (-72 * HOUR_MS, 1)])
def test_a_backup_is_due_when_the_wall_clock_says_that_the_last_one_is_old(
    tmp_path: Path, step_ms: int, count: int
) -> None:
    source = a_source(RegistryState())
    scheduler = BackupScheduler(source, tmp_path)
    tick(scheduler, source, 0)
    source.registry.clock = ClockReading(source.registry.clock.clock_ms, skew_ms=step_ms)
    tick(scheduler, source, 120_000)
    assert len(list(tmp_path.iterdir())) == count


def test_a_follower_takes_no_backup(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    source.leadership.leader = None
    tick(BackupScheduler(source, tmp_path), source, 0)
    assert not any(tmp_path.iterdir())


def test_a_new_key_makes_a_backup_due(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    scheduler = BackupScheduler(source, tmp_path)
    tick(scheduler, source, 0)
    source.record(SetRecoveryKey(new_recovery_key().recipient))
    tick(scheduler, source, 1_000)
    assert Path(source.registry.backups.path).read_bytes().startswith(b"age-encryption.org/v1")


def test_a_failed_backup_is_recorded_until_one_succeeds(tmp_path: Path) -> None:
    source, directory = a_source(RegistryState()), tmp_path / "backups"
    scheduler = BackupScheduler(source, directory)
    directory.touch()
    tick(scheduler, source, 0)
    directory.unlink()
    tick(scheduler, source, backups.RETRY_MS - 1)
    assert "File exists" in source.registry.backups.error
    assert not source.registry.backups.made_at_ms
    tick(scheduler, source, backups.RETRY_MS)
    assert not source.registry.backups.error


def test_a_new_leader_retries_a_failed_backup_within_the_interval(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    tick(BackupScheduler(source, tmp_path), source, 0)
    source.record(RecordBackupFailure(MasterId("m2"), "the disk is full"))
    tick(BackupScheduler(source, tmp_path), source, 120_000)
    assert not source.registry.backups.error


def test_a_master_without_a_schedule_reports_no_failed_backup(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    source.record(RecordBackupFailure(MasterId("m2"), "the disk is full"))
    scheduling = dataclasses.replace(source.config, backup_dir=tmp_path)
    assert (
        backups.backup_error(structs.replace(source, config=scheduling)) == "m2: the disk is full"
    )
    assert backups.backup_error(source) == ""
    with_store = structs.replace(source, policy=lambda: ClusterPolicy(backup_store="s3://b"))
    assert "backup_store needs backup_dir, which m1 lacks" in backups.backup_error(with_store)


def test_a_backup_leaves_the_reserve_of_the_log_alone(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    config = dataclasses.replace(source.config, disk_reserve_bytes=1 << 60)
    source = structs.replace(source, config=config)
    tick(BackupScheduler(source, tmp_path), source, 0)
    assert "is almost full" in source.registry.backups.error
    assert not any(tmp_path.iterdir())


def with_store(source: BackupSource, directory: Path, store: Path) -> BackupScheduler:
    policy = dataclasses.replace(source.policy(), backup_store=f"file://{store}")
    return BackupScheduler(structs.replace(source, policy=lambda: policy), directory)


def test_a_restored_cluster_leaves_the_store_alone_until_its_release(tmp_path: Path) -> None:
    source = a_source(RegistryState(restore=RestoreRecord(is_held=True)))
    store = tmp_path / "store"
    store.mkdir()
    scheduler = with_store(source, tmp_path / "local", store)
    tick(scheduler, source, 0)
    assert source.registry.backups.path
    assert not any(store.iterdir())
    source.registry.restore = RestoreRecord()
    tick(scheduler, source, backups.RETRY_MS)
    assert any(store.iterdir())


def test_a_store_keeps_the_newest_backups_of_all_leaders_and_foreign_files(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    store = tmp_path / "store"
    store.mkdir()
    (store / "prod-eu-20200101T000000Z.9.disk-m1.backup").touch()
    for hours in range(3):
        tick(with_store(source, tmp_path / f"leader-{hours}", store), source, hours * HOUR_MS)
    newest = store / "prod-20270115T100000Z.9.disk-m1.backup"
    assert sorted(path.name for path in store.iterdir()) == [
        "prod-20270115T090000Z.9.disk-m1.backup",
        newest.name,
        "prod-eu-20200101T000000Z.9.disk-m1.backup",
    ]
    assert source.registry.backups.path == f"file://{newest}"
    BackupFile(newest).check()


def test_failed_uploads_are_reported_and_displace_no_backup(tmp_path: Path) -> None:
    source = a_source(RegistryState())
    directory = tmp_path / "local"
    store = tmp_path / "store"
    tick(BackupScheduler(source, directory), source, 0)
    scheduler = with_store(source, directory, store)
    for attempt in range(1, 4):
        tick(scheduler, source, attempt * backups.RETRY_MS)
    assert f"cannot upload to file://{store}" in source.registry.backups.error
    names = sorted(path.name for path in directory.iterdir())
    assert names == ["prod-20270115T080000Z.9.disk-m1.backup", "prod-not-uploaded.disk-m1.backup"]
    store.mkdir()
    tick(scheduler, source, 4 * backups.RETRY_MS)
    assert not source.registry.backups.error
    assert not (directory / "prod-not-uploaded.disk-m1.backup").exists()


def test_a_network_file_system_counts_as_a_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mounts = [Mount(1, "/", "ext4", []), Mount(2, str(tmp_path), "nfs4", [])]
    monkeypatch.setattr("trimast.process.mounts.read_mounts", lambda: mounts)
    source = a_source(RegistryState())
    tick(BackupScheduler(source, tmp_path), source, 0)
    assert source.registry.backups.path.startswith(f"file://{tmp_path}/")


@pytest.mark.parametrize("has_failed_over", [False, True])
def test_a_rotation_makes_one_backup_due(tmp_path: Path, has_failed_over: bool) -> None:
    source = a_source_with_an_authority()
    leader = BackupScheduler(source, tmp_path)
    follower = BackupScheduler(source, tmp_path)
    tick(leader, source, 0)
    source.record(RotateAuthority(AuthorityRecord(b"new", b"sealed")))
    if has_failed_over:
        leader = follower
    for after_ms in (1_000, 2 * backups.RETRY_MS):
        tick(leader, source, after_ms)
        assert source.registry.backups.made_at_ms == NOW_MS + 1_000


def test_a_master_that_replays_a_rotation_and_its_backup_takes_no_other(tmp_path: Path) -> None:
    source = a_source_with_an_authority()
    restarted = BackupScheduler(source, tmp_path)
    source.record(RotateAuthority(AuthorityRecord(b"new", b"sealed")))
    tick(BackupScheduler(source, tmp_path), source, 0)
    tick(restarted, source, 1_000)
    assert source.registry.backups.made_at_ms == NOW_MS


def test_a_rotation_during_a_backup_makes_another_one_due(tmp_path: Path) -> None:
    source = a_source_with_an_authority()
    scheduler = BackupScheduler(source, tmp_path)
    proposals: list[CommandRequested] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(source.leadership, "submit", proposals.append)
        tick(scheduler, source, 0)
    source.record(RotateAuthority(AuthorityRecord(b"new", b"sealed")))
    source.leadership.submit(*proposals)
    tick(scheduler, source, 1_000)
    assert source.registry.backups.made_at_ms == NOW_MS + 1_000


def test_a_cluster_deletes_only_the_backups_of_its_own_masters(tmp_path: Path) -> None:
    foreign = {
        "prod-20200101T000000Z.backup",
        "prod-20200101T000000Z.1.namesake.backup",
        "prod-20200102T000000Z.2.namesake.backup.partial",
        "prod-not-uploaded.namesake.backup",
    }
    directory = tmp_path / "local"
    store = tmp_path / "store"
    for place in (directory, store):
        place.mkdir()
        for name in (*foreign, "prod-20200101T000000Z.1.disk-m2.backup"):
            (place / name).touch()
    source = a_source(RegistryState())
    for hours in range(2):
        tick(with_store(source, directory, store), source, hours * HOUR_MS)
    written = {"prod-20270115T080000Z.9.disk-m1.backup", "prod-20270115T090000Z.9.disk-m1.backup"}
    for place in (directory, store):
        assert {path.name for path in place.iterdir()} == foreign | written


@pytest.mark.parametrize("ahead_ms", [HOUR_MS // 2, 1_000 * HOUR_MS])
def test_a_backup_from_the_future_delays_none_and_expires(tmp_path: Path, ahead_ms: int) -> None:
    source = a_source(RegistryState())
    earlier = structs.replace(source, position=lambda: LogPosition(8, 1, THREE))
    tick(BackupScheduler(earlier, tmp_path), earlier, ahead_ms)
    for hours in range(2):
        tick(BackupScheduler(source, tmp_path), source, hours * HOUR_MS)
    assert sorted(path.name for path in tmp_path.iterdir()) == [
        "prod-20270115T080000Z.9.disk-m1.backup",
        "prod-20270115T090000Z.9.disk-m1.backup",
    ]


def with_files(data_dir: Path, **sizes: int) -> BackupSource:
    """Return a source with a job of each name, which has a file of that many bytes."""
    cluster = JobCluster()
    (data_dir / "content").mkdir()
    for name, size in sizes.items():
        sha256 = hashlib.sha256(bytes(size)).hexdigest()
        (data_dir / "content" / sha256).write_bytes(bytes(size))
        cluster.submit(name=name, uris=[{"value": f"trimast:#sha256={sha256}", "output_file": "x"}])
    source = a_source(cluster.registry, data_dir)
    return structs.replace(source, policy=lambda: ClusterPolicy(backups_kept=24))


def limit_disk(monkeypatch: pytest.MonkeyPatch, size_bytes: int) -> None:
    def measure(directory: Path) -> SimpleNamespace:
        used_bytes = sum(path.stat().st_size for path in directory.iterdir())
        return SimpleNamespace(free=size_bytes - used_bytes)

    monkeypatch.setattr("shutil.disk_usage", measure)


def test_a_small_disk_gets_fewer_backups_but_complete_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = with_files(tmp_path, model=100_000, empty=0)
    limit_disk(monkeypatch, 450_000)
    for hours in range(6):
        tick(BackupScheduler(source, tmp_path / "backups"), source, hours * HOUR_MS)
        assert not source.registry.backups.error
    assert len(list(tmp_path.glob("backups/*"))) == 2
    with open_backup(source.registry.backups.path, "-") as backup:
        assert backup.incomplete_jobs == []


def test_keeping_fewer_backups_frees_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = with_files(tmp_path, model=100_000)
    for hours in range(5):
        tick(BackupScheduler(source, tmp_path / "backups"), source, hours * HOUR_MS)
    limit_disk(monkeypatch, 450_000)
    source = structs.replace(source, policy=lambda: ClusterPolicy(backups_kept=1))
    tick(BackupScheduler(source, tmp_path / "backups"), source, 5 * HOUR_MS)
    assert not source.registry.backups.error
    assert len(list(tmp_path.glob("backups/*"))) == 1


def test_files_that_do_not_fit_fail_a_backup_which_keeps_the_rest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = with_files(tmp_path, model=100_000, script=100)
    scheduler = BackupScheduler(source, tmp_path / "backups")
    limit_disk(monkeypatch, 50_000)
    tick(scheduler, source, 0)
    assert "is almost full" in source.registry.backups.error
    assert not source.registry.backups.made_at_ms
    incomplete = tmp_path / "backups/prod-incomplete.disk-m1.backup"
    with open_backup(str(incomplete), "-") as backup:
        assert backup.incomplete_jobs == ["model"]
    limit_disk(monkeypatch, 500_000)
    tick(scheduler, source, HOUR_MS)
    assert not incomplete.exists()


def test_a_corrupt_file_fails_a_backup(tmp_path: Path) -> None:
    source = with_files(tmp_path, script=1)
    next(tmp_path.glob("content/*")).write_bytes(b"x")
    tick(BackupScheduler(source, tmp_path / "backups"), source, 0)
    assert source.registry.backups.error.endswith("after a restore: script")
    assert not any(tmp_path.glob("content/*"))
