"""The decisions of the autopilot."""

from random import Random

import pytest
from msgspec.structs import replace

from trimast.master.autopilot import policy
from trimast.master.autopilot.policy import Change, Goal, MasterView, QuorumView, Wait
from trimast.model.autopilot import Action, MasterCondition, WaitReason
from trimast.model.quorum import QuorumNeeds

VOTER = MasterView(id="", is_voter=True, condition=MasterCondition.HEALTHY, duration_s=20, zone="a")
SPARE = replace(VOTER, is_voter=False)
DEAD = replace(VOTER, condition=MasterCondition.UNREACHABLE)
STOPPED = replace(VOTER, condition=MasterCondition.STOPPED, duration_s=0)
ABSENT = replace(DEAD, is_voter=False, absent_s=policy.FORGET_EXCESS_AFTER_S)


def view_of(masters: list[MasterView]) -> QuorumView:
    named = [replace(master, id=f"m{number}") for number, master in enumerate(masters, 1)]
    return QuorumView(leader_id="m1", can_commit=True, masters=named)


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([SPARE], WaitReason.NO_SPARE),
        ([SPARE, SPARE], Action.PROMOTE),
        ([VOTER, VOTER, SPARE, SPARE], WaitReason.STEADY),
        ([VOTER, DEAD], WaitReason.NO_SPARE),
        ([VOTER, DEAD, SPARE], Action.SWAP),
        ([VOTER, DEAD, replace(SPARE, demotions=3)], WaitReason.SPARE_UNSTABLE),
        ([VOTER, replace(DEAD, duration_s=1), SPARE], WaitReason.GRACE_PERIOD),
        ([VOTER, STOPPED, SPARE], Action.SWAP),
        ([VOTER, replace(STOPPED, is_excused=True), SPARE], WaitReason.GRACE_PERIOD),
        ([VOTER, VOTER, DEAD], Action.DEMOTE),
        ([VOTER, VOTER, VOTER], WaitReason.SURPLUS),
        ([VOTER, VOTER, replace(SPARE, zone="b")], Action.SPREAD),
        ([VOTER, replace(VOTER, zone="b"), replace(SPARE, zone="b")], WaitReason.STEADY),
        ([VOTER, VOTER, ABSENT], WaitReason.STEADY),
        ([VOTER, VOTER, replace(ABSENT, absent_s=policy.FORGET_AFTER_S)], Action.FORGET),
        ([VOTER, VOTER, *[ABSENT] * (policy.ABSENT_MAX + 1)], Action.FORGET),
    ],
)
def test_a_leader_steers_toward_three_voters(others: list[MasterView], expected: str) -> None:
    decision = policy.decide(Goal(size=3), view_of([VOTER, *others]))
    assert (decision.action if isinstance(decision, Change) else decision.reason) == expected


@pytest.mark.parametrize(
    ("goal", "others", "expected"),
    [
        (Goal(size=3), [VOTER, VOTER, SPARE], True),
        (Goal(size=3), [VOTER, VOTER, ABSENT], False),
        (Goal(size=3), [SPARE], False),
        (Goal(size=3, is_on=False), [VOTER, VOTER, SPARE], False),
        (Goal(size=3, is_locking_out=True), [VOTER, VOTER, SPARE], False),
    ],
)
def test_a_leader_that_stops_waits_only_if_it_is_swapped(
    goal: Goal, others: list[MasterView], expected: bool
) -> None:
    view = view_of([STOPPED, *others])
    assert policy.can_hand_over(goal, view, "m1") == expected
    assert isinstance(policy.decide(goal, view), Change) == expected


def test_no_change_weakens_the_quorum() -> None:
    random = Random(0)
    for _ in range(3_000):
        others = [
            replace(
                random.choice([VOTER, SPARE]),
                condition=random.choice([*MasterCondition, *[MasterCondition.HEALTHY] * 4]),
                duration_s=random.choice([0, 5, 500]),
                zone=random.choice(["", "a", "b"]),
            )
            for _ in range(random.randrange(8))
        ]
        view = view_of([VOTER, *others])
        goal = Goal(size=random.choice([1, 3, 5]), is_on=random.random() < 0.8)
        assert isinstance(policy.decide(goal, replace(view, can_commit=False)), Wait)
        assert isinstance(policy.decide(replace(goal, is_locking_out=True), view), Wait)
        change = policy.decide(goal, view)
        if isinstance(change, Wait):
            continue
        healthy = {master.id for master in view.masters if master.is_healthy}
        before = {voter.id for voter in view.voters}
        after = before.difference(change.remove).union(change.add)
        assert len(after & healthy) >= len(before & healthy)
        assert len(after) >= min(len(before), goal.size)
        assert goal.is_on or after > before
        assert policy.validate_change(change, view) is None


@pytest.mark.parametrize(
    ("goal", "others", "expected"),
    [
        (Goal(size=3), [VOTER, VOTER], QuorumNeeds(3, lacks_masters=False)),
        (Goal(size=3), [SPARE], QuorumNeeds(3, lacks_masters=True)),
        (Goal(size=3), [SPARE, replace(ABSENT, duration_s=0)], QuorumNeeds(3, lacks_masters=False)),
        (Goal(size=5), [SPARE, SPARE], QuorumNeeds(5, lacks_masters=False)),
        (Goal(size=5), [VOTER, VOTER], QuorumNeeds(5, lacks_masters=True)),
        (Goal(size=1), [SPARE, SPARE], QuorumNeeds(1, lacks_masters=True)),
        (Goal(size=3), [VOTER, DEAD], QuorumNeeds(3, lacks_masters=True)),
        (Goal(size=3), [VOTER, DEAD, SPARE], QuorumNeeds(3, lacks_masters=False)),
        (Goal(size=3), [VOTER, replace(DEAD, duration_s=0)], QuorumNeeds(3, lacks_masters=False)),
        (Goal(size=3, is_on=False), [VOTER, DEAD, SPARE], QuorumNeeds(3, lacks_masters=True)),
        (Goal(size=3, is_on=False), [VOTER, VOTER, SPARE, SPARE], QuorumNeeds(5, False)),
    ],
)
def test_a_quorum_lacks_masters_only_if_waiting_cannot_help(
    goal: Goal, others: list[MasterView], expected: QuorumNeeds
) -> None:
    follower_view = replace(view_of([VOTER, *others]), can_commit=False)
    assert policy.find_needs(goal, follower_view) == expected
