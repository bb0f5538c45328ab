"""Sends a task to its agent, once the log has committed the launch."""

from typing import Final

from msgspec.structs import replace

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, SendOrder, SendUpdate
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.frameworks.accept_steps import resume_steps
from trimast.master.leader.frameworks.decline import add_filter
from trimast.master.leader.frameworks.launch_proposals import propose_again
from trimast.master.leader.frameworks.state import Frameworks
from trimast.master.leader.frameworks.status_updates import master_update
from trimast.master.leader.grace_periods import limit_grace
from trimast.master.registry.frameworks.tasks import LaunchGroup, LaunchTask
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import Participant, TaskRecord
from trimast.master.registry.retention import truncate_framework_info
from trimast.model.agent_link import RunTask
from trimast.model.ids import TaskKey
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

RETRY_AFTER_MS: Final = 1_000


def on_launch_decided(
    state: Frameworks, launch: LaunchTask | LaunchGroup, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    effects = _finish_launch(state, launch, event.outcome, now_ms)
    if event.correlation_id:  # An ACCEPT waits for this launch.
        effects += resume_steps(state, event.correlation_id, now_ms)
    return effects


def _finish_launch(
    state: Frameworks, launch: LaunchTask | LaunchGroup, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    agent_id = launch.tasks[0].agent_id
    keys = [TaskKey(launch.framework_id, task.task_id) for task in launch.tasks]
    is_killed = not state.killed_launches.isdisjoint(keys)
    for key in keys:
        state.launching.pop(key, None)
        state.killed_launches.discard(key)
    if isinstance(outcome, Refused):
        holder = Participant(launch.framework_id, launch.role)
        state.ledger.cancel_promise(agent_id, holder, launch.takes)
        is_repeatable = outcome.reason is RefusalReason.EXECUTOR_GONE and not is_killed
        if is_repeatable and (proposal := propose_again(state, launch, now_ms)):
            return [proposal]
        stream = state.stream_of.get(launch.framework_id)
        if stream is not None and outcome.reason is RefusalReason.OVERLOADED:
            # Without a filter the framework could try again at once, only to be refused again.
            free = state.ledger.accounts[agent_id].free
            add_filter(
                state, stream, holder, agent_id, free, refuse_ms=RETRY_AFTER_MS, now_ms=now_ms
            )
        state.offer_soon((agent_id,), now_ms)
        return _report_refusal(state, launch, outcome, now_ms)
    state.ledger.commit_promise(agent_id, launch.takes)
    link = state.agents.active_link(agent_id)
    if link is None:
        return []  # The launch is in the registry, and is sent when the agent reconnects.
    tasks = (state.registry.tasks[key] for key in keys)
    return [SendOrder(link.link_id, build_run_order(state, task)) for task in tasks]


def _report_refusal(
    state: Frameworks, launch: LaunchTask | LaunchGroup, refused: Refused, now_ms: int
) -> list[LeaderEffect]:
    stream = state.stream_of.get(launch.framework_id)
    if stream is None:
        return []
    if refused.reason in {RefusalReason.TASK_EXISTS, RefusalReason.INVALID}:
        is_group = isinstance(launch, LaunchGroup)
        task_state = TaskState.ERROR
        reason = StatusReason.TASK_GROUP_INVALID if is_group else StatusReason.TASK_INVALID
    elif refused.reason is RefusalReason.EXECUTOR_GONE:
        task_state = TaskState.DROPPED
        reason = StatusReason.EXECUTOR_TERMINATED
    else:
        task_state = TaskState.DROPPED
        reason = StatusReason.INVALID_OFFERS
    return [
        SendUpdate(
            stream.stream_id,
            master_update(
                state,
                now_ms,
                framework_id=launch.framework_id,
                task_id=task.task_id,
                agent_id=task.agent_id,
                task_state=task_state,
                reason=reason,
                message=refused.detail,
            ),
        )
        for task in launch.tasks
    ]


def build_run_order(state: LeaderContext, task: TaskRecord) -> RunTask:
    order = RunTask(
        task.framework_id,
        limit_grace(state, task.info),
        task.fence,
        user="",
        group_size=task.group_size,
        role=task.role,
    )
    framework = state.registry.frameworks.get(task.framework_id)
    if framework is None:
        return order
    info = framework.info
    if task.info.executor is None:
        info = truncate_framework_info(info)  # Only for the agent's listings.
    return replace(
        order,
        user=framework.info.user,
        ends_with_agent=not framework.info.checkpoint,
        framework=info,
        owner=framework.info.principal,
    )
