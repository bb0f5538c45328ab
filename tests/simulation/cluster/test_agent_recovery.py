"""Mesos' own tests of agent recovery, by name, with a cluster, two agents and a framework.

The number is that of the scenario. Executors are covered in `tests/agent/core/executors/`, and real
processes in `tests/integration/`.
"""

from tests.simulation.cluster.agent_actor import AgentActor
from tests.simulation.cluster.stage import Stage
from trimast.model.ids import TaskId
from trimast.model.task_lifecycle import TaskState


def staged(tasks: int = 1) -> tuple[Stage, AgentActor, TaskId]:
    """All tasks run. Returns an agent with running tasks, and the first of them."""
    stage = Stage(tasks)
    stage.until_all(TaskState.RUNNING)
    task = TaskId("t1")
    [agent] = [a for a in stage.agents if task in {key.task_id for key, _ in a.processes.running}]
    return stage, agent, task


def finish_all(agent: AgentActor) -> None:
    for launch in list(agent.processes.running):
        agent.processes.end(launch, exit_code=0)


def test_33_recover_task_status_update_manager() -> None:
    """An update that no master has received is sent again after the agent restarts."""
    stage, agent, task = staged()
    stage.partitioned.append(agent)
    stage.cut_links_of(agent)
    finish_all(agent)
    stage.wait(1_000)
    stage.crash(agent)
    stage.partitioned.clear()
    agent.begin()
    stage.until_all(TaskState.FINISHED)
    assert stage.framework.ends[task] == [TaskState.FINISHED]


def test_36_ping_timeout_during_recovery() -> None:
    """An agent answers pings while it is still looking for its tasks."""
    stage, agent, task = staged()
    stage.crash(agent)
    agent.processes.unanswered = []
    agent.begin()
    stage.wait(15_000)
    assert stage.framework.states[task] is TaskState.RUNNING
    assert agent.processes.unanswered
    agent.processes.respond()
    stage.wait(1_000)
    finish_all(agent)
    stage.until_all(TaskState.FINISHED)


def test_43_kill_task_after_a_restart() -> None:
    stage, agent, task = staged()
    stage.crash(agent)
    agent.begin()
    stage.wait(1_000)
    stage.framework.kill(task)
    stage.until_all(TaskState.KILLED)
    assert agent.processes.running == {}


def test_44_reboot() -> None:
    """Tasks are lost in a restart of the machine, and the agent keeps its id."""
    stage, agent, _ = staged()
    stage.crash(agent)
    agent.processes.reboot()
    agent.boot_id = "another boot"
    agent.begin()
    stage.until_all(TaskState.GONE)
    assert len(stage.masters.registry_log.state.agents) == 2, "there is no third one"


def test_48_register_disconnected_slave() -> None:
    """An agent without records registers as a new one; the tasks of the old one are unknown."""
    stage, agent, task = staged()
    stage.crash(agent)
    agent.processes.reboot()
    agent.lose_disk()
    agent.begin()
    registry = stage.masters.registry_log.state
    stage.until(lambda: len(registry.agents) == 3)
    stage.until(lambda: stage.framework.states[task] is TaskState.UNREACHABLE)


def test_49_reconcile_kill_task() -> None:
    """A kill that was ordered while the agent was down is sent when it is back."""
    stage, agent, task = staged()
    stage.crash(agent)
    stage.framework.kill(task)
    stage.wait(1_000)
    assert agent.processes.running
    agent.begin()
    stage.until_all(TaskState.KILLED)


def test_50_reconcile_shutdown_framework() -> None:
    """The tasks of a framework that was removed meanwhile are killed."""
    stage, agent, _ = staged(tasks=3)
    stage.crash(agent)
    stage.framework.tear_down()
    stage.wait(1_000)
    assert agent.processes.running
    agent.begin()
    stage.until(lambda: agent.processes.running == {})


def test_51_reconcile_tasks_missing_from_slave() -> None:
    """Tasks that the agent does not have are over, and their resources are free."""
    stage, agent, task = staged()
    stage.crash(agent)
    agent.processes.reboot()
    agent.lose_all_but_its_name()
    agent.begin()
    stage.until(lambda: stage.framework.states[task].is_terminal)
    registry = stage.masters.registry_log.state
    stage.until(lambda: all(used.is_empty for used in registry.used.values()))


def test_52_master_failover_while_the_agent_is_down() -> None:
    stage, agent, task = staged()
    stage.crash(agent)
    stage.depose()
    stage.wait(1_000)
    agent.begin()
    stage.wait(2_000)
    stage.framework.kill(task)
    stage.until_all(TaskState.KILLED)
    assert stage.starts == 1


def test_53_multiple_slaves() -> None:
    """The restart of one agent does not affect the other."""
    stage, agent, _ = staged(tasks=6)
    [other] = [each for each in stage.agents if each is not agent]
    untouched = set(other.processes.running)
    assert untouched
    stage.crash(agent)
    agent.processes.reboot()
    agent.boot_id = "another boot"
    agent.begin()
    stage.until(lambda: TaskState.GONE in stage.framework.states.values())
    stage.wait(5_000)
    assert untouched <= set(other.processes.running)


def test_54_restart_before_containerizer_launch() -> None:
    """A task that was accepted but not started has terminated, and never starts later."""
    stage = Stage()
    for agent in stage.agents:
        agent.processes.loses_orders = True
    stage.until(lambda: TaskState.STARTING in stage.framework.states.values())
    stage.framework.wanted = 0
    for agent in stage.agents:
        stage.crash(agent)
        agent.begin()
    stage.until(lambda: TaskState.DROPPED in stage.framework.states.values())
    for agent in stage.agents:
        agent.processes.loses_orders = False
    stage.wait(20_000)
    assert stage.starts == 0


def test_56_agent_restart_no_reregister() -> None:
    """An agent that does not reconnect is unreachable with its tasks, until it does."""
    stage, agent, task = staged()
    stage.partitioned.append(agent)
    stage.crash(agent)
    agent.begin()
    stage.until_all(TaskState.UNREACHABLE)
    stage.partitioned.clear()
    stage.until(lambda: stage.framework.states[task] is TaskState.RUNNING)
    assert stage.starts == 1
