"""Roles share the cluster as a tree, within their limits and guarantees."""

from collections import Counter
from fractions import Fraction
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trimast.master.leader.allocator.role_tree import RoleTree
from trimast.master.registry.records import Participant, RoleRecord
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.jobs.info import JOBS
from trimast.model.resource_syntax import Quantities, Quantity
from trimast.model.resources import NOTHING, Resources

CORE = Resources.of({"cpus": 1_000})


def a_role(name: str, weight: int = 1, limit: int | None = None, guarantee: int = 0) -> RoleRecord:
    return RoleRecord(name, weight * 1_000, cores(limit), cores(guarantee or None))


def cores(number: int | None) -> Quantities:
    return Quantities(() if number is None else (Quantity("cpus", number * 1_000),))


def a_tree(*roles: RoleRecord, cpus: int = 12) -> RoleTree:
    tree = RoleTree(roles={role.name: role for role in roles})
    tree.resize_cluster(after=CORE.times(cpus))
    return tree


def in_roles(*roles: str) -> list[Participant]:
    """A framework for each of these."""
    return [Participant(FrameworkId(f"f{place}"), role) for place, role in enumerate(roles)]


def divided(tree: RoleTree, takers: list[Participant], agents: int = 12) -> list[int]:
    """How many equal agents each of them gets, if all become free at once."""
    for taker in takers:
        tree.add(taker)
    got = Counter[Participant]()
    for _ in range(agents):
        first = next((t for t in tree.least_served() if tree.allowed(t).get("cpus", 1)), None)
        if first is not None:
            tree.give(first, CORE)
            got[first] += 1
    return [got[taker] for taker in takers]


def test_roles_share_equally_however_many_frameworks_they_have() -> None:
    assert divided(a_tree(), in_roles("a", "a", "b")) == [3, 3, 6]
    assert divided(a_tree(), in_roles(*["a"] * 10, "b"))[-1] == 6


def test_the_frameworks_of_a_role_compete_with_its_sub_roles_as_one() -> None:
    """As a real Mesos does it."""
    roles = ("eng", "eng/a", "eng/b", "ops")
    assert divided(a_tree(), in_roles(*roles)) == [2, 2, 2, 6]
    weighted = divided(a_tree(a_role("eng", weight=2)), in_roles(*roles))
    assert (sum(weighted[:3]), weighted[3]) == (8, 4)


def test_a_framework_and_the_jobs_of_its_role_share_equally() -> None:
    takers = [Participant(FrameworkId("f"), "a"), Participant(JOBS, "a")]
    assert divided(a_tree(), takers) == [6, 6]


def test_of_many_roles_with_equal_shares_each_has_its_turn() -> None:
    """Otherwise someone could invent roles, and keep the resources from all newer ones."""
    tree, takers = a_tree(cpus=1), in_roles("a", "b", "c")
    served: list[Participant] = []
    for taker in takers:
        tree.add(taker)
    for _ in range(6):
        served.append(next(tree.least_served()))
        tree.give(served[-1], CORE)
        tree.set_used(served[-1], NOTHING)
    assert served == takers * 2


def test_little_use_in_the_past_counts() -> None:
    tree, [a, b] = a_tree(cpus=1_000), in_roles("a", "b")
    tree.add(a)
    tree.add(b)
    tree.set_past({"a": {"cpus": 0.001}})
    assert [*tree.least_served()] == [b, a]


def test_a_limit_binds_the_roles_below() -> None:
    tree = a_tree(a_role("eng", limit=3))
    assert divided(tree, in_roles("eng/a", "eng/b", "ops")) == [2, 1, 9]


def test_idle_reservations_count_for_the_limit_but_not_for_the_share() -> None:
    tree = a_tree(a_role("eng", limit=3))
    tree.set_idle("eng/a", CORE.times(2))
    assert divided(tree, in_roles("eng", "ops")) == [1, 11]
    tree.set_idle("eng/a", NOTHING)
    assert tree.allowed(in_roles("eng")[0]) == {"cpus": 2_000}


def test_a_guarantee_is_reserved_for_its_role() -> None:
    tree = a_tree(a_role("ops", guarantee=4))
    [eng, ops] = in_roles("eng", "ops")
    assert divided(tree, [eng]) == [8]
    assert tree.allowed(eng) == {"cpus": 0}
    assert divided(tree, [ops]) == [4]


