"""Derives the events of the operator API from committed commands."""

from msgspec import Struct

from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable
from trimast.master.registry.command import Command
from trimast.master.registry.frameworks.registration import (
    AdmitFramework,
    MarkFrameworkDisconnected,
    RemoveFramework,
)
from trimast.master.registry.frameworks.tasks import (
    LaunchGroup,
    LaunchTask,
    MarkTaskGone,
    UpdateTaskStatus,
)
from trimast.master.registry.job_commands.reports import UpdateInstanceStatuses
from trimast.master.registry.job_commands.starts import PrefetchInstances, StartInstances
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.registry_view import reachability_status
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.jobs.info import JOBS
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusUpdate


class TaskAdded(Struct, frozen=True):
    task: TaskRecord


class TaskUpdated(Struct, frozen=True):
    """A task has a new status, reported by its agent or by the master."""

    update: StatusUpdate


class AgentAdded(Struct, frozen=True):
    """An agent has registered, reconnected or changed."""

    agent_id: AgentId


class AgentRemoved(Struct, frozen=True):
    agent_id: AgentId


class FrameworkAdded(Struct, frozen=True):
    """A framework was added. The tasks of jobs also have a framework while any exist."""

    framework_id: FrameworkId


class FrameworkUpdated(Struct, frozen=True):
    framework_id: FrameworkId


class FrameworkRemoved(Struct, frozen=True):
    framework_id: FrameworkId


ClusterEvent = (
    TaskAdded
    | TaskUpdated
    | AgentAdded
    | AgentRemoved
    | FrameworkAdded
    | FrameworkUpdated
    | FrameworkRemoved
)


def cluster_events(
    registry: RegistryState, command: Command, outcome: Outcome, wall_ms: int
) -> list[ClusterEvent]:
    """Return the events that a command causes. Call this right after applying it.

    Agent connections are not committed, so the caller reports them.
    """
    if isinstance(outcome, Refused):
        return []
    match command:
        case LaunchTask() | LaunchGroup():
            keys = [(command.framework_id, task.task_id) for task in command.tasks]
            return [TaskAdded(registry.tasks[key]) for key in keys if key in registry.tasks]
        case UpdateTaskStatus() | MarkTaskGone():
            return [TaskUpdated(update) for update in outcome.reports]
        case StartInstances():
            started = [TaskAdded(task) for task in outcome.tasks]
            # Clients see the framework of jobs only while its tasks hold resources.
            are_first = started and registry.number_holding_of(JOBS) == len(started)
            if are_first:
                return [FrameworkAdded(JOBS), *started]
            return [*started]
        case PrefetchInstances():
            return [TaskAdded(task) for task in outcome.tasks]
        case UpdateInstanceStatuses():
            updates: list[ClusterEvent] = [TaskUpdated(update) for update in outcome.reports]
            updates += map(TaskAdded, outcome.began)
            are_last = outcome.freed_on and not registry.number_holding_of(JOBS)
            if are_last:
                return [*updates, FrameworkRemoved(JOBS)]
            return [*updates]
        case AdmitAgent():
            # The agent's tasks may have been shown as unreachable.
            return _all_updated(registry, command.agent_id, wall_ms)
        case MarkAgentUnreachable():
            tasks = _all_updated(registry, command.agent_id, wall_ms)
            return [*tasks, AgentRemoved(command.agent_id)]
        case AdmitFramework():
            framework_id = command.framework_id
            is_new = registry.frameworks[framework_id].subscription == 1
            if is_new:
                return [FrameworkAdded(framework_id)]
            return [FrameworkUpdated(framework_id)]
        case MarkFrameworkDisconnected():
            return [FrameworkUpdated(command.framework_id)]
        case RemoveFramework():
            return [FrameworkRemoved(command.framework_id)]
        case _:
            return []


def _all_updated(registry: RegistryState, agent_id: AgentId, wall_ms: int) -> list[ClusterEvent]:
    agent = registry.agents.get(agent_id)
    return [
        TaskUpdated(reachability_status(task, agent, wall_ms))
        for task in registry.tasks_of_agent(agent_id)
        if not task.state.is_terminal
    ]
