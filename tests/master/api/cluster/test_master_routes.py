"""Changes of the membership are validated, passed to the log, and their outcome is returned."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from trimast.master.api.cluster.master_routes import (
    MasterRoutes,
    MemberChange,
    Membership,
    NewMaster,
)
from trimast.master.api.errors import ApiError, NotLeader
from trimast.master.server.leader_check import LeaderCheck, await_callback
from trimast.master.server.operator_requests import LeadershipLost
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.model.ids import MasterId
from trimast.replication.config import PeerAddress
from trimast.replication.membership import (
    ChangeListener,
    ChangeOutcome,
    ChangeRefusalCause,
    ChangeRefused,
    Configuration,
    Member,
    MembershipChange,
    MembershipChanged,
    MembershipStatus,
    NewMember,
)

M1 = Member("disk-1", PeerAddress("one", 5053), "one:5052/one:5050")
M4 = Member("disk-4", PeerAddress("four", 5053), "four:5052/four:5050")
ONE = Configuration(1, {"m1": M1})
CHANGED = MembershipChanged(Configuration(2, {"m1": M1, "m4": M4}))
NEW = NewMaster("m4", "four:5053", "four:5052", "four:5050")


class FakeLog:
    """Responds to each change with `outcome`, and records the changes and the audited actions."""

    def __init__(self, outcome: ChangeOutcome = CHANGED) -> None:
        self.changes: list[MembershipChange] = []
        self.audited: list[str] = []
        self._outcome = outcome
        own = {MasterId("m1"): MasterAddress("one:5053", "one:5052", "one:5050")}
        directory = PeerDirectory(MasterId("m1"), own, lambda: ONE)
        self.routes = MasterRoutes(
            LeaderCheck(cast(Any, None), directory, cast(Any, self)),
            lambda change, _keep_size: await_callback(
                lambda done: self.change_members(change, done)
            ),
        )

    def membership(self) -> MembershipStatus:
        return MembershipStatus(ONE, "disk-1", is_voter=True, learners={"m4": 900, "m5": None})

    def change_members(self, change: MembershipChange, on_outcome: ChangeListener) -> None:
        self.changes.append(change)
        on_outcome(self._outcome)

    def request(self, change: MemberChange) -> Membership:
        async def audit(action: str) -> None:
            self.audited.append(action)

        async def claim(fence: int) -> None:
            assert fence == ONE.number

        call: Any = SimpleNamespace(audit=audit, claim=claim, outcome=None)
        return asyncio.run(self.routes.change_members(call, change))


def test_a_change_is_audited_and_passed_to_the_log() -> None:
    log = FakeLog()
    done = log.request(MemberChange((NEW,), ("m2",)))
    added = {"m4": NewMember(PeerAddress("four", 5053), "four:5052/four:5050")}
    assert log.changes == [MembershipChange(added, frozenset({"m2"}))]
    assert log.audited == ["add master m4, remove master m2"]
    assert done.configuration == 2
    assert [(m.id, m.raft, m.grpc, m.http, m.disk_id) for m in done.members] == [
        ("m1", "one:5053", "one:5052", "one:5050", "disk-1"),
        ("m4", "four:5053", "four:5052", "four:5050", "disk-4"),
    ]


def test_the_membership_names_masters_that_are_catching_up() -> None:
    shown = asyncio.run(FakeLog().routes.show_membership(cast(Any, None)))
    assert shown.learners == {"m4": 900, "m5": None}


@pytest.mark.parametrize(
    ("cause", "error", "status"),
    [
        (ChangeRefusalCause.NOT_LEADING, NotLeader, None),
        (ChangeRefusalCause.UNKNOWN, LeadershipLost, None),
        (ChangeRefusalCause.IN_PROGRESS, ApiError, 503),
        (ChangeRefusalCause.IMPOSSIBLE, ApiError, 409),
        (ChangeRefusalCause.UNREADY, ApiError, 409),
        (ChangeRefusalCause.NO_QUORUM, ApiError, 409),
    ],
)
def test_only_temporary_refusals_invite_a_retry(
    cause: ChangeRefusalCause, error: type[Exception], status: int | None
) -> None:
    with pytest.raises(error) as raised:
        FakeLog(ChangeRefused(cause, "because")).request(MemberChange((NEW,)))
    assert getattr(raised.value, "status", None) == status


@pytest.mark.parametrize(
    ("member", "words"),
    [
        (NewMaster("m/4", "a:1", "a:2", "a:3"), "'m/4' is not a valid master id"),
        (NewMaster("", "a:1", "a:2", "a:3"), "is not a valid master id"),
        (NewMaster("m4", "a", "a:2", "a:3"), "'a' should be host:port"),
        (NewMaster("m4", "a:1", "a:0", "a:3"), "'a:0'"),
        (NewMaster("m4", "a:1", "a:2", ""), "'' should be host:port"),
    ],
)
def test_invalid_masters_are_refused_before_the_log(member: NewMaster, words: str) -> None:
    log = FakeLog()
    with pytest.raises(ApiError, match=words):
        log.request(MemberChange((member,)))
    assert (log.changes, log.audited) == ([], [])
