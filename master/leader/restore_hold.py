"""Postpones what would kill or repeat work after a restore, until an operator releases the hold.

The registry holds the jobs of the backup, and `RestoreRecord.protects` its tasks. This module keeps
the differences that agents report. A new leader learns them again, because an agent whose tasks
differ from the registry sends its inventory whenever it connects.
"""

from collections.abc import Iterable

from trimast.master.leader.agents.missing_tasks import report_task_gone
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.leader.jobs.queue_updates import update_jobs
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.presence import AgentLink
from trimast.master.leader.state import LeaderState
from trimast.master.registry.backups import ReleaseHold
from trimast.master.registry.records import TaskRecord
from trimast.model.agent_link import KillTask
from trimast.model.ids import AgentId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.status_update import StatusUpdate


def must_postpone_loss(state: LeaderState, task: TaskRecord) -> bool:
    """Return whether the hold forbids reporting this missing task as gone.

    A framework would launch the task again, and a gang would kill its other instances. Any other
    job is held, so the report only frees the resources of the task.
    """
    if not state.registry.restore.protects(task) or task.kill is not None:
        return False
    if task.framework_id != JOBS:
        return True
    job = state.registry.jobs.records.get(task.instance_id.job)
    return job is not None and job.info.policy.is_gang


def may_run_unknown(state: LeaderState, key: TaskKey, agent_id: AgentId | None) -> bool:
    """Return whether the hold may keep this task running, although the registry lacks it."""
    if not state.registry.restore.is_held:
        return False
    if agent_id is None:
        return any(key in link.unknown_tasks for link in state.agents.links.values())
    link = state.agents.active_link(agent_id)
    return link is None or key in link.unknown_tasks


def forget_finished(link: AgentLink, reports: Iterable[StatusUpdate]) -> None:
    """Remove the unknown tasks that have terminated by themselves."""
    for update in reports:
        key = TaskKey(update.framework_id, update.task_id)
        if update.state.is_terminal and link.unknown_tasks.get(key) == update.fence:
            del link.unknown_tasks[key]


def on_hold_released(state: LeaderState, command: ReleaseHold, now_ms: int) -> None:
    update_jobs(state, command.jobs, now_ms)
    if not state.registry.restore.is_held:
        state.jobs.lost.check_at_ms.clear()
        state.reschedule(PeriodicTask.RESOLVE_DIFFERENCES, now_ms, is_more=True)


def resolve_differences(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Report the missing tasks of one agent as gone, and kill its unknown tasks."""
    if state.registry.restore.is_held:
        return []
    links = state.agents.links.values()
    link = next((link for link in links if link.unknown_tasks or link.missing_tasks), None)
    if link is None:
        return []
    state.reschedule(PeriodicTask.RESOLVE_DIFFERENCES, now_ms, is_more=True)
    missing = (state.registry.tasks.get(key) for key in link.missing_tasks)
    effects: list[LeaderEffect] = [
        report_task_gone(state, task, now_ms)
        for task in missing
        if task is not None and task.fence == link.missing_tasks[task.key]
    ]
    effects += [
        SendOrder(link.link_id, KillTask(*key, grace_ms=None)) for key in link.unknown_tasks
    ]
    link.missing_tasks = {}
    link.unknown_tasks = {}
    return effects
