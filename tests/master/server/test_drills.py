from dataclasses import replace

import pytest
from prometheus_client import CollectorRegistry

from master.api.drills import validate_quorum
from master.registry.command import Entry
from master.registry.failovers import BeginDrill, Reconnections, RecordFailover
from master.server.health import validate_follower
from master.server.leader_changes import LeaderChanges
from master.server.supervision import Supervision, is_restarted_by
from replication.node.raft_log import PeerStatus
from trimast.model.ids import JobName, MasterId

PEER = PeerStatus("m2", "host", 5053, connected=True, contact_ago_ms=50, lag_entries=0)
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
