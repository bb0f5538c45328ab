"""The states of instances, and where the output of their attempts is."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.recorded_attempts import a_job_with, an_attempt
from trimast.master.registry.jobs.attempts import EndReason
from trimast.master.registry.jobs.records import Instance
from trimast.master.registry.records import AgentState
from trimast.master.views.jobs.attempts import InstanceStates, locate_attempt, locate_outputs
from trimast.master.views.jobs.instance_rows import instance_row


def test_only_instances_that_have_begun_are_running() -> None:
    registry, job = a_job_with(count=4)
    registry.jobs.set_instance(job.info.name, 0, Instance(0))
    registry.jobs.set_instance(job.info.name, 1, Instance(0, is_prefetched=True))
    registry.jobs.set_instance(job.info.name, 3, Instance(0))
    assert InstanceStates(registry, job, 0, 4).letters == "rwwr"
    assert InstanceStates(registry, job, 0, 3).letters == "rww"


def test_outputs_are_grouped_by_state_and_agent() -> None:
    cluster = JobCluster()
    cluster.connect("a1", an_agent(cpus=2))
    cluster.submit(count=3)
    found = locate_outputs(cluster.registry, cluster.job(), 0, 4)
    assert [(group.state, group.agent_state, group.numbers) for group in found] == [
        ("running", "active", [0, 1]),
        ("waiting", "", [2]),
    ]


def test_a_result_beyond_a_lowered_count_is_still_located() -> None:
    registry, job = a_job_with(an_attempt(0), an_attempt(1), count=1)
    [location] = locate_outputs(registry, job, 0, 3)
    assert location.numbers == [0, 1]


def test_a_location_says_how_its_agent_can_be_reached() -> None:
    registry, job = a_job_with(an_attempt())
    [agent] = registry.agents.values()

    def shown() -> tuple[str, str]:
        [location] = locate_outputs(registry, job, 0, 1)
        assert instance_row(registry, job, 0).agent_http == location.agent_http
        return location.agent_state, location.agent_http

    assert shown() == ("active", "host:5051")
    registry.agents[agent.agent_id] = replace(agent, state=AgentState.UNREACHABLE)
    assert shown() == ("unreachable", "host:5051")
    registry.agents[agent.agent_id] = replace(agent, info=replace(agent.info, http_port=0))
    assert shown() == ("active", "")
    del registry.agents[agent.agent_id]
    assert shown() == ("removed", "")


@pytest.mark.parametrize(
    ("attempt", "expected"),
    [
        (None, (2, "done", True)),
        (2, (2, "done", True)),
        (1, (1, "cancelled", True)),
        (0, (0, "cancelled", False)),
    ],
)
def test_every_recorded_attempt_is_located(
    attempt: int | None, expected: tuple[int, str, bool]
) -> None:
    registry, job = a_job_with(
        an_attempt(reason=EndReason.NEVER_STARTED),
        an_attempt(attempt=1, exit_code=1),
        an_attempt(attempt=2),
    )
    found = locate_attempt(registry, job, 0, attempt)
    assert found is not None
    assert (found.attempt, found.state, found.has_output) == expected


def test_an_attempt_that_was_never_made_has_no_location() -> None:
    registry, job = a_job_with(an_attempt(), count=2)
    assert locate_attempt(registry, job, 0, attempt=1) is None
    assert locate_attempt(registry, job, 1, attempt=None) is None
