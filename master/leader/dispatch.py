"""Dispatches each event of a leading master to its handler."""

from dataclasses import dataclass
from typing import assert_never

from master.leader import events as ev
from master.leader.accept_steps import on_volumes_destroyed
from master.leader.accepting import on_offers_accepted
from master.leader.agent_loss import on_agent_disconnected, on_pong_received
from master.leader.broken_gpus import on_broken_gpus
from master.leader.deciding import on_command_decided, on_command_requested
from master.leader.declining import on_offers_declined, on_offers_revived, on_offers_suppressed
from master.leader.disk_pressure import on_disk_pressure_changed
from master.leader.effects import LeaderEffect
from master.leader.executor_messages import (
    on_executor_exited,
    on_executor_message,
    on_executor_shutdown_requested,
    on_framework_message,
)
from master.leader.killing import on_kill_requested
from master.leader.long_answers import on_stream_drained
from master.leader.operation_feedback import on_operation_acknowledged
from master.leader.operator_reservations import on_conversion_requested
from master.leader.pausing import on_pause_requested
from master.leader.reconciling import on_reconciliation_requested, on_state_check_requested
from master.leader.reconciling_operations import on_operation_states_requested
from master.leader.refusing import on_request_refused
from master.leader.registering import on_agent_connected, on_inventory_received
from master.leader.reporting import on_agent_reported, on_report_acknowledged
from master.leader.state import LeaderState
from master.leader.subscribing import on_framework_disconnected, on_framework_subscribed
from master.leader.tearing_down import on_teardown_requested
from master.leader.timers import next_deadline_ms, on_deadline_passed
from master.leader.updating import on_framework_update_requested
from trimast.model import agent_link


@dataclass(slots=True)
class Leader:
    state: LeaderState

    def handle(self, event: ev.LeaderEvent, now_ms: int) -> list[LeaderEffect]:
        state = self.state
        match event:
            case ev.CommandDecided():
                return on_command_decided(state, event, now_ms)
            case agent_link.StatusReports():
                return on_agent_reported(state, event, now_ms)
            case ev.ReportAcknowledged():
                return on_report_acknowledged(state, event, now_ms)
            case ev.DeadlinePassed():
                return on_deadline_passed(state, now_ms)
            case ev.OffersAccepted():
                return on_offers_accepted(state, event, now_ms)
            case ev.OffersDeclined():
                return on_offers_declined(state, event, now_ms)
            case ev.OffersRevived():
                return on_offers_revived(state, event, now_ms)
            case ev.OffersSuppressed():
                return on_offers_suppressed(state, event)
            case ev.KillRequested():
                return on_kill_requested(state, event, now_ms)
            case ev.ReconciliationRequested():
                return on_reconciliation_requested(state, event, now_ms)
            case ev.OperationAcknowledged():
                return on_operation_acknowledged(state, event, now_ms)
            case ev.OperationStatesRequested():
                return on_operation_states_requested(state, event)
            case ev.StateCheckRequested():
                return on_state_check_requested(state, event, now_ms)
            case ev.TeardownRequested():
                return on_teardown_requested(state, event, now_ms)
            case ev.FrameworkSubscribed():
                return on_framework_subscribed(state, event, now_ms)
            case ev.FrameworkUpdateRequested():
                return on_framework_update_requested(state, event, now_ms)
            case ev.StreamDrained():
                return on_stream_drained(state, event, now_ms)
            case ev.FrameworkDisconnected():
                return on_framework_disconnected(state, event, now_ms)
            case agent_link.Hello():
                return on_agent_connected(state, event, now_ms)
            case agent_link.Inventory():
                return on_inventory_received(state, event, now_ms)
            case agent_link.DiskSpace():
                return on_disk_pressure_changed(state, event, now_ms)
            case agent_link.BrokenGpus():
                return on_broken_gpus(state, event, now_ms)
            case agent_link.MessageFromExecutor():
                return on_executor_message(state, event, now_ms)
            case agent_link.ExecutorExited():
                return on_executor_exited(state, event, now_ms)
            case ev.FrameworkMessageReceived():
                return on_framework_message(state, event)
            case ev.ExecutorShutdownRequested():
                return on_executor_shutdown_requested(state, event, now_ms)
            case agent_link.VolumesDestroyed():
                return on_volumes_destroyed(state, event, now_ms)
            case agent_link.Pong():
                return on_pong_received(state, event, now_ms)
            case ev.AgentDisconnected():
                return on_agent_disconnected(state, event, now_ms)
            case ev.CommandRequested():
                return on_command_requested(state, event, now_ms)
            case ev.RequestRefused():
                return on_request_refused(state, event, now_ms)
            case ev.PauseRequested():
                return on_pause_requested(state, event)
            case ev.ConversionRequested():
                return on_conversion_requested(state, event, now_ms)
            case _:
                assert_never(event)

    def next_deadline_ms(self) -> int | None:
        """Return when to send `DeadlinePassed`, on the clock that `handle` receives."""
        return next_deadline_ms(self.state)
