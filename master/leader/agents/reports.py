"""Handles status reports of agents: commits them first, then delivers them to frameworks."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from trimast.master.leader.agents.restore_hold import follow_unknown_tasks, publish_survivors
from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import CloseAgentLink, LeaderEffect, SendOrder, propose
from trimast.master.leader.events import ReportAcknowledged
from trimast.master.leader.frameworks.idle_executors import note_finished_task
from trimast.master.leader.frameworks.status_updates import deliver, state_known_to
from trimast.master.leader.jobs.reports import on_instances_reported
from trimast.master.registry.frameworks.tasks import AcknowledgeStatusUpdate, UpdateTaskStatus
from trimast.master.registry.outcome import Applied, Outcome
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import ReportsTaken, StatusReports
from trimast.model.ids import FrameworkId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, name_of_job
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.status_update import StatusReason, StatusUpdate
from trimast.model.task_lifecycle import TaskState

_OBSOLETE_REPORT_REASONS = {RefusalReason.NOTHING_TO_DO, RefusalReason.TASK_UNKNOWN}
_KILL_STATES = {TaskState.KILLING, TaskState.KILLED}


def on_agent_reported(
    state: AgentSessions, event: StatusReports, now_ms: int
) -> list[LeaderEffect]:
    link = state.agents.links.get(event.link_id)
    if link is None:
        return []
    link.last_message_ms = now_ms
    if any(update.agent_id != link.agent_id for update in event.reports):
        reason = f"{link.agent_id} sent reports for another agent"
        return [CloseAgentLink(link.link_id, reason)]
    if link.unknown_tasks:
        follow_unknown_tasks(link, event.reports)
    reports = [_with_drain_reason(state.registry, update) for update in event.reports]
    reports = [_with_machine_loss(state.registry, update) for update in reports]
    job_reports = [update for update in reports if update.framework_id == JOBS]
    others = [update for update in reports if update.framework_id != JOBS]
    effects = publish_survivors(state, link.link_id, now_ms)
    for batch in _separate_suspects(state.failures.suspects, job_reports):
        effects += on_instances_reported(state.jobs, link.link_id, batch, now_ms)
    return [*effects, *(propose(state, report, now_ms) for report in _by_launch(others))]


def _separate_suspects(
    suspects: set[JobName], reports: list[StatusUpdate]
) -> Iterable[list[StatusUpdate]]:
    """Return one batch of reports for each job that may make `apply` raise, and one of the rest."""
    if reports and not suspects:
        return [reports]
    batches: dict[JobName | None, list[StatusUpdate]] = {}
    for update in reports:
        name = name_of_job(update.task_id)
        suspect = name if name in suspects else None
        batches.setdefault(suspect, []).append(update)
    return batches.values()


def _with_machine_loss(registry: RegistryState, update: StatusUpdate) -> StatusUpdate:
    """Complete the report about a task that has ended with its machine."""
    if not update.state.is_terminal:
        return update
    task = registry.tasks.get(TaskKey(update.framework_id, update.task_id))
    if task is None or task.fence != update.fence or task.state.is_terminal:
        return update
    if update.sequence <= task.sequence and registry.is_inherited(task):
        # An old disk reuses sequence numbers, and the task would otherwise run forever.
        update = replace(update, sequence=task.sequence + 1)
    is_gone = update.state is TaskState.LOST and update.reason is StatusReason.AGENT_RESTARTED
    if is_gone and update.framework_id != JOBS:
        return replace(update, state=state_known_to(registry, update.framework_id, TaskState.GONE))
    return update


def _with_drain_reason(registry: RegistryState, update: StatusUpdate) -> StatusUpdate:
    """Tell a framework that a drain has killed its task, as Mesos does."""
    if (
        update.state in _KILL_STATES
        and update.framework_id != JOBS
        and _is_drained(registry, update)
    ):
        return replace(update, reason=StatusReason.AGENT_DRAINING)
    return update


def _is_drained(registry: RegistryState, update: StatusUpdate) -> bool:
    """Return whether the agent is being drained. A merely deactivated agent has no deadline."""
    agent = registry.agents.get(update.agent_id)
    return agent is not None and agent.drain is not None and agent.drain.deadline_ms is not None


def _by_launch(updates: Iterable[StatusUpdate]) -> list[UpdateTaskStatus]:
    """Combine the reports of each launch into one command, which makes short tasks cheaper."""
    launches: dict[tuple[FrameworkId, TaskId, int], list[StatusUpdate]] = {}
    for update in updates:
        launch = update.framework_id, update.task_id, update.fence
        launches.setdefault(launch, []).append(update)
    return [UpdateTaskStatus(newest, tuple(earlier)) for *earlier, newest in launches.values()]


def on_report_decided(
    state: AgentSessions, command: UpdateTaskStatus, outcome: Outcome, now_ms: int
) -> list[LeaderEffect]:
    if isinstance(outcome, Refused):
        if outcome.reason in _OBSOLETE_REPORT_REASONS:
            # Sending them again would change nothing, so the agent may forget them.
            return _confirm(state, command.updates)
        return []
    assert outcome.task is not None
    known = outcome.task.sequence
    taken = [update for update in command.updates if update.sequence <= known]
    return _confirm(state, taken) + _on_new_state(state, outcome, now_ms)


def on_task_marked_gone(state: AgentSessions, outcome: Outcome, now_ms: int) -> list[LeaderEffect]:
    if isinstance(outcome, Refused):
        return []
    return _on_new_state(state, outcome, now_ms)


def on_report_acknowledged(
    state: AgentSessions, event: ReportAcknowledged, now_ms: int
) -> list[LeaderEffect]:
    """Handle a framework's acknowledgement of a status update.

    Only the acknowledgement of the newest update is committed, because it covers the earlier ones.
    If the leader fails before that, they are sent again.
    """
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None or event.uuid not in state.frameworks.deliveries:
        return []  # Acknowledged already, or never sent.
    task = state.registry.tasks.get(TaskKey(stream.framework_id, event.task_id))
    if task is None or not task.reports:
        return []
    if task.reports[-1].uuid != event.uuid:
        state.frameworks.deliveries.remove(event.uuid)
        return []
    for earlier in task.reports[:-1]:
        state.frameworks.deliveries.remove(earlier.uuid)
    if task.state.is_terminal:
        state.frameworks.acknowledged[task.key] = event.uuid
    acknowledged = AcknowledgeStatusUpdate(
        stream.framework_id, event.task_id, event.uuid, covers_earlier=True
    )
    return [propose(state, acknowledged, now_ms)]


def on_acknowledgement_decided(
    state: AgentSessions, command: AcknowledgeStatusUpdate, outcome: Outcome
) -> list[LeaderEffect]:
    """Stop resending the update, unless an overloaded log refused the acknowledgement."""
    key = TaskKey(command.framework_id, command.task_id)
    if state.frameworks.acknowledged.get(key) == command.uuid:
        del state.frameworks.acknowledged[key]
    is_refused = isinstance(outcome, Refused) and outcome.reason is RefusalReason.OVERLOADED
    if not is_refused:
        state.frameworks.deliveries.remove(command.uuid)
    return []


def _confirm(state: LeaderContext, updates: Sequence[StatusUpdate]) -> list[LeaderEffect]:
    link = state.agents.link_of.get(updates[0].agent_id)
    if link is None:
        return []
    uuids = tuple(update.uuid for update in updates)
    return [SendOrder(link.link_id, ReportsTaken(uuids))]


def _on_new_state(state: AgentSessions, applied: Applied, now_ms: int) -> list[LeaderEffect]:
    """Release the resources of a terminated task, and deliver its status updates."""
    task = applied.task
    assert task is not None
    if not task.holds_resources:
        state.ledger.release(task.agent_id, task.account, applied.freed)
        note_finished_task(state.frameworks, task)
        state.allocator.pacer.give_ticket(task.participant, task.agent_id)
        state.offer_soon((task.agent_id,), now_ms)
    return [
        effect for report in applied.reports for effect in deliver(state.frameworks, report, now_ms)
    ]
