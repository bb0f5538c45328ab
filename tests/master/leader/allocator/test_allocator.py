"""The allocator offers agents to the least served framework, and examines only candidates."""

from collections.abc import Iterable

import pytest

from trimast.master.leader.allocator.allocator import (
    RECONSIDERED_MAX,
    Allocation,
    Allocator,
    is_worth_offering,
)
from trimast.master.leader.allocator.pacer import Prospect
from trimast.master.registry.records import Participant, RoleRecord
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.jobs.info import JOBS
from trimast.model.resource_syntax import Quantities, Quantity
from trimast.model.resources import NOTHING, Resources

A1, A2, A3 = AgentId("a1"), AgentId("a2"), AgentId("a3")
F1, F2 = (Participant(FrameworkId(name), "*") for name in ("f1", "f2"))
DB = Participant(FrameworkId("f2"), "db")
JOBS_OF_ALL = Participant(JOBS, "*")
NODE = Resources.of({"cpus": 9_000, "mem": 18_000_000})


class Free:
    """Free resources of agents; counts how often they are read."""

    def __init__(self, *agent_ids: AgentId, resources: Resources = NODE) -> None:
        self.free = dict.fromkeys(agent_ids, resources)
        self.looked_at: list[AgentId] = []

    def __call__(self, agent_id: AgentId) -> Resources:
        self.looked_at.append(agent_id)
        return self.free[agent_id]


def an_allocator(agents: Iterable[AgentId], *takers: Participant) -> Allocator:
    allocator = Allocator()
    for agent_id in agents:
        allocator.add_agent(agent_id, NODE)
    allocator.add(takers)
    return allocator


def allocate(allocator: Allocator, free: Free, now_ms: int = 0) -> list[Allocation | Participant]:
    return list(allocator.allocate(free, now_ms, checks_max=100))


def test_each_agent_is_offered_to_the_framework_with_the_smallest_share() -> None:
    allocator = an_allocator((A1, A2), F1, F2)
    assert allocate(allocator, Free(A1, A2)) == [(A1, F1, NODE), (A2, F2, NODE)]


def test_a_framework_with_a_larger_share_waits() -> None:
    allocator = an_allocator([A1], F1, F2)
    allocator.order.set_used(F1, NODE)
    assert allocate(allocator, Free(A1)) == [(A1, F2, NODE)]


def test_reserved_resources_go_to_their_role_and_the_rest_to_others() -> None:
    allocator = an_allocator([A1], F1)
    allocator.add([DB])
    free = Free(A1, resources=Resources.of({"cpus": 1_000, "cpus(db)": 2_000}))
    assert allocate(allocator, free) == [
        (A1, F1, Resources.of({"cpus": 1_000})),
        (A1, DB, Resources.of({"cpus(db)": 2_000})),
    ]


def test_an_agent_that_no_framework_wants_is_not_examined_again() -> None:
    allocator, free = an_allocator([A1], F1), Free(A1)
    allocator.filters.add(F1, A1, NODE, until_ms=100)
    assert allocate(allocator, free) == []
    assert allocate(allocator, free) == []
    assert free.looked_at == [A1]
    allocator.reconsider(allocator.filters.drop_expired(100))
    assert allocate(allocator, free, now_ms=100) == [(A1, F1, NODE)]


def test_a_new_framework_makes_all_agents_candidates() -> None:
    allocator, free = an_allocator((A1, A2)), Free(A1, A2)
    assert allocate(allocator, free) == []
    allocator.add([F1])
    assert allocate(allocator, free) == [(A1, F1, NODE), (A2, F1, NODE)]


def test_a_call_examines_a_limited_number_of_agents() -> None:
    allocator, free = an_allocator((A1, A2, A3), F1), Free(A1, A2, A3)
    assert [row[0] for row in allocator.allocate(free, 0, checks_max=3)] == [A1, A2]
    assert [row[0] for row in allocator.allocate(free, 0, checks_max=3)] == [A3]
    assert not allocator.candidates


def test_removed_agents_are_not_offered() -> None:
    allocator, free = an_allocator((A1, A2), F1), Free(A1, A2)
    allocator.remove_agent(A1)
    assert allocate(allocator, free) == [(A2, F1, NODE)]
    assert allocator.order.cluster == dict(NODE.scalars)


def test_suppressed_frameworks_get_no_offers() -> None:
    allocator = an_allocator([A1], F1)
    allocator.remove([F1])
    assert allocate(allocator, Free(A1)) == []


def test_very_small_remainders_are_not_offered() -> None:
    allocator = an_allocator([A1], F1)
    crumbs = Free(A1, resources=Resources.of({"cpus": 9, "mem": 31_000}))
    assert allocate(allocator, crumbs) == []


def test_jobs_get_one_turn_when_they_are_next_and_awake() -> None:
    allocator = an_allocator([A1], F1)
    allocator.order.set_used(F1, NODE)
    allocator.wake(JOBS_OF_ALL)
    assert allocate(allocator, Free(A1)) == [JOBS_OF_ALL, (A1, F1, NODE)]
    allocator.wake(JOBS_OF_ALL)
    assert allocate(allocator, Free(A1)) == [JOBS_OF_ALL], "also without a candidate"
    assert allocate(allocator, Free(A1)) == []


