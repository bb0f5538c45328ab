"""Dispatches the leader's events to their handlers, or refuses requests that failed before."""

from typing import assert_never

from msgspec.structs import replace

from trimast.master.leader import events as ev
from trimast.master.leader.agents.access_rules import put_rules_first
from trimast.master.leader.agents.claims import on_hello, refuse_challenger, withdraw_challenge
from trimast.master.leader.agents.conditions import (
    on_broken_gpus,
    on_disk_pressure_changed,
    on_health_reported,
    on_stall_reported,
    on_stop_announced,
)
from trimast.master.leader.agents.foreign_agents import on_agent_key_refused
from trimast.master.leader.agents.loss import (
    on_agent_disconnected,
    on_brake_released,
    on_goodbye,
    on_pong_received,
)
from trimast.master.leader.agents.pings import expect_reports
from trimast.master.leader.agents.registration import on_inventory_received
from trimast.master.leader.agents.reports import on_agent_reported, on_report_acknowledged
from trimast.master.leader.agents.restore_hold import publish_survivors
from trimast.master.leader.agents.standby import (
    find_standby_link,
    hold_orders,
    on_agents_standing_by,
    on_standby_hello,
)
from trimast.master.leader.decisions import on_command_decided, on_command_requested
from trimast.master.leader.effects import CloseFrameworkStream, LeaderEffect, SendOrder, propose
from trimast.master.leader.events import FrameworkSubscribed, OffersAccepted, RequestRefused
from trimast.master.leader.failed_commands import note_outcome, refuse_repetitions
from trimast.master.leader.frameworks.accept import on_offers_accepted
from trimast.master.leader.frameworks.accept_steps import on_volumes_destroyed
from trimast.master.leader.frameworks.decline import (
    on_offers_declined,
    on_offers_revived,
    on_offers_suppressed,
)
from trimast.master.leader.frameworks.executor_messages import (
    on_executor_exited,
    on_executor_message,
    on_executor_shutdown_requested,
    on_framework_message,
)
from trimast.master.leader.frameworks.operation_feedback import on_operation_acknowledged
from trimast.master.leader.frameworks.paced_responses import on_stream_drained
from trimast.master.leader.frameworks.reconciliation import (
    on_kill_requested,
    on_operation_states_requested,
    on_reconciliation_requested,
    on_state_check_requested,
)
from trimast.master.leader.frameworks.subscription import (
    on_framework_disconnected,
    on_framework_subscribed,
    on_framework_update_requested,
    on_teardown_requested,
)
from trimast.master.leader.holders.checkpoints import on_checkpoint_copied
from trimast.master.leader.holders.result_audit import on_results_verified
from trimast.master.leader.holders.results import on_results_copied, on_results_damaged
from trimast.master.leader.operator_commands import on_conversion_requested, on_pause_requested
from trimast.master.leader.pools.machines import on_hook_finished
from trimast.master.leader.requests import request_number, respond_to_request
from trimast.master.leader.results.copy_schedule import schedule_survey
from trimast.master.leader.results.eviction import schedule_eviction
from trimast.master.leader.results.manifests import notice_new_manifests, on_manifest_written
from trimast.master.leader.scheduler.reservations import schedule_review
from trimast.master.leader.services.routing import on_services_followed
from trimast.master.leader.state import LeaderState
from trimast.master.leader.steps import InvalidGroup, InvalidOperation, InvalidTask, Step, TaskGroup
from trimast.master.leader.timers import bind_periodic_tasks, next_deadline_ms, on_deadline_passed
from trimast.model import agent_link
from trimast.model.agent_link import AgentRejected, Hello
from trimast.model.operation import Operation
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.task import TaskInfo


