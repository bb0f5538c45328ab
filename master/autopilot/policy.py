"""Decides, from the health of the masters, on at most one change of the voters.

Every change adds only healthy masters, and takes the vote from a healthy master only in exchange
for another. So none lowers the number of healthy voters. See `docs/decisions/0140`.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.model.autopilot import Action, MasterCondition, WaitReason
from trimast.model.quorum import QuorumNeeds
from trimast.replication.membership import is_majority, majority_of
from trimast.replication.storage.configuration_codec import MEMBERS_MAX

GRACE_S: Final = {
    MasterCondition.UNREACHABLE: 2.0,
    MasterCondition.IMPAIRED: 10.0,
    MasterCondition.CATCHING_UP: 30.0,
    MasterCondition.STOPPED: 0.0,
}
"""How long an unhealthy voter keeps its vote. A needless swap costs only one election.

A master cannot know whether its machine is restarted or destroyed, so a stop gets no grace.
"""
STABLE_S: Final = 1.0
"""How long a spare must have been healthy. Each recent loss of its vote multiplies this."""
STABLE_FACTOR: Final = 4
STABLE_MAX_S: Final = 300.0
SETTLED_S: Final = 10.0
"""The additional time for a change that repairs nothing."""
FORGET_AFTER_S: Final = 72 * 3600.0
ABSENT_MAX: Final = 5
FORGET_EXCESS_AFTER_S: Final = 600.0
"""The time for absent masters beyond `ABSENT_MAX`, which bounds them at any rate of turnover."""
TOLERANT_SIZE_MIN: Final = 3
_USABLE: Final = (MasterCondition.HEALTHY, MasterCondition.CATCHING_UP)


class MasterView(Struct, frozen=True, kw_only=True):
    """What the leader knows about one master.

    Attributes:
        duration_s: How long it has been healthy, or how long it has not been.
        absent_s: How long it has been absent while the cluster had a quorum.
        demotions: How often it has recently lost its vote.
        unreachable: The voters that it cannot reach.
        is_excused: Whether its faults are planned, as in a drill, so that it keeps its vote.
    """

    id: str
    is_voter: bool
    condition: MasterCondition
    duration_s: float
    absent_s: float = 0.0
    demotions: int = 0
    zone: str = ""
    unreachable: tuple[str, ...] = ()
    is_excused: bool = False

    @property
    def is_healthy(self) -> bool:
        return self.condition is MasterCondition.HEALTHY

    def is_stable(self, extra_s: float = 0.0) -> bool:
        needed_s: float = min(STABLE_S * STABLE_FACTOR**self.demotions, STABLE_MAX_S)
        return self.is_healthy and self.duration_s >= needed_s + extra_s

    def has_failed(self, extra_s: float = 0.0) -> bool:
        if self.is_healthy or self.is_excused:
            return False
        return self.duration_s >= GRACE_S[self.condition] + extra_s


class Goal(Struct, frozen=True, kw_only=True):
    """What the operator wants.

    Attributes:
        size: The wanted number of voters.
        is_on: If False, no master loses its vote, and spares are promoted whatever the size.
        may_forget: Whether the keys of absent masters may be revoked.
    """

    size: int
    is_on: bool = True
    is_locking_out: bool = False
    may_forget: bool = True


class QuorumView(Struct, frozen=True, kw_only=True):
    """The voters and the other masters, as `leader_id` sees them."""

    leader_id: str
    can_commit: bool
    masters: Sequence[MasterView]

    @property
    def voters(self) -> list[MasterView]:
        return [master for master in self.masters if master.is_voter]

    @property
    def spares(self) -> list[MasterView]:
        return [master for master in self.masters if not master.is_voter]

    @property
    def healthy_zones(self) -> Counter[str]:
        """The number of healthy voters in each zone. Those without a zone share the zone ""."""
        return Counter(voter.zone for voter in self.voters if voter.is_healthy)

    @property
    def failure_tolerance(self) -> int:
        return max(0, self.healthy_zones.total() - majority_of(len(self.voters)))

    @property
    def survives_zone_loss(self) -> bool | None:
        if not any(voter.zone for voter in self.voters):
            return None
        zones = self.healthy_zones
        return is_majority(zones.total() - max(zones.values(), default=0), len(self.voters))


class Change(Struct, frozen=True):
    """One automatic change. For FORGET, `remove` names the master whose key is revoked."""

    action: Action
    detail: str
    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()


class Wait(Struct, frozen=True):
    """The decision to change nothing now."""

    reason: WaitReason
    detail: str


def decide(goal: Goal, view: QuorumView) -> Change | Wait:
    """Return the most urgent change that is safe now, or the reason for waiting."""
    if not view.can_commit:
        return Wait(WaitReason.NO_QUORUM, "nothing is changed without a quorum")
    if goal.is_locking_out:
        return Wait(WaitReason.LOCKOUT, "nothing is changed during a lockout")
    if not goal.is_on:
        return _promote(MEMBERS_MAX, view) or _explain_off(view)
    return (
        _swap(view)
        or _promote(goal.size, view)
        or _demote(goal.size, view)
        or _spread(view)
        or _forget(goal, view)
        or _explain(goal, view)
    )


def validate_change(change: Change, view: QuorumView) -> str | None:
    """Return why a change that has begun must not be completed, or None."""
    healthy = {master.id for master in view.masters if master.is_healthy}
    if failed := set(change.add) - healthy:
        return f"{min(failed)} is no longer healthy"
    recovered = healthy.intersection(change.remove)
    if recovered and change.action is not Action.SPREAD:
        return f"{min(recovered)} has recovered"
    return None


def can_hand_over(goal: Goal, view: QuorumView, master_id: str) -> bool:
    """Return whether a spare can take the vote of a master that is stopping, given a quorum."""
    if not goal.is_on or goal.is_locking_out or len(view.voters) == 1:
        return False
    is_due = any(voter.id == master_id and voter.has_failed() for voter in view.voters)
    return is_due and any(spare.condition in _USABLE for spare in view.spares)


def find_needs(goal: Goal, view: QuorumView) -> QuorumNeeds:
    """Return what the quorum needs. The view may be that of a follower."""
    voters = len(view.voters)
    decision = decide(replace(goal, may_forget=False), replace(view, can_commit=True))
    reason = decision.reason if isinstance(decision, Wait) else WaitReason.CHANGING
    if goal.is_on:
        wanted = max(goal.size, voters)
        lacks_masters = reason is WaitReason.NO_SPARE
    elif reason in (WaitReason.CHANGING, WaitReason.SPARE_UNSTABLE):
        wanted = voters + _count_to_next_odd(view)
        lacks_masters = False
    else:
        wanted = voters
        lacks_masters = any(voter.has_failed() for voter in view.voters)
    return QuorumNeeds(wanted, lacks_masters or wanted < TOLERANT_SIZE_MIN)


def _swap(view: QuorumView) -> Change | None:
    failed = _find_failed_voter(view)
    spares = _rank_spares(view)
    if failed is None or not spares:
        return None
    detail = f"swap {failed.id}, which is {_describe(failed)}, for {spares[0]}"
    return Change(Action.SWAP, detail, add=(spares[0],), remove=(failed.id,))


def _promote(size: int, view: QuorumView) -> Change | None:
    """Grow to the next odd number, since an even number tolerates no more failures."""
    needed = _count_to_next_odd(view)
    spares = _rank_spares(view)[:needed]
    if len(view.voters) + needed > size or len(spares) < needed:
        return None
    return Change(Action.PROMOTE, f"promote {' and '.join(spares)}", add=tuple(spares))


def _demote(size: int, view: QuorumView) -> Change | None:
    failed = _find_failed_voter(view, SETTLED_S)
    if failed is None or len(view.voters) <= size:
        return None
    detail = f"demote {failed.id}, which is {_describe(failed)} and exceeds the wanted size"
    return Change(Action.DEMOTE, detail, remove=(failed.id,))


def _spread(view: QuorumView) -> Change | None:
    """Move a vote to a zone with at least two fewer, so that no later move undoes it."""
    followers = [voter for voter in view.voters if voter.id != view.leader_id]
    spares = [
        spare
        for spare in view.spares
        if spare.zone and spare.is_stable(SETTLED_S) and not spare.unreachable
    ]
    is_settled = all(voter.is_stable(SETTLED_S) for voter in view.voters)
    if not (followers and spares and is_settled):
        return None
    zones = view.healthy_zones
    voter = max(followers, key=lambda master: zones[master.zone])
    spare = min(spares, key=lambda master: zones[master.zone])
    if zones[voter.zone] - zones[spare.zone] < 2:
        return None
    detail = f"swap {voter.id} for {spare.id}, to move a vote to zone {spare.zone}"
    return Change(Action.SPREAD, detail, add=(spare.id,), remove=(voter.id,))


def _forget(goal: Goal, view: QuorumView) -> Change | None:
    absent = [spare for spare in view.spares if spare.absent_s >= FORGET_EXCESS_AFTER_S]
    if not absent or not goal.may_forget:
        return None
    oldest = max(absent, key=lambda master: master.absent_s)
    if oldest.absent_s < FORGET_AFTER_S and len(absent) <= ABSENT_MAX:
        return None
    return Change(Action.FORGET, f"forget {oldest.id}, which stays absent", remove=(oldest.id,))


def _explain(goal: Goal, view: QuorumView) -> Wait:
    unhealthy = [voter for voter in view.voters if not voter.is_healthy]
    if unhealthy:
        problem = ", ".join(f"{voter.id} is {_describe(voter)}" for voter in unhealthy)
        needed = 1
        # All masters reconnect after each change, and look absent briefly.
        if not any(voter.has_failed() for voter in unhealthy):
            return Wait(WaitReason.GRACE_PERIOD, f"{problem}, but may still recover")
    elif len(view.voters) < goal.size:
        problem = f"the quorum has {len(view.voters)} of {goal.size} voters"
        needed = _count_to_next_odd(view)
    elif len(view.voters) > goal.size:
        detail = f"{len(view.voters)} masters vote instead of {goal.size}: trimast master remove ID"
        return Wait(WaitReason.SURPLUS, detail)
    else:
        names = ", ".join(voter.id for voter in view.voters)
        return Wait(WaitReason.STEADY, f"all voters are healthy: {names}")
    missing = needed - _count_possible_spares(view)
    if missing > 0:
        masters = "one more master" if missing == 1 else "two more masters"
        return Wait(WaitReason.NO_SPARE, f"{problem}; the autopilot waits for {masters} to join")
    if len(_rank_spares(view)) < needed:
        return Wait(WaitReason.SPARE_UNSTABLE, f"{problem}; a spare must stay healthy for longer")
    return Wait(WaitReason.GRACE_PERIOD, f"{problem}, but may still recover")


def _explain_off(view: QuorumView) -> Wait:
    has_enough = _count_possible_spares(view) >= _count_to_next_odd(view)
    if len(view.voters) < MEMBERS_MAX and has_enough:
        return Wait(WaitReason.SPARE_UNSTABLE, "a spare must stay healthy for longer")
    return Wait(
        WaitReason.OFF,
        "new masters vote in pairs, and replace no failed ones: trimast master autopilot on",
    )


def _count_possible_spares(view: QuorumView) -> int:
    """Count the spares that may soon vote. A master that has just joined has not met them all."""
    return sum(spare.condition in _USABLE or not spare.has_failed() for spare in view.spares)


def _count_to_next_odd(view: QuorumView) -> int:
    return 1 + len(view.voters) % 2


def _find_failed_voter(view: QuorumView, extra_s: float = 0.0) -> MasterView | None:
    """Return the voter that is of least use, or None."""
    if len(view.voters) == 1:
        return None  # A change needs a voter that stays.
    failed = [voter for voter in view.voters if voter.has_failed(extra_s)]
    # An impaired leader first gives way by itself. One that stops saves that election.
    failed = [
        voter
        for voter in failed
        if voter.id != view.leader_id or voter.condition is MasterCondition.STOPPED
    ]
    return max(failed, key=lambda voter: (voter.absent_s, voter.duration_s), default=None)


def _rank_spares(view: QuorumView) -> list[str]:
    return rank_spares(view, [spare for spare in view.spares if spare.is_stable()])


def rank_spares(view: QuorumView, spares: Sequence[MasterView]) -> list[str]:
    """Order spares so that each is from the zone that has the fewest voters by then."""
    zones = view.healthy_zones
    remaining = list(spares)
    ranked: list[str] = []
    while remaining:
        best = min(remaining, key=lambda spare: (zones[spare.zone], spare.demotions, spare.id))
        remaining.remove(best)
        zones[best.zone] += 1
        ranked.append(best.id)
    return ranked


def _describe(master: MasterView) -> str:
    return master.condition.replace("_", " ")