def test_a_role_below_its_guarantee_may_use_the_last_resources() -> None:
    """Right after a failover, few agents are connected."""
    tree = a_tree(a_role("a", guarantee=4), a_role("b", guarantee=4), cpus=2)
    [a, b, other] = in_roles("a", "b", "other")
    assert (tree.allowed(a), tree.allowed(other)) == ({"cpus": 4_000}, {"cpus": 0})
    tree.set_used(b, CORE)
    assert tree.allowed(b) == {"cpus": 3_000}


def test_jobs_borrow_what_is_kept_for_roles_that_want_nothing() -> None:
    tree = a_tree(a_role("ops", guarantee=4))
    jobs, [ops] = Participant(JOBS, "eng"), in_roles("ops")
    tree.add(jobs)
    assert tree.allowed(jobs) == {"cpus": 12_000}
    tree.add(ops)
    assert tree.allowed(jobs) == {"cpus": 8_000}


def test_a_removed_limit_or_guarantee_has_no_effect_any_more() -> None:
    roles = {"a": a_role("a", limit=1), "b": a_role("b", guarantee=9)}
    tree = RoleTree(roles=roles)
    tree.resize_cluster(after=CORE.times(12))
    assert tree.allowed(in_roles("a")[0]) == {"cpus": 1_000}
    roles.clear()
    tree.apply_settings(["a", "b"])
    assert tree.allowed(in_roles("a")[0]) == {}
    assert not tree._root.kept_below


NAMES = ("a", "a/x", "a/x/y", "a/z", "b", "b/x", "*")
CHANGES = st.tuples(
    st.integers(0, 13), st.sampled_from(("add", "remove", "use", "give")), st.integers(0, 20)
)


@given(st.lists(CHANGES), st.lists(st.integers(1, 5), min_size=len(NAMES), max_size=len(NAMES)))
def test_the_order_equals_a_sort_of_the_whole_tree(
    changes: list[tuple[int, str, int]], weights: list[int]
) -> None:
    roles = [a_role(name, weight) for name, weight in zip(NAMES, weights, strict=True)]
    tree = a_tree(*roles, cpus=100)
    takers = in_roles(*NAMES, *NAMES)
    used: Counter[Participant] = Counter()
    for number, change, amount in changes:
        taker = takers[number]
        if change == "add":
            tree.add(taker)
        elif change == "remove":
            tree.remove(taker)
        elif change == "use" or taker not in tree:
            used[taker] = amount
            tree.set_used(taker, CORE.times(amount) if amount else NOTHING)
        else:
            used[taker] += amount
            tree.give(taker, CORE.times(amount) if amount else NOTHING)

    def share(*below: str) -> Fraction:
        """Of a role with all below it, by its weight."""
        name = "/".join(below)
        total = sum(n for t, n in used.items() if f"{t.role}/".startswith(f"{name}/"))
        return Fraction(total, weights[NAMES.index(name)])

    def shares(taker: Participant) -> list[Fraction]:
        parts = taker.role.split("/")
        of_roles = [share(*parts[: depth + 1]) for depth in range(len(parts))]
        group = sum(n for t, n in used.items() if t.role == taker.role)
        return [*of_roles, Fraction(group), Fraction(used[taker])]

    order = [*tree.least_served()]
    assert {*order} == {*tree.wanting}
    assert tree.in_order(reversed(order)) == order
    for earlier, later in pairwise(order):
        a, b = earlier.role.split("/"), later.role.split("/")
        common = next((i for i, (x, y) in enumerate(zip(a, b, strict=False)) if x != y), None)
        depth = min(len(a), len(b)) if common is None else common
        own = [shares(earlier)[depth], shares(later)[depth]]
        assert own[0] <= own[1], (earlier, later)


ENG, OPS = in_roles("eng", "ops")


def test_roles_that_neither_use_nor_want_anything_take_no_memory() -> None:
    tree = a_tree(
        a_role("limited", limit=1), a_role("owed", guarantee=1), a_role("weighted", weight=2)
    )
    [removed, finished, asking, assumed] = in_roles("removed", "finished", "asking", "assumed")
    tree.add(removed)
    tree.remove(removed)
    for resources in (CORE, NOTHING):
        tree.set_used(finished, resources)
        tree.set_idle("reserving", resources)
    tree.set_past({"former": {"cpus": 1.0}})
    tree.set_past({})
    with tree.assuming(used={assumed: CORE}):
        tree.allowed(asking)
    assert set(tree._root.children) == {"limited", "owed"}