class Leader:
    def __init__(self, state: LeaderState) -> None:
        self.state = state
        self._periodic_tasks = bind_periodic_tasks(state)

    def handle(self, event: ev.LeaderEvent, now_ms: int) -> list[LeaderEffect]:
        self.state.clock.now_ms = now_ms
        effects = self._react(event, now_ms)
        effects = refuse_repetitions(self.state, effects, now_ms)
        effects = put_rules_first(self.state, effects)
        effects = hold_orders(self.state, effects, now_ms)
        expect_reports(self.state, effects, now_ms)
        schedule_review(self.state.jobs, now_ms)
        return effects

    def _react(self, event: ev.LeaderEvent, now_ms: int) -> list[LeaderEffect]:
        state = self.state
        match event:
            case ev.CommandDecided():
                notice_new_manifests(state.retention, now_ms)
                schedule_eviction(state, now_ms)
                schedule_survey(state, now_ms)
                state.jobs.reservations.needs_review = True
                hold = note_outcome(state, event, now_ms)
                return hold + on_command_decided(state, event, now_ms)
            case agent_link.StatusReports():
                return on_agent_reported(state.sessions, event, now_ms)
            case agent_link.Hello():  # Cases are tried in order, and a takeover has thousands.
                if link := find_standby_link(state, event.link_id):
                    return on_standby_hello(state.sessions, link, event, now_ms)
                return on_hello(state.sessions, event, now_ms)
            case ev.ReportAcknowledged():
                return on_report_acknowledged(state.sessions, event, now_ms)
            case ev.DeadlinePassed():
                return on_deadline_passed(state, self._periodic_tasks, now_ms)
            case ev.OffersAccepted():
                return on_offers_accepted(state.frameworks, event, now_ms)
            case ev.OffersDeclined():
                return on_offers_declined(state.frameworks, event, now_ms)
            case ev.OffersRevived():
                return on_offers_revived(state.frameworks, event, now_ms)
            case ev.OffersSuppressed():
                return on_offers_suppressed(state.frameworks, event)
            case ev.KillRequested():
                return on_kill_requested(state.frameworks, event, now_ms)
            case ev.ReconciliationRequested():
                return on_reconciliation_requested(state.frameworks, event, now_ms)
            case ev.OperationAcknowledged():
                return on_operation_acknowledged(state.frameworks, event, now_ms)
            case ev.OperationStatesRequested():
                return on_operation_states_requested(state.frameworks, event, now_ms)
            case ev.StateCheckRequested():
                return on_state_check_requested(state.frameworks, event, now_ms)
            case ev.TeardownRequested():
                return on_teardown_requested(state.frameworks, event, now_ms)
            case ev.FrameworkSubscribed():
                return on_framework_subscribed(state.frameworks, event, now_ms)
            case ev.FrameworkUpdateRequested():
                return on_framework_update_requested(state.frameworks, event, now_ms)
            case ev.StreamDrained():
                return on_stream_drained(state.frameworks, event, now_ms)
            case ev.FrameworkDisconnected():
                return on_framework_disconnected(state.frameworks, event, now_ms)
            case ev.AgentKeyRefused():
                return on_agent_key_refused(state, event.agent_id, now_ms)
            case ev.AgentsStandingBy():
                return on_agents_standing_by(state.sessions, event, now_ms)
            case agent_link.StopAnnounced():
                return on_stop_announced(state.sessions, event, now_ms)
            case agent_link.ResultsVerified():
                return on_results_verified(state, event, now_ms)
            case agent_link.ResultsCopied():
                return on_results_copied(state.copies, event, now_ms)
            case agent_link.ResultsDamaged():
                return on_results_damaged(state, event, now_ms)
            case agent_link.ManifestWritten():
                return on_manifest_written(state.retention, event, now_ms)
            case agent_link.CheckpointCopied():
                return on_checkpoint_copied(state.copies, event, now_ms)
            case ev.RoundCompleted():
                return [propose(state, event.command, now_ms)]
            case agent_link.Inventory():
                return on_inventory_received(state.sessions, event, now_ms)
            case agent_link.DiskSpace():
                return on_disk_pressure_changed(state.sessions, event, now_ms)
            case agent_link.Health():
                return on_health_reported(state.sessions, event, now_ms)
            case agent_link.Stall():
                return on_stall_reported(state.sessions, event, now_ms)
            case agent_link.BrokenGpus():
                return on_broken_gpus(state.sessions, event, now_ms)
            case agent_link.MessageFromExecutor():
                return on_executor_message(state.frameworks, event, now_ms)
            case agent_link.ExecutorExited():
                return on_executor_exited(state.frameworks, event, now_ms)
            case ev.FrameworkMessageReceived():
                return on_framework_message(state.frameworks, event)
            case ev.ExecutorShutdownRequested():
                return on_executor_shutdown_requested(state.frameworks, event, now_ms)
            case agent_link.VolumesDestroyed():
                return on_volumes_destroyed(state, event, now_ms)
            case agent_link.FollowServices():
                return on_services_followed(state, event, now_ms)
            case agent_link.Goodbye():
                return on_goodbye(state.sessions, event, now_ms)
            case agent_link.Pong():
                refusal = refuse_challenger(state, event, now_ms)
                addresses = publish_survivors(state, event.link_id, now_ms)
                return refusal + addresses + on_pong_received(state, event, now_ms)
            case ev.AgentDisconnected():
                withdraw_challenge(state, event.link_id)
                return on_agent_disconnected(state.sessions, event, now_ms)
            case ev.CommandRequested():
                return on_command_requested(state, event, now_ms)
            case ev.RequestRefused():
                return on_request_refused(state, event, now_ms)
            case ev.HookFinished():
                return on_hook_finished(state.pools, event, now_ms)
            case ev.BrakeReleased():
                return on_brake_released(state.sessions, now_ms)
            case ev.PauseRequested():
                return on_pause_requested(state, event)
            case ev.ConversionRequested():
                return on_conversion_requested(state, event, now_ms)
            case _:
                assert_never(event)

    def next_deadline_ms(self) -> int | None:
        """Return when to send `DeadlinePassed`, on the clock that `handle` receives."""
        return next_deadline_ms(self.state)


def on_request_refused(
    state: LeaderState, event: RequestRefused, now_ms: int
) -> list[LeaderEffect]:
    """Reject the request. One that expects no response is dropped, as if it had been lost."""
    request = event.request
    reason = event.reason
    match request:
        case OffersAccepted():
            steps = tuple(_invalid(step, reason) for step in request.launches)
            return on_offers_accepted(state.frameworks, replace(request, launches=steps), now_ms)
        case FrameworkSubscribed():
            return [CloseFrameworkStream(request.stream_id, reason)]
        case Hello():
            return [SendOrder(request.link_id, AgentRejected(reason))]
        case _:
            refused = Refused(RefusalReason.INTERNAL_ERROR, reason)
            return respond_to_request(request_number(request), refused)


def _invalid(step: Step, reason: str) -> Step:
    match step:
        case TaskInfo():
            return InvalidTask(step.task_id, reason)
        case TaskGroup():
            return InvalidGroup(tuple(task.task_id for task in step.tasks), reason)
        case Operation():
            return InvalidOperation(step.kind, reason, step.operation_id)
        case _:
            return step
