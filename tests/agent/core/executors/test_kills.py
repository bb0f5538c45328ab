"""Killing tasks that an executor runs."""

from tests.harness.agent.one_agent import KEY, of_type, said
from tests.harness.agent.one_executor import agent_with_executor, told
from trimast.agent.core.effects import KillProcess, TerminateProcess
from trimast.agent.core.events import KillTasks
from trimast.agent.core.executor_messages import EndTask
from trimast.model.agent_link import KillTask


def test_the_executor_gets_the_grace_period_of_the_order() -> None:
    agent = agent_with_executor()
    effects = said(agent, KillTasks((KillTask(*KEY, 500),)))
    assert told(effects) == [EndTask(KEY.task_id, 500)]
    assert of_type(effects, TerminateProcess, KillProcess) == []
    assert told(said(agent, KillTasks((KillTask(*KEY, None),)))) == [EndTask(KEY.task_id, None)]
