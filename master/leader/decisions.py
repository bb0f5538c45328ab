"""Reacts to commands that the log has committed or refused.

Only here do agents and frameworks learn of a command: nothing is announced before it is committed.
"""

from trimast.master.leader.agents.absences import on_absences_decided
from trimast.master.leader.agents.access_rules import announce_access_rules, on_access_decided
from trimast.master.leader.agents.changes import follow_agent_rules
from trimast.master.leader.agents.drain import follow_drain
from trimast.master.leader.agents.loss import (
    drop_deleted_agent,
    on_agent_marked_unreachable,
    on_agent_removal_decided,
)
from trimast.master.leader.agents.registration import on_agent_admitted, on_agent_trusted
from trimast.master.leader.agents.reports import (
    on_acknowledgement_decided,
    on_report_decided,
    on_task_marked_gone,
)
from trimast.master.leader.agents.restore_hold import on_hold_released
from trimast.master.leader.effects import LeaderEffect, RespondToOperator, propose
from trimast.master.leader.events import CommandDecided, CommandRequested
from trimast.master.leader.frameworks.accept_steps import on_conversion_decided
from trimast.master.leader.frameworks.launch import on_launch_decided
from trimast.master.leader.frameworks.operation_feedback import on_operation_acknowledgement_decided
from trimast.master.leader.frameworks.reconciliation import on_kill_decided
from trimast.master.leader.frameworks.subscription import (
    on_framework_admitted,
    on_framework_removed,
    on_tasks_retired,
)
from trimast.master.leader.grace_periods import kill_tasks
from trimast.master.leader.handover import on_handover_decided
from trimast.master.leader.holders.result_audit import on_results_marked
from trimast.master.leader.holders.results import on_copies_decided
from trimast.master.leader.jobs.cron import budget_for, on_cron_run_decided
from trimast.master.leader.jobs.reports import on_instance_reports_decided
from trimast.master.leader.jobs.stops import on_instances_stopped, on_job_action_decided
from trimast.master.leader.jobs.time_limits import list_attempts, send_time_limits
from trimast.master.leader.jobs.volumes import on_volumes_changed, on_volumes_claimed
from trimast.master.leader.operator_commands import on_operators_conversion_decided
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.pools.machines import note_use, on_machine_moved, on_machines_requested
from trimast.master.leader.results.manifests import on_manifests_finished
from trimast.master.leader.roles import apply_role_changes, validate_role_limits
from trimast.master.leader.scheduler.queue_updates import update_jobs
from trimast.master.leader.scheduler.starts import on_instances_started
from trimast.master.leader.services.rolling_updates import on_job_changed, on_rollout_finished
from trimast.master.leader.state import LeaderState
from trimast.master.registry.access.auth import AccessCommand
from trimast.master.registry.access.handover import HandOverJobs
from trimast.master.registry.checkpoints.rounds import RecordCopyRound
from trimast.master.registry.cluster.agent_rules import PlanDrain, RestrictAgent
from trimast.master.registry.cluster.agents import (
    AdmitAgent,
    DrainAgent,
    ForgetAgent,
    MarkAgentUnreachable,
    RecordAbsences,
    RemoveAgent,
    TrustAgent,
    UpdateAgent,
)
from trimast.master.registry.cluster.backups import RecordAgentBackup, ReleaseHold
from trimast.master.registry.cluster.pools import MoveMachine, RequestMachines, SetPool
from trimast.master.registry.cluster.roles import SetRoles
from trimast.master.registry.frameworks.registration import (
    AdmitFramework,
    RemoveFramework,
    RetireTasks,
)
from trimast.master.registry.frameworks.reservations import (
    AcknowledgeOperation,
    ConvertResources,
    RemoveDestroyedVolumes,
)
from trimast.master.registry.frameworks.tasks import (
    AcknowledgeStatusUpdate,
    LaunchGroup,
    LaunchTask,
    MarkTaskGone,
    RequestKill,
    UpdateTaskStatus,
)
from trimast.master.registry.job_commands.cron import RunCronJob, TriggerCronJob
from trimast.master.registry.job_commands.lost_results import MarkResultsLost
from trimast.master.registry.job_commands.reports import StopInstances, UpdateInstanceStatuses
from trimast.master.registry.job_commands.retries import RetryWithVersion
from trimast.master.registry.job_commands.starts import RecordReservation, StartInstances
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    FinishUpdate,
    JobAction,
    ScaleJob,
    SubmitJob,
)
from trimast.master.registry.job_commands.time_limits import ChangeTimeLimit
from trimast.master.registry.job_commands.volume_commands import (
    AdoptVolumes,
    AgeVolumes,
    DeleteVolume,
)
from trimast.master.registry.jobs.sizes import size_of_info
from trimast.master.registry.jobs.teams import choose_owner
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.results.eviction import FinishManifests
from trimast.master.registry.results.holders import EndWithoutCopies, RecordCopies
from trimast.master.registry.services.progress import FinishRestart, RecordProgress
from trimast.master.registry.services.surges import SurgeInstances
from trimast.master.registry.versions import AdoptRules
from trimast.model.access import FULL_ACCESS
from trimast.model.refusal import RefusalReason, Refused

