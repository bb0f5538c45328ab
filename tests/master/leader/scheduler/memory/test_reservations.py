"""The room that is set aside for jobs, and who must respect it."""

from collections import Counter

import pytest

from tests.harness.leader.led_cluster import AGENT, ONE_CORE
from trimast.master.leader.scheduler.memory.reservations import Purpose, Reservation, Reservations
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.parser import job_from_fields

JOB = JobName("job")
OTHER = AgentId("a2")


def reserve(*agents: AgentId, purpose: Purpose = Purpose.STARVATION) -> Reservation:
    return Reservation(purpose, "team", ONE_CORE, len(agents), Counter(agents), made_ms=0)


@pytest.mark.parametrize(
    ("purpose", "role", "yields"),
    [
        (Purpose.STARVATION, "team", True),
        (Purpose.STARVATION, "other", False),
        (Purpose.PREEMPTION, "team", False),
    ],
)
def test_only_a_long_wait_yields_to_a_higher_priority_of_its_role(
    purpose: Purpose, role: str, yields: bool
) -> None:
    job = job_from_fields({"name": JOB, "command": "x", "role": role, "priority": 1})
    assert reserve(AGENT, purpose=purpose).yields_to(job) == yields


@pytest.mark.parametrize(
    ("earlier", "later", "binds"),
    [
        (Purpose.STARVATION, Purpose.PREEMPTION, True),
        (Purpose.STARVATION, Purpose.STARVATION, False),
        (Purpose.PREEMPTION, Purpose.PREEMPTION, False),
    ],
)
def test_a_later_reservation_binds_only_if_it_is_stronger(
    earlier: Purpose, later: Purpose, binds: bool
) -> None:
    reservations = Reservations()
    reservations.put(JOB, reserve(AGENT, purpose=earlier))
    reservations.put(JobName("later"), reserve(AGENT, purpose=later))
    job = job_from_fields({"name": JOB, "command": "x"})
    assert (reservations.on(AGENT, job) == [ONE_CORE]) == binds


def test_a_new_reservation_releases_the_previous_one() -> None:
    reservations = Reservations()
    reservations.put(JOB, reserve(AGENT))
    reservations.put(JOB, reserve(OTHER))
    assert list(reservations.released) == [AGENT]
    reservations.clear_released()
    assert not reservations.released


def test_a_reservation_shrinks_with_each_start_until_it_is_gone() -> None:
    reservations = Reservations()
    reservations.put(JOB, reserve(AGENT, OTHER, OTHER))
    reservations.consume(JOB, {AGENT: 1, OTHER: 1})
    assert list(reservations.by_agent) == [OTHER]
    reservations.consume(JOB, {OTHER: 1})
    assert not reservations.by_job