def test_what_frameworks_have_not_used_goes_to_jobs_then_to_others_then_to_them() -> None:
    def taker(*passed_by: Participant, of: Resources = NODE) -> Participant:
        allocator.order.set_used(F1, NOTHING)
        allocator.order.set_used(F2, NODE)
        allocator.reconsider([A1])
        passed = dict.fromkeys(passed_by, of)
        if JOBS_OF_ALL in allocator.order:
            allocator.wake(JOBS_OF_ALL)
        first = next(allocator.allocate(Free(A1), 0, checks_max=100, passed_on=lambda _: passed))
        return first if isinstance(first, Participant) else first[1]

    allocator = an_allocator([A1], F1, F2, JOBS_OF_ALL)
    allocator.order.set_used(JOBS_OF_ALL, NODE + NODE)
    assert (taker(), taker(F1)) == (F1, JOBS_OF_ALL)
    assert taker(F1, of=Resources.of({"mem": 9_000})) == F1, "more has become free"
    allocator.remove([JOBS_OF_ALL])
    assert (taker(F1), taker(F1, F2)) == (F2, F1)


def test_who_is_next_would_get_resources_that_become_free() -> None:
    allocator = an_allocator([A1], F1, JOBS_OF_ALL)
    part = Resources.of({"cpus": 1_000, "mem": 1_000_000})
    allocator.order.set_used(JOBS_OF_ALL, NODE)

    def is_next(now_ms: int) -> bool:
        return allocator.is_next(JOBS_OF_ALL, A1, part, lambda role: role == "fits", now_ms)

    assert not is_next(0)
    allocator.filters.add(F1, A1, part, until_ms=100)
    assert is_next(0), "the framework does not want so little"
    assert not is_next(200)
    allocator.wake(Participant(JOBS, "other"))
    assert is_next(0)
    allocator.wake(Participant(JOBS, "fits"))
    assert not is_next(0)


@pytest.mark.parametrize(
    ("name", "least"), [("cpus", 10), ("cpus(db)", 10), ("mem", 32_000), ("mem(db)", 32_000)]
)
def test_a_minimum_of_either_cpus_or_memory_is_worth_offering(name: str, least: int) -> None:
    assert is_worth_offering(Resources.of({name: least}))
    assert not is_worth_offering(Resources.of({name: least - 1, "disk": 1_000_000}))


@pytest.mark.parametrize(
    ("count", "is_swept"), [(RECONSIDERED_MAX, False), (RECONSIDERED_MAX + 1, True)]
)
def test_a_new_framework_sweeps_only_a_large_cluster(count: int, is_swept: bool) -> None:
    allocator = an_allocator(AgentId(f"a{number}") for number in range(count))
    allocator.candidates.clear()
    allocator.add([F1])
    assert allocator.pacer.can_sweep == is_swept
    assert bool(allocator.candidates) != is_swept


def test_an_offer_uses_up_the_ticket_from_a_sweep() -> None:
    allocator = an_allocator([A1], F1)
    allocator.pacer.give_ticket(F1, A1)
    allocate(allocator, Free(A1))
    assert not allocator.pacer.ticket_holders(A1)
    allocator.pacer.begin_sweep(F1)
    assert allocator.pacer.sweep(lambda *_: Prospect.WANTED, checks_max=10) == [A1]


def test_a_removed_agent_is_neither_held_back_nor_paid_for() -> None:
    allocator = an_allocator([A1], F1)
    allocator.held_back[A1] = None
    allocator.pacer.give_ticket(F1, A1)
    allocator.remove_agent(A1)
    assert allocator.take_held_back() == []
    assert not allocator.pacer.ticket_holders(A1)


def test_a_framework_is_removed_in_all_of_its_roles() -> None:
    allocator = an_allocator([A1], F1, F2, DB)
    allocator.remove_framework(F2.framework_id)
    assert list(allocator.order.least_served()) == [F1]
    assert not allocator.may_offer(DB, A1, NODE, now_ms=0)


def test_a_call_stops_as_soon_as_its_checks_are_used_up() -> None:
    allocator = an_allocator((A1, A2), F1)
    assert list(allocator.allocate(Free(A1, A2), 0, checks_max=2)) == [(A1, F1, NODE)]


def test_jobs_do_not_overtake_frameworks_on_agents_that_are_yet_to_be_examined() -> None:
    allocator = an_allocator((A1, A2), F1)
    allocator.wake(JOBS_OF_ALL)
    assert list(allocator.allocate(Free(A1, A2), 0, checks_max=1)) == [(A1, F1, NODE)]


@pytest.mark.parametrize(("limit_milli", "held_back"), [(0, [A1]), (20_000, [])])
def test_an_agent_is_held_back_only_if_a_limit_cuts_its_offer(
    limit_milli: int, held_back: list[AgentId]
) -> None:
    allocator = an_allocator([A1], DB)
    limit = Quantities((Quantity("cpus", limit_milli),))
    allocator.order.roles = {"db": RoleRecord("db", limit=limit)}
    allocator.order.apply_settings(["db"])
    allocate(allocator, Free(A1))
    assert allocator.take_held_back() == held_back


def test_jobs_keep_what_is_too_small_to_offer() -> None:
    allocator = an_allocator([A1], F1, JOBS_OF_ALL)
    allocator.order.set_used(JOBS_OF_ALL, NODE)
    assert allocator.is_next(JOBS_OF_ALL, A1, Resources.of({"cpus": 1}), lambda _: False, 0)