_RETRIED = (
    MarkAgentUnreachable,
    RemoveFramework,
    RetireTasks,
    RequestKill,
    MarkTaskGone,
    RemoveDestroyedVolumes,
    StopInstances,
    RecordCopyRound,
    RemoveAgent,
    MarkResultsLost,
    AdoptVolumes,
)


def on_command_requested(
    state: LeaderState, event: CommandRequested, now_ms: int
) -> list[LeaderEffect]:
    command = event.command
    by = event.by
    is_enrolled = event.is_enrolled
    budget = None
    if isinstance(command, SubmitJob | RetryWithVersion | TriggerCronJob):
        access = state.registry.access
        grant = access.grant_of(by) if is_enrolled else FULL_ACCESS
        budget = budget_for(state.settings, grant)
    if isinstance(command, SubmitJob):
        user = choose_owner(state.registry, command.info, state.registry.owner_name(by))
        error = command.validate_capacity(state.registry, user, budget, size_of_info(command.info))
        if error is not None:  # It would only fill the log.
            refusal = Refused(RefusalReason.OVERLOADED, error)
            return [RespondToOperator(event.request, refusal, 0)]
    if isinstance(command, HandOverJobs):
        budget = budget_for(state.settings, state.registry.access.grant_of(command.recipient))
    if (
        isinstance(command, SetRoles)
        and (error := validate_role_limits(state, command)) is not None
    ):
        return [RespondToOperator(event.request, Refused(RefusalReason.INVALID, error), 0)]
    proposal = propose(
        state,
        command,
        now_ms,
        event.request,
        by,
        is_enrolled=is_enrolled,
        budget=budget,
        is_refusal_folded=event.is_refusal_folded,
        client_request=event.client_request,
    )
    return [proposal]


