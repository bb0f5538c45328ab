import asyncio
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from trimast.auth.connection_owner import ConnectionOwners
from trimast.master.api.cluster import drill_routes
from trimast.master.api.cluster.drill_routes import DrillRoutes, parse_drill
from trimast.master.api.errors import ApiError
from trimast.master.config import MasterConfig
from trimast.master.drills.faults import validate_quorum
from trimast.master.registry.cluster.failovers import (
    BeginDiskDrill,
    BeginDrill,
    Reconnections,
    RecordFailover,
)
from trimast.master.registry.command import Entry
from trimast.master.server.health import validate_follower
from trimast.master.server.leader_changes import LeaderChanges
from trimast.master.server.supervision import Supervision, is_restarted_by
from trimast.model.ids import JobName, MasterId
from trimast.net.drill import TimedFault
from trimast.replication.replicated_log import PeerStatus

PEER = PeerStatus("m2", connected=True, contact_ago_ms=50, lag_entries=0)
M1, M2 = MasterId("m1"), MasterId("m2")


@pytest.mark.parametrize(
    ("follower", "message"),
    [
        (replace(PEER, connected=False), "it is not connected"),
        (replace(PEER, contact_ago_ms=9_000), "it does not respond"),
        (replace(PEER, lag_entries=5_000), "it is 5000 log entries behind"),
        (replace(PEER, replica_id="emptied"), "it is copying the log"),
    ],
)
def test_one_unhealthy_master_prevents_a_drill(follower: PeerStatus, message: str) -> None:
    errors = {"m2": validate_follower(PEER, ()), "m3": validate_follower(follower, ["emptied"])}
    assert f"m3 is not ready: {message}" in str(validate_quorum(errors, is_changing=False))


def test_a_drill_needs_three_masters_and_a_stable_membership() -> None:
    assert "at least 3" in str(validate_quorum({"m2": None}, is_changing=False))
    assert "changing" in str(validate_quorum({"m2": None, "m3": None}, is_changing=True))
    assert validate_quorum({"m2": None, "m3": None}, is_changing=False) is None


def test_a_master_without_a_supervisor_is_not_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("INVOCATION_ID", raising=False)
    assert "nothing would restart m1" in str(Supervision("systemd", M1, None).validate_kill())
    assert Supervision("external", M1, None).validate_kill() is None
    assert is_restarted_by("MainPID=7\nRestart=always\n", 7)
    assert not is_restarted_by("MainPID=7\nRestart=no\n", 7)
    assert not is_restarted_by("MainPID=8\nRestart=always\n", 7)


def failover(epoch: int, at_ms: int, *, is_handover: bool = False) -> Entry:
    none = Reconnections(0)
    record = RecordFailover(epoch, M1, M2, is_handover, at_ms, 1, 2, 3, None, none, none, 0)
    return Entry(epoch, at_ms, record)


def test_each_change_of_the_leader_is_counted_once_with_its_cause() -> None:
    registry = CollectorRegistry()
    changes = LeaderChanges(registry, started_at_ms=100)
    for entry in (
        failover(2, 50),  # It is replayed after a restart.
        Entry(2, 200, BeginDrill(M1, 0, JobName(""))),
        failover(3, 201),
        failover(3, 201),
        failover(4, 300),
        failover(5, 400, is_handover=True),
    ):
        changes.on_applied(entry)
    name = "trimast_master_leader_changes_total"
    for cause in ("drill", "failure", "transfer"):
        assert registry.get_sample_value(name, {"cause": cause}) == 1


def kill_leader(local_dir: Path | None, uid: int, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Send the request as a user of this machine, wait for the kill, and return the audit log."""
    monkeypatch.setattr(drill_routes, "STRIKE_DELAY_S", 0.0)
    monkeypatch.setattr(ConnectionOwners, "uid", lambda *_: uid)
    audited: list[str] = []

    async def audit(action: str) -> None:
        audited.append(action)

    async def story() -> None:
        killed = asyncio.Event()
        monkeypatch.setattr(os, "kill", lambda *_: killed.set())
        transport = SimpleNamespace(get_extra_info=lambda _name: ("127.0.0.1", 5050))
        call: Any = SimpleNamespace(request=SimpleNamespace(transport=transport), audit=audit)
        unused: Any = None
        await DrillRoutes("c", unused, unused, local_dir).kill_leader(call)
        await killed.wait()

    asyncio.run(story())
    return audited


def test_only_root_and_the_owner_can_kill_the_leader_of_a_local_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert kill_leader(tmp_path, 0, monkeypatch) == ["kill the leading master"]
    with pytest.raises(ApiError, match="and root may kill"):
        kill_leader(tmp_path, 4711, monkeypatch)
    with pytest.raises(ApiError, match="not made by trimast up"):
        kill_leader(None, 0, monkeypatch)


def test_a_master_beyond_loopback_is_not_local(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="local_dir is only for masters on loopback"):
        MasterConfig(data_dir=tmp_path, host="10.0.0.1", open=True, local_dir=tmp_path)


@pytest.mark.parametrize(
    ("durations_s", "error"),
    [
        ({TimedFault.STALL_DISK: 61}, "stall_disk_s must be 0, or from 10 to 60"),
        ({TimedFault.ISOLATE: 1}, "isolate_s must be 0, or from 2 to 60"),
        ({TimedFault.FREEZE: 5, TimedFault.ISOLATE: 5}, "only one of freeze_s, isolate_s"),
    ],
)
def test_a_drill_has_one_bounded_fault(durations_s: dict[TimedFault, int], error: str) -> None:
    with pytest.raises(ApiError, match=error):
        parse_drill(M1, durations_s, "")


def test_a_drill_is_active_until_its_fault_ends() -> None:
    changes = LeaderChanges(CollectorRegistry(), started_at_ms=0)
    drill = BeginDiskDrill(M1, 5, JobName(""))
    changes.on_applied(Entry(1, 1_000, drill))
    assert changes.find_active_drill(5_999) == drill
    assert changes.find_active_drill(6_000) is None
