"""Scripts connect to the `hostname` in a response, so it is the agent's address, as in 1.0."""

import asyncio
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from tests.harness.leader.led_cluster import FRAMEWORK, TASK, a_cluster_with_agent_and_framework
from tests.harness.leader.recorded_attempts import ENDED_MS, a_job_with, an_attempt
from tests.harness.steps import finish_steps
from trimast.auth.principal import ANYBODY, acting_for
from trimast.master.api.frameworks.task_routes import TaskRoutes
from trimast.master.registry.state import RegistryState
from trimast.master.views.history import ClusterHistory
from trimast.master.views.jobs.attempts import attempt_rows
from trimast.master.views.jobs.instance_rows import instance_row
from trimast.master.views.jobs.report import report_job

ADDRESS = "10.0.0.7"
NAME = "node7"


def a_registry_with_a_named_agent() -> RegistryState:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    [agent] = cluster.registry.agents.values()
    info = replace(agent.info, hostname=ADDRESS)
    cluster.registry.agents[agent.agent_id] = replace(agent, info=info, machine_name=NAME)
    return cluster.registry


def test_a_task_has_the_address_and_the_name_of_its_agent() -> None:
    call: Any = SimpleNamespace(registry=a_registry_with_a_named_agent())
    with acting_for(ANYBODY):
        details = asyncio.run(TaskRoutes(ClusterHistory()).show_task(call, FRAMEWORK, TASK))
    assert details.hostname == ADDRESS
    assert details.agent_name == NAME


def test_the_rows_of_a_job_have_the_address_and_the_name_of_their_agent() -> None:
    [agent] = a_registry_with_a_named_agent().agents.values()
    registry, job = a_job_with(replace(an_attempt(exit_code=1), agent_id=agent.agent_id))
    registry.agents[agent.agent_id] = agent
    [attempt] = attempt_rows(registry, job, range(1))
    [group] = finish_steps(report_job(registry, job, None, ENDED_MS)).failure_groups
    for row in (attempt, instance_row(registry, job, 0), group.agents[0]):
        assert row.hostname == ADDRESS
        assert row.agent_name == NAME
