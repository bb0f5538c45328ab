"""The agents that are reserved for a job that has waited a long time."""

from master.jobs.keeping_free import choose_agents_to_reserve
from tests.master.jobs.test_placing import a_job, a_room
from trimast.model.ids import AgentId
from trimast.model.resources import Resources

A1, A2, A3 = AgentId("a1"), AgentId("a2"), AgentId("a3")


def test_one_instance_needs_the_agent_that_lacks_least() -> None:
    rooms = [a_room("a1", 1), a_room("a2", 5), a_room("a3", 0, cpus=4)]
    assert choose_agents_to_reserve(a_job(cpus=6), rooms, {}) == {A2}


def test_a_job_that_starts_together_needs_room_for_all_instances() -> None:
    rooms = [a_room("a1", 1), a_room("a2", 5), a_room("a3", 8)]
    together = a_job(cpus=4, count=4, gang=True)
    assert choose_agents_to_reserve(together, rooms, {}) == {A2, A3}
    assert choose_agents_to_reserve(a_job(cpus=4, count=7, gang=True), rooms, {}) == set()


def test_what_services_use_does_not_become_free() -> None:
    rooms = [a_room("a1", 1), a_room("a2", 5)]
    lasting = {A2: Resources.of({"cpus": 3_000})}
    assert choose_agents_to_reserve(a_job(cpus=6), rooms, lasting) == {A1}


def test_nothing_is_kept_for_a_job_that_fits_nowhere() -> None:
    assert choose_agents_to_reserve(a_job(cpus=9), [a_room("a1", 8)], {}) == set()
