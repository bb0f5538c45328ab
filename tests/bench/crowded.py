"""Creates a registry with many tasks, like that of a large cluster after a long time."""

import math
from typing import Final

from trimast.master.registry.records import (
    AgentRecord,
    AgentState,
    FrameworkRecord,
    FrameworkState,
    TaskRecord,
)
from trimast.master.registry.state import RegistryState
from trimast.model.agent import AgentInfo, HeldTask, Incarnation
from trimast.model.command import CommandInfo
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import AgentId, FrameworkId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusSource, StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState

TASKS_AN_AGENT: Final = 1_000
FRAMEWORKS: Final = 10
_MADE_AT_MS: Final = 1_750_000_000_000
_TASK: Final = Resources.of({"cpus": 10, "mem": 16_000})
_AGENT: Final = Resources.of({"cpus": 64_000, "mem": 262_144_000})
_AWAY_MAX_MS: Final = 365 * 24 * 60 * 60 * 1000


def crowded_registry(
    tasks: int, tasks_an_agent: int = TASKS_AN_AGENT, frameworks: int = FRAMEWORKS
) -> RegistryState:
    """All tasks run and are acknowledged. Every value is a separate object, as if it came from its
    own command."""
    state = RegistryState(epoch=1)
    for number in range(frameworks):
        framework = FrameworkRecord(
            framework_id_of(number),
            framework_info(number),
            FrameworkState.DISCONNECTED,
            1,
            _MADE_AT_MS,
            _MADE_AT_MS,
        )
        state.frameworks[framework.framework_id] = framework
    for number in range(math.ceil(tasks / tasks_an_agent)):
        agent_id = agent_id_of(number)
        state.agents[agent_id] = AgentRecord(
            agent_id,
            agent_info(number),
            AgentState.ACTIVE,
            _MADE_AT_MS,
            _MADE_AT_MS,
            incarnation=incarnation_of(number),
        )
    for number in range(tasks):
        state.add_task(_task(number, tasks_an_agent, frameworks))
    return state


def agent_id_of(number: int) -> AgentId:
    return AgentId(f"A-{number}")


def agent_info(number: int) -> AgentInfo:
    return AgentInfo(f"host-{number}.example", 5051, _AGENT, boot_id=f"boot-{number}")


def incarnation_of(number: int) -> Incarnation:
    return Incarnation(
        id=f"{number:032x}", machine=f"machine-{number}", machine_name=f"host-{number}"
    )


def framework_id_of(number: int) -> FrameworkId:
    return FrameworkId(f"F-{number}")


def framework_info(number: int) -> FrameworkInfo:
    return FrameworkInfo(
        f"f{number}", failover_timeout_ms=_AWAY_MAX_MS, checkpoint=True, principal="admin"
    )


def held_by(agent: int, tasks_an_agent: int, frameworks: int = FRAMEWORKS) -> list[HeldTask]:
    """The tasks of this agent in the registry."""
    numbers = range(agent * tasks_an_agent, (agent + 1) * tasks_an_agent)
    return [_held(number, frameworks) for number in numbers]


def _held(number: int, frameworks: int) -> HeldTask:
    return HeldTask(framework_id_of(number % frameworks), TaskId(f"task-{number:07}"), number + 2)


def _task(number: int, tasks_an_agent: int, frameworks: int) -> TaskRecord:
    held = _held(number, frameworks)
    framework_id, task_id = held.framework_id, held.task_id
    agent_id = agent_id_of(number // tasks_an_agent)
    command = CommandInfo(f"sleep {number}", environment=(("NUMBER", str(number)),))
    resources = Resources.of(dict(_TASK.scalars))
    info = TaskInfo(task_id, f"task {number}", agent_id, resources, command)
    running = StatusUpdate(
        framework_id=framework_id,
        task_id=task_id,
        agent_id=agent_id,
        fence=held.fence,
        sequence=2,
        uuid=number.to_bytes(16, "big"),
        state=TaskState.RUNNING,
        source=StatusSource.EXECUTOR,
        timestamp_ms=_MADE_AT_MS + number,
    )
    return TaskRecord(
        framework_id,
        info,
        fence=held.fence,
        launched_at_ms=_MADE_AT_MS,
        state=TaskState.RUNNING,
        latest=running,
        sequence=2,
    )