def test_a_guarantee_outlives_the_frameworks_of_the_parent_role() -> None:
    tree = a_tree(a_role("eng/a", guarantee=4))
    tree.add(ENG)
    tree.remove(ENG)
    tree.set_used(Participant(JOBS, "eng/a"), CORE)
    assert tree.allowed(OPS) == {"cpus": 8_000}


@pytest.mark.parametrize("is_past", [False, True])
def test_usage_is_remembered_while_a_role_wants_nothing(is_past: bool) -> None:
    tree = a_tree()
    if is_past:
        tree.set_past({"eng": {"cpus": 1_000.0}})
    else:
        tree.set_used(ENG, CORE)
    tree.add(ENG)
    tree.add(OPS)
    assert tree.in_order([ENG, OPS]) == [OPS, ENG]


def test_idle_reservations_and_assumed_usage_are_part_of_a_guarantee() -> None:
    tree = a_tree(a_role("ops", guarantee=4))
    tree.set_idle("ops", CORE)
    assert tree.allowed(ENG) == {"cpus": 8_000}
    with tree.assuming(used={OPS: CORE}):
        assert tree.used("ops", "cpus") == 2_000
        assert tree.allowed(ENG) == {"cpus": 8_000}


def test_usage_on_a_draining_agent_takes_nothing_from_the_cluster() -> None:
    tree = a_tree(a_role("ops", guarantee=4))
    for used in (CORE.times(2), CORE):
        tree.set_used(ENG, used)
        tree.set_outside(AgentId("a1"), used)
        assert tree.allowed(ENG) == {"cpus": 8_000}


@pytest.mark.parametrize("is_wanting", [False, True])
@pytest.mark.parametrize(("used", "ahead"), [(1, [OPS]), (2, [OPS]), (3, [])])
def test_others_are_ahead_unless_their_share_is_larger(
    is_wanting: bool, used: int, ahead: list[Participant]
) -> None:
    tree = a_tree()
    tree.add(OPS)
    if is_wanting:
        tree.add(ENG)
    tree.set_used(ENG, CORE.times(3))
    tree.set_used(OPS, CORE.times(used))
    assert tree.ahead_of(ENG, released={ENG: CORE}) == ahead


@pytest.mark.parametrize(
    ("used", "asked", "exceeded"), [(1, "cpus", []), (2, "cpus", ["cpus"]), (3, "mem", [])]
)
def test_a_limit_stands_only_against_more_of_its_resource_than_is_left(
    used: int, asked: str, exceeded: list[str]
) -> None:
    tree = a_tree(a_role("eng", limit=2))
    tree.set_used(ENG, CORE.times(used))
    limits = tree.limits_against("eng", Resources.of({asked: 1_000}))
    assert [name for _, name, _, _ in limits] == exceeded


@pytest.mark.parametrize(
    ("used", "is_below", "can_spare"), [(1, True, False), (2, False, False), (3, False, True)]
)
def test_a_role_can_spare_what_exceeds_its_guarantee(
    used: int, is_below: bool, can_spare: bool
) -> None:
    tree = a_tree(a_role("eng", guarantee=2))
    tree.set_used(ENG, CORE.times(used))
    assert tree.is_below_guarantee("eng") == is_below
    assert tree.can_spare("eng", CORE, "ops") == can_spare


def test_queries_leave_no_empty_roles_in_the_tree() -> None:
    tree = a_tree(a_role("eng", guarantee=1))
    tree.add(Participant(JOBS, "eng"))
    assert tree.used("a", "cpus") == 0
    assert not tree.is_exceeded("b")
    assert tree.is_below_guarantee("eng/c")
    assert tree.times_owed("d", CORE, 1) == 0
    assert not tree.can_spare("e", CORE, "f")
    assert tree.ahead_of(Participant(JOBS, "g"), {}) == [Participant(JOBS, "eng")]
    assert list(tree._root.children) == ["eng"]
    assert list(tree._root.children["eng"].children) == [""]
