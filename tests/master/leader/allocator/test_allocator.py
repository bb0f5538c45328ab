"""The allocator offers agents to the least served framework, and examines only candidates."""

from collections.abc import Iterable

from trimast.master.leader.allocator.allocator import Allocation, Allocator
from trimast.master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.jobs.info import JOBS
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
