"""Performs the leader's effects: sends messages to agents, frameworks and operators, and logs."""

from collections.abc import Callable
from typing import assert_never

import structlog
from msgspec import Struct

from trimast.master.leader import effects as fx
from trimast.master.leader.events import LeaderEvent, StreamDrained
from trimast.master.mesos.operator_events import ClusterWatch
from trimast.master.mesos.scheduler_codec import StreamEffect
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.registry.command import Command
from trimast.master.registry.outcome import Outcome
from trimast.master.server.admission import Admission
from trimast.master.server.failover_recorder import FailoverRecorder
from trimast.master.server.hooks import HookRunner
from trimast.master.server.operator_requests import OperatorRequests
from trimast.master.server.streams import Streams
from trimast.master.server.warm_up import WarmUp
from trimast.model.agent_link import AgentRejected, LinkId, Order, Welcome
from trimast.model.status import BRAKE_REMEDY

log = structlog.get_logger()


class EffectPerformer(Struct, frozen=True):
    """The performer of the leader's effects.

    Attributes:
        submit: Passes an event to the leader. It does nothing while this master is not the leader.
    """

    links: Streams[Order]
    admission: Admission
    warm_up: WarmUp
    streams: Streams[StreamEffect]
    operator_requests: OperatorRequests
    watch: ClusterWatch
    metrics: MasterMetrics
    failovers: FailoverRecorder
    submit: Callable[[LeaderEvent], None]
    hooks: HookRunner

    def perform(self, effect: fx.LeaderEffect) -> None:
        self.metrics.performed(effect)
        self.watch.performed(effect)
        self.failovers.performed(effect)
        match effect:
            case fx.SendOrder():
                self._send(effect)
            case fx.LogOperation():
                _log_operation(effect)
            case fx.LogAgentLoss():
                _log_agent_loss(effect)
            case fx.LogAgentStall():
                _log_stall(effect)
            case fx.RunHook():
                self.hooks.start(effect)
            case fx.LogBrake():
                _log_brake(effect)
            case fx.CloseAgentLink():
                log.info("agent_link_closed", reason=effect.reason)
                self._close_link(effect.link_id)
            case fx.InviteAgent():
                self.admission.invite(effect.link_id)
            case fx.SendUpdate() | fx.SendOffers() | fx.RescindOffer() | fx.SendHeartbeat():
                self.streams.put(effect.stream_id, effect)
            case fx.NotifyWhenDrained(stream_id):
                self.streams.when_drained(stream_id, lambda: self.submit(StreamDrained(stream_id)))
            case fx.SendOperationUpdate() | fx.ConfirmStates():
                self.streams.put(effect.stream_id, effect)
            case fx.AnnounceAgentFailure() | fx.AnnounceExecutorExit() | fx.SendExecutorMessage():
                self.streams.put(effect.stream_id, effect)
            case fx.ConfirmSubscription():
                log.info("framework_subscribed", framework_id=effect.framework_id)
                self.streams.put(effect.stream_id, effect)
            case fx.CloseFrameworkStream():
                log.info("framework_stream_closed", error=effect.error)
                self.streams.put(effect.stream_id, effect)
                self.streams.close(effect.stream_id)
            case fx.RespondToOperator():
                self.operator_requests.resolve(effect)
            case fx.CountOffers():
                pass  # Only counted by the metrics.
            case fx.Propose():
                raise AssertionError("Leadership handles proposals")
            case _:
                assert_never(effect)

    def _send(self, effect: fx.SendOrder) -> None:
        self.links.put(effect.link_id, effect.order)
        if isinstance(effect.order, Welcome):
            log.info("agent_connected", agent_id=effect.order.agent_id)
        elif isinstance(effect.order, AgentRejected):
            log.warning("agent_rejected", reason=effect.order.reason)
            self._close_link(effect.link_id)

    def _close_link(self, link_id: LinkId) -> None:
        self.links.close(link_id)
        # An agent in standby has no link yet. Its hello is judged like that of a reconnection.
        self.admission.invite(link_id)

    def decided(self, command: Command, outcome: Outcome) -> None:
        self.watch.decided(command, outcome)
        self.failovers.decided(command, outcome)

    def close_all(self) -> None:
        """Disconnect all clients when leadership ends, so that they look for the new leader."""
        self.links.close_all()
        self.warm_up.restart()
        self.streams.close_all()
        self.operator_requests.fail_all()
        self.watch.close_all()
        self.hooks.stop_all()


def _log_operation(effect: fx.LogOperation) -> None:
    fields = {
        "framework_id": effect.framework_id,
        "agent_id": effect.agent_id,
        "kind": effect.kind,
        "resources": effect.resources,
        "reason": effect.error,
    }
    if effect.error:
        log.warning("operation_refused", **fields)
    else:
        log.info("operation_done", **fields)


def _log_agent_loss(effect: fx.LogAgentLoss) -> None:
    event_name = "agent_unreachable" if effect.is_unreachable else "agent_disconnected"
    log.warning(
        event_name,
        agent_id=effect.agent_id,
        hostname=effect.hostname,
        tasks=effect.tasks,
        reason=effect.reason,
    )


def _log_stall(effect: fx.LogAgentStall) -> None:
    agent = {"agent_id": effect.agent_id, "hostname": effect.hostname}
    if effect.reason:
        log.warning("agent_stalled", **agent, reason=effect.reason)
    else:
        log.info("agent_recovered", **agent)


def _log_brake(effect: fx.LogBrake) -> None:
    counts = {"unresponsive": effect.unresponsive, "connected": effect.connected}
    if effect.is_engaged:
        log.warning("brake_engaged", **counts, remedy=BRAKE_REMEDY)
    else:
        log.info("brake_disengaged", **counts)
