"""Container id, pid and address in reports."""

from msgspec.structs import replace

from agent.container_names import container_id
from agent.effects import RunProbe
from agent.events import DeadlinePassed, RunTasks
from agent.reports.container_status import status_of_executor, status_of_task
from tests.agent.executors.one_executor import EXECUTOR, agent_with_executor
from tests.agent.one_agent import (
    ADDRESS,
    KEY,
    agent_with_running_task,
    of_type,
    on_disk,
    run_order,
    said,
    started,
    welcomed_agent,
)
from trimast.model.checks import Check, Probe, ProbeKind
from trimast.model.container import ContainerInfo, Network
from trimast.model.container_status import ContainerStatus

BY_TCP = Check(Probe(ProbeKind.TCP, port=80))


def test_a_task_has_the_address_of_its_machine() -> None:
    state = agent_with_running_task().state
    told = ContainerStatus(container_id(KEY, 7), 42, ADDRESS)
    assert status_of_task(state, state.tasks[KEY]) == told


def test_a_task_with_its_own_network_has_no_address() -> None:
    state = agent_with_running_task().state
    task = state.tasks[KEY]
    task.metadata = replace(task.metadata, has_own_network=True)
    assert status_of_task(state, task) == ContainerStatus(container_id(KEY, 7), 42)


def test_a_task_behind_a_bridge_has_an_address_of_its_own() -> None:
    agent = welcomed_agent()
    [run] = run_order().tasks
    task = replace(run.task, container=ContainerInfo(network=Network.BRIDGE), check=BY_TCP)
    said(agent, RunTasks((replace(run, task=task),)))
    on_disk(agent)
    agent.handle(replace(started(), address="172.27.64.2"), 0)
    told = ContainerStatus(container_id(KEY, 7), 42, "172.27.64.2")
    assert status_of_task(agent.state, agent.state.tasks[KEY]) == told
    [probe] = of_type(agent.handle(DeadlinePassed(), BY_TCP.delay_ms), RunProbe)
    assert isinstance(probe, RunProbe)
    assert probe.address == "172.27.64.2"


def test_a_task_of_an_executor_has_the_executors_container() -> None:
    state = agent_with_executor().state
    executor = state.executors[EXECUTOR]
    told = status_of_executor(state, executor)
    assert told == ContainerStatus(
        container_id(EXECUTOR.process_key, executor.fence), executor.pid, ADDRESS
    )
