"""Starts are checked against the free resources of each agent, whatever the leader assumed."""

from tests.harness.registry.job_story import A1, A2, JOB, started, story
from trimast.master.registry.jobs.starts import AgentAssignment, StartInstances
from trimast.master.registry.jobs.submission import ControlJob, JobAction
from trimast.model.refusal import Refused


def test_new_instances_may_be_spread_over_agents_in_any_order() -> None:
    assert started(story(), (A1, (2, 3)), (A2, (0, 1))) == [
        "job.2.0",
        "job.3.0",
        "job.0.0",
        "job.1.0",
    ]


def test_instances_for_which_there_is_no_room_wait() -> None:
    told = story()
    assert started(told, (A1, (0, 1, 2))) == ["job.0.0", "job.1.0"]
    assert list(told.state.jobs.waiting[JOB]) == [2]
    assert started(told, (A2, (2,))) == ["job.2.0"]


def test_an_instance_is_not_started_twice() -> None:
    told = story()
    assert started(told, (A1, (0,))) == ["job.0.0"]
    assert started(told, (A2, (0,))) == []


def test_numbers_beyond_the_next_ones_are_ignored() -> None:
    told = story(count=2)
    assert started(told, (A1, (1,))) == []
    assert started(told, (A1, (0, 1, 2))) == ["job.0.0", "job.1.0"]


def test_a_held_job_starts_nothing() -> None:
    told = story()
    told.decide(ControlJob(JOB, JobAction.HOLD))
    assert isinstance(told.decide(StartInstances(JOB, (AgentAssignment(A1, (0,)),))), Refused)