def on_command_decided(
    state: LeaderState, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    outcome = event.outcome
    if isinstance(outcome, Refused) and _is_required(event):
        if outcome.reason is RefusalReason.OVERLOADED:
            state.postponed[event.command] = None
            return []
        if outcome.reason is RefusalReason.INTERNAL_ERROR:
            return []  # See `failed_commands.py`.
    match event.command:
        case AdmitAgent() as command:
            return on_agent_admitted(state.sessions, command, event, now_ms)
        case MarkAgentUnreachable() as command:
            return on_agent_marked_unreachable(state.sessions, command, outcome, now_ms)
        case UpdateAgent() as command:
            return follow_drain(state.sessions, command.agent_id, now_ms)
        case RecordAbsences() as command:
            return on_absences_decided(state.sessions, command, event.outcome, now_ms)
        case MarkResultsLost() as command:
            on_results_marked(state.copies, command, now_ms)
            return []
        case RecordCopies() as command:
            on_copies_decided(state.copies, command, event, now_ms)
            return []
        case EndWithoutCopies() as command if not isinstance(outcome, Refused):
            update_jobs(state.jobs, (command.job,), now_ms)
            return []
        case FinishManifests() as command:
            on_manifests_finished(state.retention, command)
            return []
        case RecordReservation() as command:
            state.jobs.reservations.stored[command.job] = None
            return []
        case AdmitFramework() as command:
            return on_framework_admitted(state.frameworks, command, event, now_ms)
        case RemoveFramework() as command:
            response = _respond_to_operator(event)
            return response + on_framework_removed(state.frameworks, command, outcome, now_ms)
        case RetireTasks() as command:
            return on_tasks_retired(state.frameworks, command, outcome, now_ms)
        case LaunchTask() | LaunchGroup() as command:
            return on_launch_decided(state.frameworks, command, event, now_ms)
        case ConvertResources(framework_id="") as command:
            return on_operators_conversion_decided(state, command, event, now_ms)
        case ConvertResources() as command:
            return on_conversion_decided(state.frameworks, command, event, now_ms)
        case UpdateTaskStatus() as command:
            return on_report_decided(state.sessions, command, outcome, now_ms)
        case MarkTaskGone():
            return on_task_marked_gone(state.sessions, outcome, now_ms)
        case RequestKill() as command:
            return _respond_to_operator(event) + on_kill_decided(state, command, outcome)
        case AcknowledgeStatusUpdate() as command:
            return on_acknowledgement_decided(state.sessions, command, outcome)
        case AcknowledgeOperation() as command:
            return on_operation_acknowledgement_decided(state.frameworks, command, outcome)
        case DrainAgent() as command if not isinstance(outcome, Refused):
            return _respond_to_operator(event) + follow_drain(
                state.sessions, command.agent_id, now_ms
            )
        case RestrictAgent() | PlanDrain() as command if not isinstance(outcome, Refused):
            return _respond_to_operator(event) + follow_agent_rules(
                state.sessions, command.agent_id, now_ms
            )
        case TrustAgent() as command:
            return _respond_to_operator(event) + on_agent_trusted(
                state.sessions, command, outcome, now_ms
            )
        case RemoveAgent() as command:
            return on_agent_removal_decided(state.sessions, command, event, now_ms)
        case ForgetAgent() as command:
            return drop_deleted_agent(state.sessions, command.agent_id, now_ms)
        case SubmitJob() | ScaleJob() as command:
            return _respond_to_operator(event) + on_job_changed(state.jobs, command, event, now_ms)
        case StartInstances() as command:
            effects = on_volumes_claimed(state, _tasks_of(outcome))
            effects += on_instances_started(state.jobs, command, event, now_ms)
            for start in command.starts:
                note_use(state.pools, start.agent_id)
            return effects
        case UpdateInstanceStatuses() as command:
            return on_instance_reports_decided(state.jobs, command, event, now_ms)
        case StopInstances() | SurgeInstances() as command:
            return _respond_to_operator(event) + on_instances_stopped(
                state.jobs, command, event, now_ms
            )
        case ControlJob() as command:
            return _respond_to_operator(event) + on_job_action_decided(
                state.jobs, command, event, now_ms
            )
        case ChangeTimeLimit() as command if not isinstance(outcome, Refused):
            update_jobs(state.jobs, (command.job,), now_ms)
            attempts = list_attempts(state.registry, command.job)
            return _respond_to_operator(event) + send_time_limits(state, attempts)
        case FinishUpdate() | FinishRestart() as command:
            return on_rollout_finished(state.jobs, command, event, now_ms)
        case RecordProgress() as command:
            update_jobs(state.jobs, (command.job,), now_ms)
            return []
        case DeleteVolume() | AdoptVolumes() | AgeVolumes() as command:
            stopped = _tasks_of(outcome)
            effects = kill_tasks(state, stopped)
            effects += on_volumes_changed(state.jobs, command.agent_id, now_ms)
            update_jobs(state.jobs, [task.instance_id.job for task in stopped], now_ms)
            return _respond_to_operator(event) + effects
        case HandOverJobs() | AdoptRules():  # `FeatureGate.ONE_ROOT_FOR_MASTERS` begins with one.
            return on_handover_decided(state, event, now_ms) + _respond_to_operator(event)
        case RunCronJob() as command:
            return _respond_to_operator(event) + on_cron_run_decided(state.jobs, command, now_ms)
        case ReleaseHold() as command:
            on_hold_released(state.sessions, command, now_ms)
            return _respond_to_operator(event)
        case SetRoles() as command:
            if isinstance(outcome, Refused):
                return _respond_to_operator(event)
            return _respond_to_operator(event) + apply_role_changes(state, command, now_ms)
        case SetPool() as command:
            state.pools.abilities.pop(command.info.name, None)
            state.schedule_by(PeriodicTask.SCALE_POOLS, now_ms, now_ms)
            return _respond_to_operator(event)
        case RequestMachines() as command:
            return on_machines_requested(state.pools, command, outcome, now_ms)
        case MoveMachine() as command:
            return on_machine_moved(state.pools, command, outcome, now_ms)
        case RecordAgentBackup() as command:
            holders = state.registry.access.backup_holders
            is_changed = holders is not None and holders.since == command.name
            return announce_access_rules(state, now_ms) if is_changed else []
        case AccessCommand() as command:
            return _respond_to_operator(event) + on_access_decided(
                state.sessions, command, outcome, now_ms
            )
        case _:
            # Applying the command to the registry was all there was to do.
            return _respond_to_operator(event)


def _tasks_of(outcome: Outcome) -> tuple[TaskRecord, ...]:
    """Return the job tasks that a command has started or stopped."""
    if isinstance(outcome, Refused):
        return ()
    return outcome.tasks


def _is_required(event: CommandDecided) -> bool:
    """Return whether a command must take effect, although no client would send it again."""
    command = event.command
    is_hold = isinstance(command, ControlJob) and command.action is JobAction.HOLD
    return (is_hold or isinstance(command, _RETRIED)) and not event.correlation_id


def _respond_to_operator(event: CommandDecided) -> list[LeaderEffect]:
    if not event.correlation_id:
        return []
    return [RespondToOperator(event.correlation_id, event.outcome, event.index)]
