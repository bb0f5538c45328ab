"""Backups are consistent, limited in number, and time out for slow clients."""

import asyncio
import hashlib
from pathlib import Path
from typing import Any, cast

import grpc
import pytest
from prometheus_client import CollectorRegistry

from master.api import backups, listings
from master.api.backups import BACKUPS_MAX, BackupSender, LogPosition
from master.server.leader_check import LeaderCheck
from master.server.registry_log import RegistryLog
from protos.trimast.v1 import cluster_pb2
from replication.membership import Configuration
from replication.recovery.backup_file import BackupFile
from tests.master.led_cluster import AGENT, AGENT_INFO
from tests.master.recovery.stored_cluster import THREE
from tests.master.server.fake_context import Aborted, FakeContext
from trimast.model.ids import AgentId, MasterId

Context = FakeContext[cluster_pb2.BackupReply]


class FakeDirectory:
    own_id = MasterId("m1")


def a_service(registry: RegistryLog, configuration: Configuration = THREE) -> BackupSender:
    leader_check = LeaderCheck(cast(Any, None), cast(Any, FakeDirectory()), cast(Any, None))
    return BackupSender(
        "prod",
        leader_check,
        registry,
        lambda: LogPosition(9, 2, configuration),
        CollectorRegistry(),
    )


def a_registry(agents: int) -> RegistryLog:
    from master.registry.records import AgentRecord, AgentState

    registry = RegistryLog()
    for number in range(agents):
        agent_id = AgentId(f"{AGENT}-{number}")
        record = AgentRecord(agent_id, AGENT_INFO, AgentState.ACTIVE, 1, 1)
        registry.state.agents[agent_id] = record
    return registry


async def sent(service: BackupSender, context: Context) -> None:
    await service.send(cast(Any, context), leading=True)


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
        with pytest.raises(Aborted, match="2 backups are in progress already"):
            await sent(service, refused)
        assert refused.code is grpc.StatusCode.RESOURCE_EXHAUSTED
        for context in contexts:
            context.may_go_on.set()
        await asyncio.gather(*sending)
        await sent(service, Context())

    asyncio.run(story())


def test_slow_backup_clients_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listings, "READ_TIMEOUT_S", 0.01)

    async def story() -> None:
        service = a_service(a_registry(1))
        context = Context()
        context.may_go_on.clear()
        with pytest.raises(Aborted, match="the client reads too slowly"):
            await sent(service, context)
        await sent(service, Context())

    asyncio.run(story())
