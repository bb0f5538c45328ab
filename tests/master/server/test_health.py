"""A master is ready once it counts for the quorum."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from trimast.master.server.health import MasterHealth, validate_links, validate_ready
from trimast.replication.health import HealthReport
from trimast.replication.replicated_log import LogStatus, PeerStatus


def status(*, leader: str | None = "m2", reported: int = 5_000, applied: int = 5_000) -> LogStatus:
    return LogStatus(
        "m1", leader, False, 3, applied, applied, applied, 0, 0, leader_commit_index=reported
    )


@pytest.mark.parametrize(
    ("seen", "is_voter", "why"),
    [
        (status(), True, None),
        (status(applied=4_000), True, None),
        (status(applied=3_999), True, "this master is 1001 log entries behind"),
        (status(reported=0), True, "the leader has not sent its position in the log yet"),
        (status(leader=None), True, "this master knows no leader"),
        (status(), False, "this master is not a voter yet"),
    ],
)
def test_a_master_is_ready_once_it_counts_for_the_quorum(
    seen: LogStatus, is_voter: bool, why: str | None
) -> None:
    assert validate_ready(seen, is_voter=is_voter) == why


def test_a_follower_is_ready_only_with_a_link_to_each_master_that_the_leader_reaches() -> None:
    def validate(*, is_connected: bool, unreachable: tuple[str, ...]) -> str | None:
        leader = PeerStatus("m3", connected=True, health=HealthReport(unreachable=unreachable))
        return validate_links("m3", [PeerStatus("m1", is_connected), leader])

    assert "not connected to m1" in str(validate(is_connected=False, unreachable=()))
    assert validate(is_connected=False, unreachable=("m1",)) is None
    assert validate(is_connected=True, unreachable=()) is None


def test_a_master_that_must_refuse_all_clients_is_not_ready() -> None:
    def validate(*, has_rules: bool) -> str | None:
        replicated_log = Mock(status=status, membership=lambda: Mock(is_voter=True))
        leader_check = Mock(replicated_log=replicated_log)
        return MasterHealth(leader_check, list, lambda: None, lambda: has_rules).validate_ready()

    assert validate(has_rules=True) is None
    assert "trimast init --restore" in str(validate(has_rules=False))


@pytest.mark.parametrize("can_commit", [True, False])
@pytest.mark.parametrize("is_voter", [True, False])
def test_the_lack_of_a_majority_is_not_the_error_of_one_master(
    can_commit: bool, is_voter: bool
) -> None:
    log_status = replace(status(), can_commit=can_commit)
    replicated_log = Mock(
        status=lambda: log_status, membership=lambda: Mock(is_voter=is_voter, is_spare=False)
    )
    health = MasterHealth(Mock(replicated_log=replicated_log), list, lambda: None, lambda: True)
    assert (health.find_own_error() is None) is is_voter
    assert (health.validate_ready() is None) is (is_voter and can_commit)
